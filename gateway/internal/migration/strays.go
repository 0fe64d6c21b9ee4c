package migration

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/consulproxy"
	"ringkv/gateway/record"
)

// This file keeps an adoption from destroying keys that were written in ringkv while Consul had their folder. Programs
// of release 0.4 without -from-consul acknowledge such writes, and so does /kv/ under an entry of -consul-keys. Their
// clocks may be wrong, so movers mark all that is only a copy: what an adoption writes, and what a release leaves.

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
	return (sinceSwitch || entry.Marked) && !entry.knowsAsCopy(rec)
}

// mayBeStray is isStray, and also holds for the old copies of a release that has ended before it had marked them.
func (l *layout) mayBeStray(rec record.Record) bool {
	_, entry, _ := l.owners.of(rec.Key)
	return l.isStray(rec) || entry.Release != "" && !entry.knowsAsCopy(rec)
}

// knowsAsCopy reports whether rec has a mover's mark, or may have lost it by the end of its lock.
func (o owner) knowsAsCopy(rec record.Record) bool {
	return rec.Known().IsCopy() || o.Locks.freedInRingkv(rec)
}

// markOldCopies stores what a release has left in ringkv again, with the mark, and then notes that in the table. It
// runs after the switch, so that clients see no new version. It needs no fence, since it changes no value.
func (v *mover) markOldCopies(ctx context.Context) error {
	slices.SortFunc(v.unmarked, record.Version.Compare)
	writes, running := errgroup.WithContext(ctx)
	writes.SetLimit(writesAtOnce)
	for keys, err := range v.listed(running, v.layout, v.Folder, v.moves, consistent) {
		if err != nil {
			return cmp.Or(writes.Wait(), err)
		}
		for _, k := range keys {
			if _, seen := slices.BinarySearchFunc(v.unmarked, k.Version, record.Version.Compare); seen {
				writes.Go(func() error { return v.mark(running, k.Key, k.Version) })
			}
		}
	}
	if err := writes.Wait(); err != nil {
		return err
	}
	_, err := v.update(ctx, func(t *table) (changed bool) {
		for folder, entry := range t.Folders {
			if entry.Release == v.ID {
				entry.Marked, changed = true, true
				t.Folders[folder] = entry
			}
		}
		return changed
	})
	return err
}

// mark gives a key the mark if it still has that version, and hasn't been adopted again.
func (v *mover) mark(ctx context.Context, key string, version record.Version) error {
	var unread error
	_, _, err := v.Store.Change(record.AsCopy(ctx), key, func(held record.Record) *record.Record {
		var l *layout
		if l, unread = v.read(ctx); unread != nil || l.storeOf(key) != inConsul || held.Known() != version {
			return nil
		}
		return &record.Record{Key: key, Type: held.Type, Flags: held.Flags, Value: held.Value, Lock: held.Lock}
	})
	return cmp.Or(err, unread)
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
	return refuseKey("%s was written in ringkv while Consul had its folder, by a program without -from-consul or a "+
		"request that failed. It would be lost: copy it into Consul if you need it, or add -replace to drop it", next.Key)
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
