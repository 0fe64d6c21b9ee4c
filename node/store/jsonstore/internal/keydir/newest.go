package keydir

import (
	"slices"

	"ringkv/hashring/protocol/record"
)

// BeforeNewest implements store.Store.
func (x *Index) BeforeNewest(slot, n int) record.Version {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	newest := make([]uint64, n) // ascending
	for _, e := range slices.Backward(t.entries) {
		if hlc := e.Version.HLC; hlc > newest[0] && !e.has(flagForgotten) {
			at, _ := slices.BinarySearch(newest, hlc)
			copy(newest, newest[1:at])
			newest[at-1] = hlc
		}
	}
	return record.Version{HLC: max(newest[0], 2) - 1}
}

// KeysSince is Keys for the records after a version.
func (x *Index) KeysSince(slot int, after string, since record.Version) (found []string) {
	t := x.table(slot)
	t.mu.RLock()
	for i := range t.entries {
		if e := &t.entries[i]; e.Version.After(since) && !e.has(flagForgotten) && t.keyOf(i) > after {
			found = append(found, t.keyOf(i))
		}
	}
	t.mu.RUnlock()
	slices.Sort(found)
	return found
}
