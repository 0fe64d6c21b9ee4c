package oracle

import "testing"

func TestCheckCreateIndexes(t *testing.T) {
	first := IndexRead{Key: "k", Create: 2, Modify: 4, Call: 10, Return: 11}
	b := put(1, "b", 20, 21)
	for _, c := range []struct {
		name   string
		ops    []Op
		create uint64 // of a later read, whose ModifyIndex is 8
		good   bool
	}{
		{"it stays", []Op{b}, 2, true},
		{"it changes", []Op{b}, 8, false},
		{"two creators at once", []Op{put(1, "b", 1, 21)}, 8, true},
		{"created again", []Op{del(1, 15, 16), b}, 8, true},
		{"it outlasts a delete", []Op{del(1, 15, 16), b}, 2, false},
		{"a write misses a delete", []Op{del(1, 15, 20), b.but(Unknown), put(2, "c", 19, 22)}, 2, true},
		{"perhaps deleted", []Op{del(1, 15, 16).but(Unknown), b}, 8, true},
		{"not deleted", []Op{del(1, 15, 16).but(Failed), b}, 8, false},
		{"created after its write", []Op{del(1, 15, 16), b}, 10, false},
	} {
		later := IndexRead{Key: "k", Create: c.create, Modify: 8, Call: 30, Return: 31}
		judge(t, "CheckCreateIndexes", c.name, CheckCreateIndexes(c.ops, []IndexRead{first, later}), c.good)
	}
}
