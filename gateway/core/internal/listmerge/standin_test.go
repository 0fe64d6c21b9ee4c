package listmerge

import (
	"testing"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// Node a has a proof in each case. It held the slot in epoch 0, and the placement has moved on to epoch 1.
func TestOnlyAWholeReplicaOfTheLatestEpochStandsIn(t *testing.T) {
	doc := viewOf(t, "abc ade").Document()
	view, err := placementtest.NewView(doc, &placement.Snapshot{Members: []placement.Member{
		{ID: "a", Weight: 1, Addr: "a:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	inSyncNow := &wire.SlotHold{Slot: testSlot, Promised: 1, Since: 1, Whole: true}
	for name, c := range map[string]struct {
		a, d *wire.SlotHold
		want bool
	}{
		"the move is blocked":            {fencedOff, copying, true},
		"a has only a part":              {copying, copying, false},
		"d is in sync in a later epoch":  {fencedOff, inSyncNow, false},
		"the gateway's placement is old": {fencedOff, inLaterEpoch, false},
	} {
		s := new(Layouts).NewRound(view, majority, func(slot int) bool { return slot == testSlot })
		s.Add(&wire.SlotReport{Node: placement.Identity("a", ""), Holds: []wire.SlotHold{*c.a},
			Proofs: []wire.Proof{{Age: time.Minute, Slots: []int{testSlot}}}})
		s.Add(&wire.SlotReport{Node: placement.Identity("d", ""), Holds: []wire.SlotHold{*c.d}})
		s.UncoveredSlots()
		now := time.Now()
		if asOf, ok := s.ChooseStandIns([]int{testSlot}, now); ok != c.want || (ok && now.Sub(asOf) != time.Minute) {
			t.Errorf("%s: a stands in: %v, as of %v ago", name, ok, now.Sub(asOf))
		}
	}
}
