package keydir

import (
	"iter"
	"sync/atomic"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// An Index knows where the newest line of each key and of each slot lies. It is safe for concurrent
// use.
type Index struct {
	Memory, Disk Budget
	// LinesInMemory has Memory count the lines of records, too. Set it before the first Put.
	LinesInMemory bool

	tables    [hashring.Slots]atomic.Pointer[table] // nil until first used
	order     *keyOrder
	addLive   func(seg uint32, bytes int64)
	keys      atomic.Int64 // keys with a value
	deleted   atomic.Int64 // tombstones
	forgotten atomic.Int64 // tombstones of which only the line is left
	damaged   atomic.Int64 // records whose newest line is known to be unreadable
	unread    atomic.Int64 // records with markUnread, but for damaged and forgotten ones

	deletedMemory atomic.Int64 // see DeletedMemory

	digests   digests
	snapshots snapshots
}

// New returns an empty index. It calls addLive with the size of each line that it begins to point to,
// and with the negative size when it ceases to.
func New(addLive func(seg uint32, bytes int64)) *Index {
	x := &Index{addLive: addLive}
	x.order = newOrder(x.table)
	return x
}

func (x *Index) table(slot int) *table {
	if x.tables[slot].Load() == nil {
		x.tables[slot].CompareAndSwap(nil, &table{slot: slot})
	}
	return x.tables[slot].Load()
}

// lock locks a table for a change of its keys or entries. A read of one key locks only its table. A
// list reads many tables, and locks only the order.
func (x *Index) lock(t *table) {
	x.order.mu.Lock()
	t.mu.Lock()
}

func (x *Index) unlock(t *table) {
	x.digests.set(t.slot, t.digest)
	t.mu.Unlock()
	x.order.mu.Unlock()
}

// all returns the tables that there are.
func (x *Index) all() iter.Seq2[int, *table] {
	return func(yield func(int, *table) bool) {
		for slot := range x.tables {
			if t := x.tables[slot].Load(); t != nil && !yield(slot, t) {
				return
			}
		}
	}
}

// Put makes l, which lies at loc, the newest line of its key or its slot. oldest is the number of
// the first segment that may have a line of the key which the index hasn't seen, l included.
func (x *Index) Put(l *jsonl.Line, loc Location, oldest int) {
	x.PutFrom(store.FromClient, l, loc, oldest)
}

// PutFrom is Put for a record that need not be a client's.
func (x *Index) PutFrom(source store.Source, l *jsonl.Line, loc Location, oldest int) {
	x.put(source, l, loc, uint32(oldest), 0, markOf(l))
}

// put is Put with further flags for the entry, which only a hint knows, and with its mark.
func (x *Index) put(source store.Source, l *jsonl.Line, loc Location, oldest uint32, flags uint8, m mark) {
	switch l.Kind {
	case jsonl.KindRecord:
		e := Entry{Version: l.Version, Location: loc, oldest: oldest, flags: flags | flagsOf(l), hash: record.ValueHash(l.Value)}
		slot := hashring.SlotOf(l.Key)
		t := x.table(slot)
		x.lock(t)
		x.preserveLocked(t, l.Key)
		var old Entry
		var oldMark mark
		i := t.findLocked(l.Key)
		replaced := i >= 0
		if replaced {
			x.trackLocked(t, i, -1)
			oldMark = t.markLocked(i)
			old = t.replaceLocked(i, l.Key, e, l.ValueSize(), l.Expires)
			x.chargeLocked(l.Key, markedEntry{&old, oldMark}, markedEntry{&e, m}, source)
		} else {
			i = len(t.entries)
			x.chargeLocked(l.Key, markedEntry{}, markedEntry{&e, m}, source)
			t.addLocked(l.Key, &e, l.ValueSize(), l.Expires)
			x.order.addLocked(slot, &e)
		}
		t.setMarkLocked(i, oldMark, m, l.Origin)
		x.trackLocked(t, i, 1)
		x.unlock(t)
		x.account(&e, 1)
		if replaced {
			x.account(&old, -1)
		}
	case jsonl.KindState:
		t := x.table(l.Slot)
		t.mu.Lock()
		t.stateBad = !l.OK
		if l.OK {
			t.state = append([]byte{}, l.Value...)
		}
		x.setSlotLineLocked(t, stateLine, loc)
		t.mu.Unlock()
	case jsonl.KindDropped:
		x.drop(l.Slot, loc)
	}
}

// flagsOf returns what the index remembers of a record, besides its version.
func flagsOf(l *jsonl.Line) uint8 {
	above := l.Ballot.After(l.Version)
	marked := above || !l.Origin.IsZero() || l.Lock != nil
	return flagIf(l.Deleted, flagDeleted) | flagIf(l.Derived, flagDerived) |
		flagIf(marked, flagMarked) | flagIf(!l.OK, flagDamaged) | flagIf(l.Holder() != "", flagHeld) |
		flagIf(!above && !l.Ballot.IsZero(), flagPromised) | flagIf(l.Expires != 0, flagExpires)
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
func (x *Index) drop(slot int, loc Location) {
	t := x.table(slot)
	x.lock(t)
	defer x.unlock(t)
	x.keepLocked(slot, t, func(e *Entry) bool { return e.Seg == loc.Seg })
	x.setSlotLineLocked(t, droppedLine, loc)
}

// keepLocked makes the table of a slot again with the entries that keep wants. The keys of the
// others stay until keyOrder.prune.
func (x *Index) keepLocked(slot int, t *table, keep func(e *Entry) bool) {
	for i := range t.entries {
		if e := &t.entries[i]; !keep(e) && !e.has(flagForgotten) {
			x.preserveLocked(t, t.keyOf(i))
			x.trackLocked(t, i, -1)
		}
	}
	entries, sizes, marks, origins := t.entries, t.sizes, t.marks, t.origins
	t.entries, t.sizes, t.cells, t.digest = nil, nil, nil, 0
	t.marks, t.origins = nil, nil
	for i, e := range entries {
		var m mark
		if e.has(flagMarked) {
			m = marks[i]
		}
		if keep(&e) {
			t.appendLocked(e, sizes[i])
			t.setMarkLocked(len(t.entries)-1, 0, m, origins[i])
			continue
		}
		x.account(&e, -1)
		key := jsonl.StringOf(t.keys[e.key : e.key+uint32(e.keyLen)])
		x.chargeLocked(key, markedEntry{&e, m}, markedEntry{}, store.FromNode)
		t.gone = append(t.gone, refOf(slot, &e))
		if e.has(flagExpires) {
			t.expiry.set(key, 0)
		}
	}
}

func (x *Index) setSlotLineLocked(t *table, which int, loc Location) {
	old := t.lines[which]
	t.lines[which] = loc
	x.addLive(loc.Seg, int64(loc.Size))
	x.addLive(old.Seg, -int64(old.Size))
}

// account adds an entry to the totals, by 1, or takes it away, by -1.
func (x *Index) account(e *Entry, by int64) {
	keys, deleted := e.count()
	x.keys.Add(by * keys)
	x.deleted.Add(by * deleted)
	if e.has(flagForgotten) {
		x.forgotten.Add(by)
	} else if e.has(flagDamaged) {
		x.damaged.Add(by)
	}
	x.addLive(e.Seg, by*int64(e.Size))
}

// Get returns the entry of key.
func (x *Index) Get(key string) (e Entry, ok bool) {
	e, at := x.find(key)
	if at.item < 0 || e.has(flagForgotten) {
		return Entry{}, false
	}
	return e, true
}

// ValueSize returns the length of the value of key, or -1 if the index doesn't know it.
func (x *Index) ValueSize(key string) int {
	t := x.table(hashring.SlotOf(key))
	t.mu.RLock()
	defer t.mu.RUnlock()
	if i := t.findLocked(key); i >= 0 {
		return int(t.sizes[i])
	}
	return unknownSize
}

// Counts returns the numbers of keys with a value, of tombstones, and of forgotten tombstones whose
// lines are still on disk.
func (x *Index) Counts() (keys, tombstones, forgotten int64) {
	return x.keys.Load(), x.deleted.Load(), x.forgotten.Load()
}

// Damaged returns the number of records that are known to be damaged and haven't been replaced.
func (x *Index) Damaged() int64 { return x.damaged.Load() }

// Locate returns where the index has the newest line of the same kind, and the same key or slot,
// as l. The location is zero if there is none.
func (x *Index) Locate(l *jsonl.Line) Location {
	switch l.Kind {
	case jsonl.KindState:
		return x.SlotLines(l.Slot)[stateLine]
	case jsonl.KindDropped:
		return x.SlotLines(l.Slot)[droppedLine]
	}
	e, _ := x.find(l.Key)
	return e.Location
}

// Full reports whether the slot of key has no room for it.
func (x *Index) Full(key string) bool {
	t := x.table(hashring.SlotOf(key))
	t.mu.RLock()
	defer t.mu.RUnlock()
	return (len(t.entries) > MaxEntries || len(t.keys) > maxKeys) && t.findLocked(key) < 0
}

// find returns the entry of key, forgotten or not, and where the index keeps it. Its location is
// zero if there is none.
func (x *Index) find(key string) (e Entry, at Position) {
	slot := hashring.SlotOf(key)
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := t.findLocked(key)
	if i >= 0 {
		e = t.entries[i]
	}
	return e, Position{slot, i}
}

// MarkDamaged marks the records that lie there, in part at least, as damaged. It returns their
// keys, and how many of them weren't known to be damaged. For forgotten tombstones, see ForgottenAt.
func (x *Index) MarkDamaged(at Location) (keys []string, fresh int) {
	for _, t := range x.all() {
		x.lock(t)
		for i := range t.entries {
			e := &t.entries[i]
			if !e.overlaps(at) || e.has(flagForgotten) {
				continue
			}
			keys = append(keys, t.keyOf(i))
			if !e.has(flagDamaged) {
				x.flipLocked(t, i, flagDamaged)
				fresh++
			}
		}
		x.unlock(t)
	}
	return keys, fresh
}

// SetDamaged sets or clears the mark of one record if it still lies there, and reports whether that was a change.
func (x *Index) SetDamaged(key string, at Location, damaged bool) bool {
	t := x.table(hashring.SlotOf(key))
	x.lock(t)
	defer x.unlock(t)
	i := t.findLocked(key)
	if i < 0 || t.entries[i].Location != at || t.entries[i].Damaged() == damaged {
		return false
	}
	x.flipLocked(t, i, flagDamaged)
	return true
}

// flipLocked sets or clears flagDamaged or flagForgotten, and updates all that depends on it.
func (x *Index) flipLocked(t *table, i int, flag uint8) {
	e, key := &t.entries[i], t.keyOf(i)
	x.preserveLocked(t, key)
	x.account(e, -1)
	x.trackLocked(t, i, -1)
	t.digest -= e.digest(key)
	e.flags ^= flag
	t.digest += e.digest(key)
	x.trackLocked(t, i, 1)
	x.account(e, 1)
}

// DamagedIn returns the damaged records of a slot, by key.
func (x *Index) DamagedIn(slot int) map[string]Entry {
	t := x.table(slot)
	t.mu.RLock()
	defer t.mu.RUnlock()
	found := map[string]Entry{}
	for i, e := range t.entries {
		if e.Damaged() {
			found[t.keyOf(i)] = e
		}
	}
	return found
}
