package wire

import (
	"slices"
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

func TestATallyHasOneSumForEachNode(t *testing.T) {
	tally, alone := Tally{}, [2]uint64{}
	for i, set := range []*placement.ReplicaSet{{Nodes: []string{"a", "b"}}, {Nodes: []string{"b", "c"}}} {
		tally.Add(set, &record.Record{Key: "k", Version: record.Version{HLC: 1, Writer: uint64(i)}})
		alone[i] = tally[set]
	}
	got := tally.Sums(&placement.Document{Nodes: []placement.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d"}}})
	if want := []uint64{alone[0], alone[0] + alone[1], alone[1], 0}; !slices.Equal(got, want) || alone[0] == alone[1] {
		t.Errorf("Sums() = %x, want %x, and different fingerprints for different versions", got, want)
	}
}

func TestANodeSetHasItsIndexesInOrder(t *testing.T) {
	if got := NodeSet("").With(9).With(0).Indexes(); !slices.Equal(got, []int{0, 9}) {
		t.Errorf("Indexes() = %v, want 0 and 9", got)
	}
}
