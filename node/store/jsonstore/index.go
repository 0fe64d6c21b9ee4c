package jsonstore

import (
	"iter"
	"sync/atomic"

	"ringkv/hashring"
)

// An index knows where the newest line of each key and of each slot lies. It is safe for concurrent
// use.
type index struct {
	tables    [hashring.Slots]atomic.Pointer[table] // nil until somebody asks for it
	order     *keyOrder
	addLive   func(seg uint32, bytes int64)
	keys      atomic.Int64 // with a value
	deleted   atomic.Int64 // tombstones
	forgotten atomic.Int64 // tombstones of which only the line is left
}

func newIndex(addLive func(seg uint32, bytes int64)) *index {
	x := &index{addLive: addLive}
	x.order = newOrder(x.table)
	return x
}

func (x *index) table(slot int) *table {
	if x.tables[slot].Load() == nil {
		x.tables[slot].CompareAndSwap(nil, &table{})
	}
	return x.tables[slot].Load()
}

// lock locks a table for who changes its keys or entries. Who reads a key locks its table alone. A
// list reads many tables, and locks the order alone.
func (x *index) lock(t *table) {
	x.order.mu.Lock()
	t.mu.Lock()
}

func (x *index) unlock(t *table) {
	t.mu.Unlock()
	x.order.mu.Unlock()
}

// all returns the tables that there are.
func (x *index) all() iter.Seq2[int, *table] {
	return func(yield func(int, *table) bool) {
		for slot := range x.tables {
			if t := x.tables[slot].Load(); t != nil && !yield(slot, t) {
				return
			}
		}
	}
}

// put makes l, which lies at loc, the newest line of its key or its slot.
func (x *index) put(l *line, loc location) {
	switch l.kind {
	case kindRecord:
		e := entry{version: l.Version, location: loc, oldest: l.oldest, flags: l.entryFlags()}
		slot := hashring.SlotOf(l.Key)
		t := x.table(slot)
		x.lock(t)
		old, replaced := t.replaceLocked(l.Key, e, l.valueSize(), l.Expires)
		if !replaced {
			t.addLocked(l.Key, &e, l.valueSize(), l.Expires)
			x.order.addLocked(slot, &e)
		}
		x.unlock(t)
		x.account(&e, 1)
		if replaced {
			x.account(&old, -1)
		}
	case kindState:
		t := x.table(l.slot)
		t.mu.Lock()
		t.stateBad = !l.ok
		if l.ok {
			t.state = append([]byte{}, l.Value...)
		}
		x.setSlotLineLocked(t, stateLine, loc)
		t.mu.Unlock()
	case kindDropped:
		x.drop(l.slot, loc)
	}
}

func flagIf(set bool, flag uint8) uint8 {
	if set {
		return flag
	}
	return 0
}

// drop takes out the records of a slot that lie in other segments than loc. A drop begins a
// segment, so those are the older ones. When compaction has copied its line, only records that
// count lie beside it.
func (x *index) drop(slot int, loc location) {
	t := x.table(slot)
	x.lock(t)
	defer x.unlock(t)
	x.keepLocked(slot, t, func(e *entry) bool { return e.seg == loc.seg })
	x.setSlotLineLocked(t, droppedLine, loc)
}

// keepLocked makes the table of a slot again with the entries that keep wants. The keys of the
// others stay until keyOrder.tidy.
func (x *index) keepLocked(slot int, t *table, keep func(e *entry) bool) {
	entries, sizes := t.entries, t.sizes
	t.entries, t.sizes, t.cells, t.digest = nil, nil, nil, 0
	for i, e := range entries {
		if keep(&e) {
			t.appendLocked(e, sizes[i])
			continue
		}
		x.account(&e, -1)
		t.gone = append(t.gone, refOf(slot, &e))
		if e.has(flagExpires) {
			t.expiry.note(stringOf(t.keys[e.key:e.key+uint32(e.keyLen)]), 0)
		}
	}
}

func (x *index) setSlotLineLocked(t *table, which int, loc location) {
	old := t.lines[which]
	t.lines[which] = loc
	x.addLive(loc.seg, int64(loc.size))
	x.addLive(old.seg, -int64(old.size))
}

// account adds an entry to the totals, by 1, or takes it away, by -1.
func (x *index) account(e *entry, by int64) {
	keys, deleted := e.count()
	x.keys.Add(by * keys)
	x.deleted.Add(by * deleted)
	if e.has(flagForgotten) {
		x.forgotten.Add(by)
	}
	x.addLive(e.seg, by*int64(e.size))
}

// get returns the entry of key.
func (x *index) get(key string) (e entry, ok bool) {
	e, at := x.find(key)
	if at.item < 0 || e.has(flagForgotten) {
		return entry{}, false
	}
	return e, true
}

// full reports whether the slot of key has no room for it.
func (x *index) full(key string) bool {
	t := x.table(hashring.SlotOf(key))
	t.mu.RLock()
	defer t.mu.RUnlock()
	return (len(t.entries) > maxEntries || len(t.keys) > maxKeys) && t.findLocked(key) < 0
}

// find returns the entry of key, forgotten or not, and where the index keeps it. Its location is
// zero if there is none.
func (x *index) find(key string) (e entry, at position) {
	slot := hashring.SlotOf(key)
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := t.findLocked(key)
	if i >= 0 {
		e = t.entries[i]
	}
	return e, position{slot, i}
}

// A position is where the index keeps the newest line of something.
type position struct {
	slot int
	item int // an index in table.entries, or -1 minus one in table.lines
}

// swing lets the index point to where compaction has copied the lines of the segments of a run to.
// What it left out is removed: notes of drops, and forgotten tombstones that hide no older line any
// more.
func (x *index) swing(inRun map[uint32]bool, out *segment, copies map[position]location) {
	from, next := uint32(out.from), uint32(out.number)+1
	for at, to := range copies {
		to.seg = out.id
		copies[at] = to
	}
	for slot, t := range x.all() {
		x.lock(t)
		for i, at := range t.lines {
			if inRun[at.seg] {
				x.setSlotLineLocked(t, i, copies[position{slot, -1 - i}])
			}
		}
		left := false
		for i := range t.entries {
			e := &t.entries[i]
			old := inRun[e.seg]
			if !old && (e.oldest < from || e.oldest >= next) {
				continue
			}
			to, copied := copies[position{slot, i}]
			switch {
			case old && copied:
				x.addLive(e.seg, -int64(e.size))
				e.location = to
				x.addLive(e.seg, int64(e.size))
			case old:
				left = true
			case !copied: // run held only garbage of the key, which is gone
				e.oldest = next
			} // else a newer line has come meanwhile, and the copy is of an older one
		}
		if left {
			x.keepLocked(slot, t, func(e *entry) bool {
				return !inRun[e.seg] || !e.has(flagForgotten)
			})
		}
		x.unlock(t)
	}
}

// markDamaged marks the records that lie there, in part at least, as damaged. It returns their
// keys, and how many of them weren't known to be damaged.
func (x *index) markDamaged(at location) (keys []string, fresh int) {
	for _, t := range x.all() {
		x.lock(t)
		for i := range t.entries {
			e := &t.entries[i]
			if e.seg != at.seg || e.off >= at.off+at.size || e.off+e.size <= at.off {
				continue
			}
			keys = append(keys, t.keyOf(i))
			if !e.has(flagDamaged) {
				t.flagLocked(i, flagDamaged)
				fresh++
			}
		}
		x.unlock(t)
	}
	return keys, fresh
}

// badState returns where the newest state of a slot lies if that can't be read.
func (x *index) badState() (slot int, at location, bad bool) {
	for slot, t := range x.all() {
		if t.stateBad {
			return slot, t.lines[stateLine], true
		}
	}
	return 0, location{}, false
}
