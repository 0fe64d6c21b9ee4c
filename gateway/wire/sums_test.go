package wire

import (
	"slices"
	"testing"

	"ringkv/gateway/record"
	"ringkv/hashring/placement"
)

// A node of version 4 refuses flags that it doesn't know, so it gets the bytes of a list without sums.
func TestVersion4GetsNoSums(t *testing.T) {
	plain := Request{Op: OpList, Limit: 9, List: ListOptions{Separator: "/"}}
	summed := plain
	summed.List.SumBefore, summed.List.UpTo = record.Version{HLC: 1}, "k"
	for version, same := range map[int]bool{3: true, 4: true, 5: false} {
		got, want := requestFrame(nil, 1, summed.inVersion(version)), requestFrame(nil, 1, plain.inVersion(version))
		if slices.Equal(got, want) != same {
			t.Errorf("version %d: %q with sums, and %q without", version, got, want)
		}
	}
}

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

func TestOnlyVersion6IsAskedToCompare(t *testing.T) {
	plain := Request{Op: OpList, Limit: 9, List: ListOptions{Follow: true}}
	compared := plain
	compared.List.Compare = NodeSet("").With(9).With(0)
	if got := compared.List.Compare.Indexes(); !slices.Equal(got, []int{0, 9}) {
		t.Errorf("Indexes() = %v, want 0 and 9", got)
	}
	for version, same := range map[int]bool{3: true, 4: true, 5: true, 6: false} {
		got, want := requestFrame(nil, 1, compared.inVersion(version)), requestFrame(nil, 1, plain.inVersion(version))
		if slices.Equal(got, want) != same {
			t.Errorf("version %d: %q with Compare, and %q without", version, got, want)
		}
	}
}
