package keydir

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/tidwall/btree"

	"ringkv/hashring"
)

// BuildOrder sorts the keys that a start has loaded, unless that is done. It holds no lock for longer than
// one slot takes, so reads and writes go on.
//
// Inserting each key into the tree would miss the CPU's cache at most comparisons. So it sorts a dump
// of the keys, fills a new tree in that order, and then adds the keys that have come meanwhile.
func (x *Index) BuildOrder(ctx context.Context) {
	o := x.order
	if o.built.Load() {
		return
	}
	o.building.Lock()
	defer o.building.Unlock()
	if o.built.Load() {
		return
	}
	keys, tombstones, forgotten := x.Counts()
	dump := &keyDump{items: make([]sortItem, 0, max(0, keys+tombstones+forgotten)*65/64)}
	for slot, t := range x.all() {
		dump.add(slot, t)
	}
	if dump.sort(ctx, dump.items, 0); ctx.Err() != nil {
		return
	}
	tree := o.treeOf(dump.items)
	o.mu.Lock()
	o.tree = tree
	o.mu.Unlock()
	for slot := range hashring.Slots {
		o.catchUp(slot, len(dump.keys[slot]))
	}
	o.built.Store(true)
}

// Ordered reports whether BuildOrder has finished.
func (x *Index) Ordered() bool { return x.order.built.Load() }

// A keyDump has the keys of each slot at some moment. It needs no lock, since their bytes never change.
type keyDump struct {
	keys  [hashring.Slots][]byte // table.keys
	items []sortItem
}

type sortItem struct {
	digit uint64 // see digitOf
	ref   ref
}

func (s *keyDump) add(slot int, t *table) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s.keys[slot] = t.keys
	for i := range t.entries {
		s.items = append(s.items, sortItem{ref: refOf(slot, &t.entries[i])})
	}
}

const digitBytes = 7

// digitOf returns a number that sorts like the first digitBytes of a text. Its last byte is how many of
// them the text has, so that a text comes before those that continue it with zeros.
func digitOf(text []byte) uint64 {
	var digit [digitBytes + 1]byte
	digit[digitBytes] = byte(copy(digit[:digitBytes], text))
	return binary.BigEndian.Uint64(digit[:])
}

// sort sorts items whose keys have their first depth bytes in common. It reads the next digit of each key
// once, sorts by that, and goes on with each group that has one digit. Keys are unique, so these are longer.
func (s *keyDump) sort(ctx context.Context, items []sortItem, depth int) {
	if len(items) < 2 || ctx.Err() != nil {
		return
	}
	for i := range items {
		r := items[i].ref
		items[i].digit = digitOf(r.in(s.keys[r.slot()])[depth:])
	}
	slices.SortFunc(items, func(a, b sortItem) int { return cmp.Compare(a.digit, b.digit) })
	for n := 0; len(items) > 0; items = items[n:] {
		for n = 1; n < len(items) && items[n].digit == items[0].digit; n++ {
		}
		s.sort(ctx, items[:n], depth+digitBytes)
	}
}

// treeOf returns a tree of sorted items. It reads no key for that: each new item is the greatest.
func (o *keyOrder) treeOf(sorted []sortItem) *btree.BTreeG[ref] {
	var greatest ref
	filling := true
	tree := newTree(func(a, b ref) bool {
		if filling {
			return b == greatest
		}
		return o.lessLocked(a, b)
	})
	for _, item := range sorted {
		greatest = item.ref
		tree.Load(greatest)
	}
	filling = false
	return tree
}

// catchUp adds the keys of a slot that lie behind the first bytes of table.keys, which the tree has.
// From then on, addLocked adds its new keys.
func (o *keyOrder) catchUp(slot, bytes int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.tables(slot)
	for i := len(t.entries) - 1; i >= 0 && int(t.entries[i].key) >= bytes; i-- {
		o.tree.Set(refOf(slot, &t.entries[i]))
	}
	o.slots = slot + 1
}
