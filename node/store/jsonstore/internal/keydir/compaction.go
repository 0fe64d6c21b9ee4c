package keydir

import (
	"ringkv/hashring"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// A Position is where the index keeps the newest line of something.
type Position struct {
	slot int
	item int // an index in table.entries, or -1 minus one in table.lines
}

// Needed reports whether compaction has to copy the line of key at from, if its output replaces the
// segments from number first on. A forgotten tombstone only hides older lines, so it isn't needed
// if no earlier segment has any. ownKey is the index's copy of a needed key, which the caller may keep for a while.
func (x *Index) Needed(key string, from Location, first int) (at Position, ownKey string, needed bool) {
	slot := hashring.SlotOf(key)
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := t.findLocked(key)
	if i < 0 {
		return Position{}, "", false
	}
	e := &t.entries[i]
	return Position{slot, i}, t.keyOf(i), e.Location == from && !(e.has(flagForgotten) && e.oldest >= uint32(first))
}

// CopySlotLines calls add with the state and drop lines that lie in the segments of a run, rebuilt
// from memory, so that a damaged line becomes whole. A drop isn't needed if the run begins with
// the first segment. add must not call the index.
func (x *Index) CopySlotLines(inRun map[uint32]bool, first int, add func(Position, jsonl.Line)) {
	for slot, t := range x.all() {
		t.mu.RLock()
		if inRun[t.lines[stateLine].Seg] {
			add(Position{slot, -1 - stateLine},
				jsonl.Line{Kind: jsonl.KindState, Slot: slot, Value: t.state})
		}
		if inRun[t.lines[droppedLine].Seg] && first > 1 {
			add(Position{slot, -1 - droppedLine}, jsonl.Line{Kind: jsonl.KindDropped, Slot: slot})
		}
		t.mu.RUnlock()
	}
}

// Relocate points the index to the copies that compaction has made in segment out, which replaces
// the segments of a run, numbered first to last. What compaction left out is removed: drop lines,
// and forgotten tombstones that no longer hide an older line.
func (x *Index) Relocate(inRun map[uint32]bool, out uint32, first, last int,
	copies map[Position]Location) {
	from, next := uint32(first), uint32(last)+1
	for at, to := range copies {
		to.Seg = out
		copies[at] = to
	}
	for slot, t := range x.all() {
		x.lock(t)
		for i, at := range t.lines {
			if inRun[at.Seg] {
				x.setSlotLineLocked(t, i, copies[Position{slot, -1 - i}])
			}
		}
		left := false
		for i := range t.entries {
			e := &t.entries[i]
			old := inRun[e.Seg]
			if !old && (e.oldest < from || e.oldest >= next) {
				continue
			}
			to, copied := copies[Position{slot, i}]
			switch {
			case old && copied:
				x.addLive(e.Seg, -int64(e.Size))
				e.Location = to
				x.addLive(e.Seg, int64(e.Size))
			case old:
				left = true
			case !copied: // the run held only garbage of the key, which is gone
				e.oldest = next
			} // else a newer line has come meanwhile, and the copy is of an older one
		}
		if left {
			x.keepLocked(slot, t, func(e *Entry) bool {
				return !inRun[e.Seg] || !e.has(flagForgotten)
			})
		}
		x.unlock(t)
	}
}

// Prune frees the memory of keys that a drop or Relocate has removed. It waits for a BuildOrder that
// is under way.
func (x *Index) Prune() {
	x.order.building.Lock()
	defer x.order.building.Unlock()
	for slot, t := range x.all() {
		x.order.prune(slot, t)
	}
}
