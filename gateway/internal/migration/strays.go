package migration

import (
	"bytes"
	"context"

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

// add counts n more, of which keys are the first.
func (s *strays) add(keys []string, n int) {
	s.Replaced = append(s.Replaced, keys[:min(len(keys), maxNames-len(s.Replaced))]...)
	s.ReplacedCount += n
}

// strayKey returns a key that was written in ringkv although Consul has its folder, "" if there is none.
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

// isStray reports whether ringkv's record of a key that is Consul's is more than a mover's copy, or the old one that a
// release has left.
func (l *layout) isStray(rec record.Record) bool {
	_, entry, _ := l.owners.of(rec.Key)
	sinceSwitch := entry.Turn == 0 || rec.Known().Moment().After(entry.Since)
	if sinceSwitch && rec.Known().IsCopy() {
		return false
	}
	for pin, turn := range l.table.FormerPins {
		if turn >= entry.Turn && (consulproxy.Keys{pin}).Has(rec.Key) { // the release may have left it out
			return true
		}
	}
	return sinceSwitch && !entry.Locks.freedInRingkv(rec)
}

// mayBeStray is isStray, and also holds for a record that a release hasn't seen although it is dated before the switch.
// Either its write has ended as unknown, or clocks differ.
func (l *layout) mayBeStray(rec record.Record) bool {
	_, entry, _ := l.owners.of(rec.Key)
	return l.isStray(rec) || !entry.Newest.IsZero() && rec.Known().Moment().After(entry.Newest) && !rec.Known().IsCopy() &&
		!entry.Locks.freedInRingkv(rec)
}

// loses reports whether held has a value that next hasn't.
func loses(held, next record.Record) bool {
	return held.Exists() && (next.Deleted || next.Flags != held.Flags || !bytes.Equal(next.Value, held.Value))
}

// checkReplaced refuses to replace a stray by another value, unless the operator has allowed it.
func (v *mover) checkReplaced(held, next record.Record) error {
	if v.To != inRingkv || v.replaces || !loses(held, next) || !v.layout.isStray(held) {
		return nil
	}
	return refuseKey("%s was written in ringkv while Consul had its folder, and would be lost: copy it into Consul, or "+
		"add -replace to drop it", next.Key)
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
