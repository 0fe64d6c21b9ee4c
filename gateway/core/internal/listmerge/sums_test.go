package listmerge

import (
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// Equal sums prove nothing unless those who sent them are a quorum that is in sync.
func TestSumsCountOnlyFromNodesThatHoldWhatThePlacementSays(t *testing.T) {
	nodes := []placement.Node{{ID: "a", Weight: 1}, {ID: "b", Weight: 1}, {ID: "c", Weight: 1}}
	doc, err := placement.First(nodes, 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	view, err := placementtest.NewView(doc, &placement.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	sums := []uint64{7, 7, 7}
	for name, tt := range map[string]struct {
		third wire.SlotReport
		want  bool
	}{
		"as placed":         {wire.SlotReport{Node: "c", Same: true, Sums: sums}, true},
		"another sum":       {wire.SlotReport{Node: "c", Same: true, Sums: []uint64{7, 8, 7}}, false},
		"no sums":           {wire.SlotReport{Node: "c", Same: true}, false},
		"too many sums":     {wire.SlotReport{Node: "c", Same: true, Sums: []uint64{7, 7, 7, 7}}, false},
		"another placement": {wire.SlotReport{Node: "c", Sums: sums}, false},
		"a slot moves":      {wire.SlotReport{Node: "c", Same: true, Sums: sums, Holds: []wire.SlotHold{{}}}, false},
		"a stranger":        {wire.SlotReport{Node: "d", Same: true, Sums: sums}, false},
	} {
		s := new(Layouts).NewRound(view, majority, func(int) bool { return true })
		s.Add(&wire.SlotReport{Node: "a", Same: true, Sums: sums})
		s.Add(&wire.SlotReport{Node: "b", Same: true, Sums: sums})
		if s.Add(&tt.third); !s.HasQuorum() || s.SumsAgree() != tt.want {
			t.Errorf("%s: SumsAgree() = %t, want %t", name, s.SumsAgree(), tt.want)
		}
	}
}
