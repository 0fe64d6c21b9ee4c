package repair

import (
	"context"
	"maps"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
)

// This file keeps a backfill from leaving a key with a record that it never had, or no longer had.
//
// A former replica may have a failed write that no anti-entropy will spread or replace: see isAhead. And a node that becomes a replica again may
// still have the files of its earlier time. If it was away for longer than the others' history reaches, nobody has the
// deletions that it has missed:
//
//	day 0    k is written, and the node is evicted
//	day 1    k is deleted
//	day 10   the node returns, and backfills from day 3 on. Its own files say that k existed until day 10
//
// So the backfill adds a tombstone at its start for each such key that the others don't have then.

// isAhead reports whether a line is newer than all that this node holds of its key. The handoff has brought what the
// previous replicas had acknowledged. So the line is a failed write, or one that the present replicas have.
func (b *Backfill) isAhead(l asof.Line) bool {
	h, _ := b.Replica.Store().Head(l.Key)
	if h.Version.IsZero() {
		h.Version = b.Replica.State(hashring.SlotOf(l.Key)).Watermark
	}
	return !h.Damaged && l.Version.After(h.Version)
}

// missingDeletion returns a tombstone at the watermark if l is the last line of a key and has a value, although this
// node has no record of the key.
func (b *Backfill) missingDeletion(l store.OldLine) (_ store.OldLine, missing bool) {
	h, _ := b.Replica.Store().Head(l.Key)
	watermark := b.Replica.State(hashring.SlotOf(l.Key)).Watermark
	return store.OldLine{Key: l.Key, Version: watermark, Deleted: true},
		l.Until.IsZero() && !l.Deleted && h.Version.IsZero() && !h.Damaged && watermark.After(l.Version)
}

// outdatedKeys are keys that this node's own files show at the start of a backfill, and that may not have existed then.
type outdatedKeys map[string]bool

// findOutdatedKeys returns the keys whose value at from predates the node's return, and was replaced since.
func (b *Backfill) findOutdatedKeys(ctx context.Context, slots []int, from record.Version) (outdatedKeys, error) {
	q := asof.Query{From: from, To: from, Filter: asof.Replaced, Most: pageLines}
	for _, slot := range slots {
		if !b.Replica.State(slot).Inherited.IsZero() {
			q.Slots.Add(slot)
		}
	}
	keys := outdatedKeys{}
	for more := q.Slots != (asof.Slots{}); more; {
		lines, next, err := b.Replica.Store().Past(ctx, q, b.filesBesideBackfill)
		if err != nil {
			return nil, err
		}
		for _, l := range lines {
			if l.Void || (!l.Deleted && !b.isCurrent(l)) { // a void may lie above a value
				keys[l.Key] = true
			}
		}
		if more = next != nil; more {
			q.After = *next
		}
	}
	return keys, nil
}

// tombstones returns the lines that delete the keys at a version.
func (keys outdatedKeys) tombstones(at record.Version) (lines []store.OldLine) {
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		lines = append(lines, store.OldLine{Key: key, Version: at, Deleted: true})
	}
	return lines
}
