package keydir

import "ringkv/hashring/protocol/record"

// Forget hides tombstones at once, but their lines have to stay for a while.
//
//	segment 1   {"key":"k", value}         If compaction left out the tombstone while segment 1 is
//	segment 4   {"key":"k", deleted}       there, k would be back after the next start.
//
// So the tombstone stays in the index with flagForgotten. Entry.oldest is the first segment that
// may have a line of the key. Compaction leaves a forgotten tombstone out if nothing older lies
// before the segments that it replaces. Where oldest can't be known exactly, it is too low.

// Forget gives up the slot's tombstones up to a version. It returns the keys of those that may have
// a later ballot.
func (x *Index) Forget(slot int, upTo record.Version) (marked []string) {
	t := x.table(slot)
	x.lock(t)
	defer x.unlock(t)
	for i := range t.entries {
		e := &t.entries[i]
		if !e.has(flagDeleted) || e.has(flagDamaged|flagForgotten) || e.Version.After(upTo) {
			continue
		}
		if e.has(flagMarked) {
			marked = append(marked, t.keyOf(i))
		} else {
			x.forgetLocked(t, i)
		}
	}
	return marked
}

// ForgetKey gives up the tombstone of a key.
func (x *Index) ForgetKey(slot int, key string) {
	t := x.table(slot)
	x.lock(t)
	defer x.unlock(t)
	x.forgetLocked(t, t.findLocked(key))
}

func (x *Index) forgetLocked(t *table, i int) {
	if !t.entries[i].has(flagForgotten) {
		x.flipLocked(t, i, flagForgotten)
	}
}

// Releasable returns, by segment id, how many live bytes any compaction would leave out. from has,
// by segment id, the number of the first segment that it replaces, or its own.
func (x *Index) Releasable(from map[uint32]uint32) map[uint32]int64 {
	if x.forgotten.Load() == 0 {
		return nil
	}
	bytes := map[uint32]int64{}
	for _, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if e := &t.entries[i]; e.has(flagForgotten) && e.oldest >= from[e.Seg] {
				bytes[e.Seg] += int64(e.Size)
			}
		}
		t.mu.RUnlock()
	}
	return bytes
}

// ForgottenByOldest counts the forgotten tombstones by Entry.oldest, the number of the next segment that compaction has
// to replace for them to go.
func (x *Index) ForgottenByOldest() map[int]int {
	counts := map[int]int{}
	for _, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if e := &t.entries[i]; e.has(flagForgotten) {
				counts[int(e.oldest)]++
			}
		}
		t.mu.RUnlock()
	}
	return counts
}

// ForgottenAt returns the forgotten tombstones that lie there, in part at least, by key. No replica repairs their lines,
// so compaction writes them again from memory.
func (x *Index) ForgottenAt(at Location) map[string]Entry {
	found := map[string]Entry{}
	for _, t := range x.all() {
		t.mu.RLock()
		for i := range t.entries {
			if e := &t.entries[i]; e.has(flagForgotten) && e.overlaps(at) {
				found[t.keyOf(i)] = *e
			}
		}
		t.mu.RUnlock()
	}
	return found
}
