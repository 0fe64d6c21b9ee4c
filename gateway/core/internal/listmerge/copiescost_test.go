package listmerge

import (
	"math/rand/v2"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/wire"
)

// While a slot is counted, only its replicas have a report, so a look at any other node panics.
func TestCopiesLookOnlyAtTheHoldersOfASlot(t *testing.T) {
	view, reports := placementtest.ZonedView(t, "", 30), map[string]*wire.SlotReport{}
	s := new(Layouts).NewRound(view, majority, nil)
	for _, n := range view.Nodes() {
		reports[n.ID] = &wire.SlotReport{Node: n.ID, Same: true}
		if n.ID == view.ReplicaSet(testSlot).Nodes[0] {
			reports[n.ID].Holds = []wire.SlotHold{{Slot: testSlot}}
		}
		s.Add(reports[n.ID])
	}
	s.only = func(slot int) bool {
		for id, a := range s.Parts {
			if a.SlotReport = nil; view.ReplicaSet(slot).Has(id) {
				a.SlotReport = reports[id]
			}
		}
		return true
	}
	defer func() {
		if failure := recover(); failure != nil {
			t.Errorf("Copies has looked at a node that doesn't hold the slot: %v", failure)
		}
	}()
	if c := s.Copies(Writer{}); c.Slots[0] != 3 || c.Slots[testSlot] != 2 {
		t.Errorf("%d and %d copies, want 3 and 2", c.Slots[0], c.Slots[testSlot])
	}
}

func TestPossibleHoldersHaveEachHolderOnce(t *testing.T) {
	view := placementtest.ZonedView(t, "", 6, 12)
	for seed := range uint64(20) {
		rng, s := rand.New(rand.NewPCG(seed, 0)), new(Layouts).NewRound(view, majority, nil)
		for range 15 { // some nodes answer twice, and some never
			report := &wire.SlotReport{Node: view.Members()[rng.IntN(12)].ID, Same: rng.IntN(4) > 0}
			for range rng.IntN(2) * 1000 {
				report.Holds = append(report.Holds, wire.SlotHold{Slot: rng.IntN(hashring.Slots + 9)})
			}
			s.Add(report)
		}
		strays := s.strayHolders()
		for slot := range hashring.Slots {
			got := s.appendReplicas(strays[slot], slot)
			for id, a := range s.Parts {
				_, holds := s.Hold(id, slot, view.ReplicaSet(slot))
				if i := slices.Index(got, a); i >= 0 {
					got = slices.Delete(got, i, i+1)
				} else if holds {
					t.Fatalf("seed %d: slot %d lacks %s", seed, slot, id)
				}
			}
			if len(got) > 0 {
				t.Fatalf("seed %d: slot %d has %s twice", seed, slot, got[0].Node)
			}
		}
	}
}
