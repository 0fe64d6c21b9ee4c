package listmerge

import (
	"math/rand/v2"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// Bitmaps and totals give the same results as a look at each slot and each answer.
func TestTotalsEqualALookAtEachSlot(t *testing.T) {
	random, covered := rand.New(rand.NewPCG(1, 2)), map[bool]int{}
	for _, history := range []string{"a abc", "abc abd", "abcdef", "abcde abcdef bcdefg", "abc def abc"} {
		view, layouts := viewOf(t, history), new(Layouts)
		for range 100 {
			slots := []int{random.IntN(64), 64 + random.IntN(hashring.Slots-65), hashring.Slots - 1}
			s := layouts.NewRound(view, majority, func(slot int) bool { return slices.Contains(slots, slot) })
			for range 10 { // some nodes answer twice
				s.Add(randomReport(random, view, slots))
				is := s.IsCovered()
				covered[is]++
				if open := s.UncoveredSlots(); is != (len(open) == 0) {
					t.Fatalf("%s: IsCovered() = %v, but the slots %v are open", history, is, open)
				}
				compareWithEachSlot(t, &s.Survey, slots)
			}
		}
	}
	if min(covered[true], covered[false]) < 100 {
		t.Errorf("the answers are too much alike: %v", covered)
	}
}

func randomReport(random *rand.Rand, view *placement.View, slots []int) *wire.SlotReport {
	report := &wire.SlotReport{Node: string(rune('a' + random.IntN(7))), Same: random.IntN(8) > 0}
	for _, i := range random.Perm(len(slots))[:random.IntN(len(slots))] {
		promised := random.Uint64N(view.Generation() + 2)
		report.Holds = append(report.Holds, wire.SlotHold{Slot: slots[i], Promised: promised,
			Since: random.Uint64N(promised + 1), Whole: random.IntN(4) > 0})
	}
	return report
}

func compareWithEachSlot(t *testing.T, s *Survey, slots []int) {
	t.Helper()
	for _, slot := range slots {
		set := s.View.ReplicaSet(slot)
		var base uint64
		var whole, behind bool
		for identity := range s.Parts {
			h, _ := s.Hold(identity, slot, set)
			if behind = behind || h.Promised > set.Epoch; h.Whole {
				base, whole = max(base, h.Since), true
			}
		}
		if got, ok := s.Base(slot, set); ok != (whole && !behind) || (ok && got != base) || s.IsBehind(slot) != behind {
			t.Fatalf("slot %d: Base = %d, %v, want %d, whole: %v, behind: %v", slot, got, ok, base, whole, behind)
		} else if s.acts(slot, set) != (s.Acting(slot) == set) {
			t.Fatalf("slot %d: Acting = %v, and the view has %v", slot, s.Acting(slot), set)
		}
	}
	for since := range s.View.Generation() + 1 {
		want := true
		for _, slot := range slots {
			history := s.View.History(slot)
			for i, set := range history {
				hasEnded := i+1 < len(history) && history[i+1].Epoch <= since
				want = want && (hasEnded || count(set, s.Answered) >= majority(len(set.Nodes)))
			}
		}
		if s.Covers(since, s.Answered) != want {
			t.Fatalf("Covers(%d) = %v", since, !want)
		}
	}
}
