package keydir

import (
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

// This file remembers why a record is Marked, so that a list of names needn't read it:
//
//	written by                                         has              memory
//	a transaction of several keys, a mirror            an empty Lock    a byte
//	an acquisition or a release                        another Lock     a byte
//	a failed compare-and-set, a new TTL                an Origin        a byte, and an entry of table.origins
//	an open promise, a reservation, a pending write    is unsettled     a byte, and a ref in keyOrder.unsettled
//
// A hint only has a bit for the first row. After a start, the other rows are markUnread until the store has read their lines.

// A mark says why an entry has flagMarked. It is 0 for any other entry.
type mark uint8

const (
	markEmptyLock mark = 1 << iota
	markOtherLock
	markOrigin
	// These two stand alone.
	markUnsettled
	markUnread
)

// originMemory is what an entry of table.origins takes.
const originMemory = 64

func markOf(l *jsonl.Line) (m mark) {
	if l.Ballot.After(l.Version) || !l.Pending().IsZero() {
		return markUnsettled
	}
	switch {
	case l.Lock == nil:
	case *l.Lock == record.Lock{}:
		m = markEmptyLock
	default:
		m = markOtherLock
	}
	if !l.Origin.IsZero() {
		m |= markOrigin
	}
	return m
}

func (t *table) markLocked(i int) mark {
	if !t.entries[i].has(flagMarked) {
		return 0
	}
	return t.marks[i]
}

// setMarkLocked replaces the mark of an entry, which was old.
func (t *table) setMarkLocked(i int, old, m mark, origin record.Version) {
	if m&markOrigin != 0 {
		if t.origins == nil {
			t.origins = map[int]record.Version{}
		}
		t.origins[i] = origin
	} else if old&markOrigin != 0 {
		delete(t.origins, i)
		if len(t.origins) == 0 { // a map never shrinks
			t.origins = nil
		}
	}
	if m == 0 {
		return
	}
	if missing := i + 1 - len(t.marks); missing > 0 {
		t.marks = withRoom(t.marks, missing)[:i+1]
	}
	t.marks[i] = m
}

// describeMarkLocked adds to k what the mark of an undamaged entry says.
func (t *table) describeMarkLocked(i int, k *store.Listed) {
	m := t.marks[i]
	k.IsSettled = m&(markUnsettled|markUnread) == 0
	if m&markOrigin != 0 {
		k.Origin = t.origins[i]
	}
	if m&markEmptyLock != 0 {
		k.Lock = store.EmptyLock
	} else if m&markOtherLock != 0 {
		k.Lock = store.OtherLock
	}
}

// trackLocked adds an entry to the unsettled or the unread ones, by 1, or takes it away, by -1, if it is one of those.
func (x *Index) trackLocked(t *table, i int, by int64) {
	e, m := &t.entries[i], t.markLocked(i)
	isUnsettled := e.has(flagDamaged) || m == markUnsettled
	switch {
	case e.has(flagForgotten):
	case isUnsettled && by > 0:
		x.order.unsettled.Set(refOf(t.slot, e))
	case isUnsettled:
		x.order.unsettled.Delete(refOf(t.slot, e))
	case m == markUnread:
		x.unread.Add(by)
	}
}

// HasUnreadMarks reports whether UnreadMarks has any lines, in any segment.
func (x *Index) HasUnreadMarks() bool { return x.unread.Load() > 0 }

// An UnreadMark is a line that has to be read to learn why its record is Marked. Its key shares the memory of the index.
type UnreadMark struct {
	Key string
	Location
}

// UnreadMarks returns those of a segment.
func (x *Index) UnreadMarks(seg uint32) (found []UnreadMark) {
	for _, t := range x.all() {
		t.mu.RLock()
		for i, m := range t.marks {
			if m == markUnread && t.entries[i].Seg == seg && t.isUnreadLocked(i) {
				found = append(found, UnreadMark{t.keyOf(i), t.entries[i].Location})
			}
		}
		t.mu.RUnlock()
	}
	return found
}

func (t *table) isUnreadLocked(i int) bool {
	return t.markLocked(i) == markUnread && !t.entries[i].has(flagDamaged|flagForgotten)
}

// LearnMark takes the head of a line of UnreadMarks. If that isn't the intact head of the record, the record counts as
// unsettled from now on. It reports whether a new hint would spare the next start that read.
func (x *Index) LearnMark(at UnreadMark, l *jsonl.Line) (isForHint bool) {
	t := x.table(hashring.SlotOf(at.Key))
	x.lock(t)
	defer x.unlock(t)
	i := t.findLocked(at.Key)
	if i < 0 || t.entries[i].Location != at.Location || !t.isUnreadLocked(i) {
		return false
	}
	e, m := &t.entries[i], markUnsettled
	if l.HeadOK && l.Kind == jsonl.KindRecord && l.Key == at.Key && l.Version == e.Version && markOf(l) != 0 {
		m = markOf(l)
	}
	x.trackLocked(t, i, -1) // the record is the same, so snapshots needn't keep it
	t.setMarkLocked(i, markUnread, m, l.Origin)
	x.trackLocked(t, i, 1)
	x.chargeLocked(at.Key, markedEntry{e, markUnread}, markedEntry{e, m}, store.FromNode)
	return m == markEmptyLock
}
