package keydir

import (
	"fmt"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore/internal/jsonl"
)

func newIndex() *Index { return New(func(uint32, int64) {}) }

// put stores a record with version 1 in the segment with that id and number, and returns where.
func put(x *Index, seg int, r record.Record) Location {
	r.Version = record.Version{HLC: 1}
	l, at := jsonl.RecordLine(r), Location{uint32(seg), 100, 100}
	l.OK = true
	x.Put(&l, at, seg)
	return at
}

func TestListMergesSlotsInOrder(t *testing.T) {
	x := newIndex()
	var want, got []string
	for i := range 3 * ListStep {
		if i == ListStep { // keys come both before and after the order is built
			x.BuildOrder(t.Context())
		}
		want = append(want, fmt.Sprint("app/", i))
		put(x, 1, record.Record{Key: want[i]})
		put(x, 1, record.Record{Key: fmt.Sprint("other/", i)})
	}
	slices.Sort(want)
	for last, more := "", true; more; more = last != "" {
		var keys []store.Listed
		keys, last = x.List("app/", last, nil)
		for _, k := range keys {
			got = append(got, k.Key)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("List = %q, want %q", got, want)
	}
}

func TestADropFreesTheTable(t *testing.T) {
	live := map[uint32]int64{}
	x, slot := New(func(seg uint32, bytes int64) { live[seg] += bytes }), hashring.SlotOf("k")
	put(x, 1, record.Record{Key: "k"})
	x.Put(&jsonl.Line{Kind: jsonl.KindDropped, Slot: slot}, Location{2, 100, 50}, 2)
	x.Prune()
	if table := x.table(slot); len(table.entries) > 0 || cap(table.keys) > 0 || live[1] != 0 {
		t.Errorf("%d keys, %d bytes of keys and %d live bytes are left, want none",
			len(table.entries), cap(table.keys), live[1])
	}
}

// A forgotten tombstone stays until compaction has removed the value that it hides.
func TestAForgottenTombstoneOutlivesItsValue(t *testing.T) {
	x, slot := newIndex(), hashring.SlotOf("k")
	put(x, 1, record.Record{Key: "k"})
	at := put(x, 2, record.Record{Key: "k", Deleted: true})
	x.Forget(slot, record.Version{HLC: 1})
	if _, ok := x.Get("k"); ok {
		t.Error("Get finds a forgotten tombstone")
	}
	if _, _, needed := x.Needed("k", at, 2); !needed {
		t.Error("the tombstone isn't needed, though segment 1 has a value")
	}
	x.Relocate(map[uint32]bool{1: true}, 3, 1, 1, nil)
	if _, _, needed := x.Needed("k", at, 2); needed {
		t.Error("the tombstone is needed, though the value is gone")
	}
	x.Relocate(map[uint32]bool{2: true}, 4, 2, 2, nil)
	if _, _, forgotten := x.Counts(); forgotten != 0 || len(x.table(slot).entries) != 0 {
		t.Errorf("%d forgotten tombstones and %d entries are left, want none", forgotten,
			len(x.table(slot).entries))
	}
}
