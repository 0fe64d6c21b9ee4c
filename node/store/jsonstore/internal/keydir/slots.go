package keydir

// Keys returns the keys of a slot that come after `after`, sorted. The strings alias the index:
// clone those that are kept for long.
func (x *Index) Keys(slot int, after string) []string { return x.table(slot).after(after) }

// Plain reports whether the heads of all records of a slot are plain: see store.Head.Plain.
func (x *Index) Plain(slot int) bool {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	for i := range t.entries {
		if e := &t.entries[i]; !e.has(flagForgotten) && !e.Head().Plain() {
			return false
		}
	}
	return true
}

// Digest returns the sum of store.Fingerprint over the undamaged records of a slot.
func (x *Index) Digest(slot int) uint64 {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.digest
}

// SlotState returns the newest state of a slot, nil if there is none.
func (x *Index) SlotState(slot int) []byte {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state
}

// SlotLines returns the locations of a slot's newest state line and drop line. A location is zero
// if there is no such line.
func (x *Index) SlotLines(slot int) [slotLines]Location {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.lines
}

// BadState finds a slot whose newest state line is damaged. It is for use while the store opens.
func (x *Index) BadState() (slot int, at Location, bad bool) {
	for slot, t := range x.all() {
		if t.stateBad {
			return slot, t.lines[stateLine], true
		}
	}
	return 0, Location{}, false
}
