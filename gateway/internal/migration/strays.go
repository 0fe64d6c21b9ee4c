package migration

import (
	"context"
	"maps"
	"strings"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/record"
)

// This file keeps an adoption from destroying keys that were written in ringkv while Consul had their folder. Programs
// of release 0.4 without -from-consul acknowledge such writes, and so does /kv/ under an entry of -consul-keys.

// strays are the keys that were written in ringkv while Consul had their folder, and that an adoption replaces or deletes.
type strays struct {
	Replaced      []string `json:"replaced_in_ringkv,omitempty"` // of the first maxNames, those that the client may read
	ReplacedCount int      `json:"replaced_in_ringkv_count,omitempty"`
}

func (s *strays) add(key string) {
	if s.ReplacedCount++; s.ReplacedCount <= maxNames {
		s.Replaced = append(s.Replaced, key)
	}
}

// strayKey returns a key that was written in ringkv although Consul has its folder, "" if there is none. It may be a
// copy of a move that has failed.
func (m *Migration) strayKey(ctx context.Context, l *layout, folder string) (string, error) {
	return m.firstKey(ctx, l, folder, func(key string) bool { return l.storeOf(key) == inConsul },
		func(key string, v record.Version) bool {
			if !l.isStray(record.Record{Key: key, Version: v}) { // old copies needn't be read
				return false
			}
			rec, err := m.Store.Get(ctx, key, consistent)
			return err != nil || l.isStray(rec)
		})
}

// isStray reports whether ringkv's record of a key that is Consul's is more than the old copy that a release has left.
func (l *layout) isStray(rec record.Record) bool {
	_, entry, _ := l.owners.of(rec.Key)
	freed := rec.Lock != nil && rec.Holder() == "" // the nodes do that to the old copy of a lock
	for pin, turn := range l.table.FormerPins {
		if turn >= entry.Turn && (consulproxy.Keys{pin}).Has(rec.Key) { // the release may have left it out
			return true
		}
	}
	return entry.Turn == 0 || rec.Known().Moment().After(entry.Since) && !freed
}

// protectsStrays reports whether strays are an obstacle. After an adoption that has failed, they are its own copies.
func (v *mover) protectsStrays(key string) bool {
	_, entry, _ := v.layout.owners.of(key)
	for folder, turn := range v.begunBefore {
		if strings.HasPrefix(key, folder) && entry.Turn <= turn {
			return false
		}
	}
	return v.To == inRingkv && !v.replaces
}

// noteStray counts a stray that the move replaces, or refuses that.
func (v *mover) noteStray(key string, res *result) error {
	if res.strays.add(key); !v.protectsStrays(key) {
		return nil
	}
	v.needsMark = false // or else the same command would drop the key the next time
	return refuseKey("%s was written in ringkv while Consul had its folder, and would be lost: copy it into Consul, or "+
		"add -replace to drop it", key)
}

// checkStrays refuses a move before its first write if that would replace a stray.
func (v *mover) checkStrays(ctx context.Context) error {
	if v.noCopy || v.To != inRingkv || v.replaces {
		return nil
	}
	key, err := v.strayKey(ctx, v.layout, v.Folder)
	if key != "" { // Consul may have the same value
		_, err = v.pass(ctx, nil)
	}
	return err
}

// noteBegun marks the folder of an adoption before its first copy.
func (v *mover) noteBegun(t *table) {
	if v.begunBefore = maps.Clone(t.Begun); v.To == inRingkv && !v.noCopy {
		if t.Begun == nil {
			t.Begun = map[string]int{}
		}
		t.Begun[v.Folder] = t.Folders.lastTurn()
	}
}

// forgetBegun removes the marks of the folders that an adoption has brought.
func (v *mover) forgetBegun(t *table) {
	maps.DeleteFunc(t.Begun, func(folder string, _ int) bool { return v.To == inRingkv && strings.HasPrefix(folder, v.Folder) })
}

// cancel is the edit that ends this move without a switch. It removes a mark that isn't needed.
func (v *mover) cancel(t *table) bool {
	own := cancelMove(v.ID)(t)
	if own && !v.needsMark {
		t.Begun = v.begunBefore
	}
	return own
}
