package jsonstore

import (
	"testing"

	"ringkv/gateway/record"
	"ringkv/node/store"
	"ringkv/node/store/disk"
)

// A hint of format 4 still spares reading its segment. It knows no sizes, and none is made up.
func TestHintsWithoutSizes(t *testing.T) {
	d := disk.NewMemory()
	s := mustOpen(t, d, small())
	put := func(key, value string, hlc uint64) {
		t.Helper()
		rec := record.Record{Key: key, Version: record.Version{HLC: hlc}, Value: []byte(value)}
		if err := s.Apply(store.Batch{Records: []record.Record{rec}}); err != nil {
			t.Fatal(err)
		}
	}
	reopen := func(meanwhile func()) {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		meanwhile()
		s = mustOpen(t, d, small())
	}
	want := func(a, b int) {
		t.Helper()
		got := map[string]int{}
		err := s.List("", "", func(k store.Listed) bool { got[k.Key] = k.ValueSize; return true })
		if err != nil || len(got) != 2 || got["a"] != a || got["b"] != b {
			t.Errorf("sizes %v, %v, want %d and %d", got, err, a, b)
		}
	}
	put("a", "\x00\xff\"", 1)
	put("b", "", 2)
	reopen(func() {})
	want(3, 0)

	name := hintName(s.active.number)
	reopen(func() {
		text, err := disk.ReadFile(d, name, hintLimit)
		if err != nil {
			t.Fatal(err)
		}
		h := decodeHint(text)
		old := *h
		old.items, old.old = nil, true
		for b := h.items; len(b) > 0; { // all are records
			n := int(order.Uint32(b[9:]))
			old.add(kindRecord, location{off: order.Uint32(b[1:]), size: order.Uint32(b[5:])}, n-sizeBytes)
			old.items = append(old.items, b[itemFixed+sizeBytes:itemFixed+n]...)
			b = b[itemFixed+n:]
		}
		if err := disk.WriteFile(d, name, old.encode()); err != nil {
			t.Fatal(err)
		}
	})
	want(-1, -1)
	put("b", "new", 3)
	reopen(func() {})
	want(-1, 3)
}
