package keydir

import (
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"
	"strings"
	"sync"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/node/store"
)

// A snapshotList is one call of Snapshot.List or Snapshot.Unsettled. It proceeds in steps, between which writes go on. Each
// step takes the next present records, and lays the kept entries of the same range of keys over them.
type snapshotList struct {
	*Snapshot
	walk
	onlyUnsettled bool

	// A list of few slots walks the order until that has cost as much as sorting the keys of those slots, and then sorts.
	// So it takes at most twice as long as the better way, without knowing the size of the folder.
	sortAfter int // the walk.passed at which it sorts; 0 until that is computed
	isSorted  bool
	sorted    []string // the keys that are still to come

	present, merged []store.Listed // memory for a step
}

var snapshotLists = sync.Pool{New: func() any { return new(snapshotList) }}

// List implements store.Snapshot.
func (s *Snapshot) List(prefix, after string, slots *asof.Slots, fn func(store.Listed) bool) error {
	if !strings.HasPrefix(prefix, s.prefix) {
		return fmt.Errorf("list %q: the snapshot only has the keys of %q", prefix, s.prefix)
	}
	if slots != nil && *slots == (asof.Slots{}) {
		slots = nil
	}
	return s.list(walk{prefix: prefix, after: after, slots: slots}, false, fn)
}

// Unsettled implements store.Snapshot.
func (s *Snapshot) Unsettled(fn func(store.Listed) bool) error {
	return s.list(walk{prefix: s.prefix}, true, fn)
}

func (s *Snapshot) list(w walk, onlyUnsettled bool, fn func(store.Listed) bool) error {
	l := snapshotLists.Get().(*snapshotList)
	l.Snapshot, l.walk, l.onlyUnsettled = s, w, onlyUnsettled
	defer l.release()
	return l.run(fn)
}

func (l *snapshotList) run(fn func(store.Listed) bool) error {
	for l.limit = firstStep; ; l.limit = ListStep {
		keys, last, err := l.step()
		if err != nil {
			return err
		}
		for i := range keys {
			if !fn(keys[i]) {
				return nil
			}
		}
		if last == "" {
			return nil
		}
		l.after = last
		if l.shouldSort() {
			l.sortSlots()
		}
	}
}

func (l *snapshotList) release() {
	*l = snapshotList{present: l.present, merged: l.merged}
	snapshotLists.Put(l)
}

// step returns the next records of the snapshot, and the last key that it has examined, empty if there are no more.
func (l *snapshotList) step() (keys []store.Listed, last string, err error) {
	o := l.x.order
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := l.Err(); err != nil {
		return nil, "", err
	}
	kept := l.kept
	switch {
	case l.isSorted:
		last = l.lookUpSortedLocked()
	case l.onlyUnsettled && !l.x.HasUnreadMarks():
		l.present, last = o.walkLocked(o.unsettled, &l.walk, l.present[:0])
	default:
		l.present, last = o.walkLocked(o.tree, &l.walk, l.present[:0])
	}
	if l.onlyUnsettled {
		kept = l.unsettled
		l.present = slices.DeleteFunc(l.present, func(k store.Listed) bool { return k.IsSettled || l.keptLocked(k.Key) != nil })
	}
	if kept == nil {
		return l.present, last, nil
	}
	last = l.overlayLocked(kept, last)
	return l.merged, last, nil
}

// overlayLocked fills merged from present, which covers the keys up to last, and from kept. It returns the last key that
// merged covers, which is an earlier one if there are many kept entries.
func (l *snapshotList) overlayLocked(kept *keptTree, last string) string {
	present, merged, examined := l.present, l.merged[:0], 0
	kept.Ascend(l.x.snapshots.probeFor(max(l.walk.prefix, l.after)), func(k *store.Listed) bool {
		if k.Key == l.after {
			return true
		}
		if !strings.HasPrefix(k.Key, l.walk.prefix) || (last != "" && k.Key > last) {
			return false
		}
		for ; len(present) > 0 && present[0].Key <= k.Key; present = present[1:] {
			if present[0].Key != k.Key {
				merged = append(merged, present[0])
			}
		}
		if exists(k) && l.wants(k.Slot) {
			merged = append(merged, *k)
		}
		examined++
		if examined == maxOverlaid {
			present, last = nil, k.Key
		}
		return examined < maxOverlaid
	})
	l.merged = append(merged, present...)
	return last
}

// maxOverlaid is how many kept entries a step examines. Writes wait meanwhile.
const maxOverlaid = 4 * ListStep

// sortCost is how many keys a walk passes in the time that one key of a slot takes to be sorted and looked up.
const sortCost = 32

func (l *snapshotList) shouldSort() bool {
	if l.slots == nil || l.isSorted {
		return false
	}
	if l.sortAfter == 0 {
		l.sortAfter = l.costOfSorting()
	}
	return l.passed >= l.sortAfter
}

func (l *snapshotList) costOfSorting() int {
	slots := 0
	for _, eight := range l.slots {
		slots += bits.OnesCount8(eight)
	}
	if slots*sortCost > hashring.Slots { // a walk passes fewer than sortCost keys for each that it takes
		return math.MaxInt
	}
	keys := 1
	for t := range l.tables() {
		t.mu.RLock()
		keys += len(t.entries)
		t.mu.RUnlock()
	}
	return keys * sortCost
}

// tables iterates over the tables of the list's slots.
func (l *snapshotList) tables() iter.Seq[*table] {
	return func(yield func(*table) bool) {
		for slot := range hashring.Slots {
			if l.wants(slot) && !yield(l.x.table(slot)) {
				return
			}
		}
	}
}

// sortSlots fills sorted. A key that comes or goes meanwhile has a kept entry.
func (l *snapshotList) sortSlots() {
	for t := range l.tables() {
		t.mu.RLock()
		for i := range t.entries {
			if key := t.keyOf(i); strings.HasPrefix(key, l.walk.prefix) && key > l.after {
				l.sorted = append(l.sorted, key)
			}
		}
		t.mu.RUnlock()
	}
	slices.Sort(l.sorted)
	l.isSorted = true
}

// lookUpSortedLocked fills present from the next keys of sorted. It returns the last of them, empty if there are no more.
func (l *snapshotList) lookUpSortedLocked() (last string) {
	for len(l.sorted) > 0 && l.sorted[0] <= l.after {
		l.sorted = l.sorted[1:]
	}
	l.present = l.present[:0]
	for _, key := range l.sorted[:min(len(l.sorted), ListStep)] {
		if k := l.x.table(hashring.SlotOf(key)).presentLocked(key); exists(&k) {
			l.present = append(l.present, k)
		}
	}
	if len(l.sorted) <= ListStep {
		return ""
	}
	return l.sorted[ListStep-1]
}
