//go:build !smallring

package hashring

import (
	"fmt"
	"testing"

	"github.com/cespare/xxhash/v2"
)

func TestLoadIsEvenAndJoinsMoveLittle(t *testing.T) {
	for _, tc := range []struct {
		nodes    int
		movement float64 // on average over the trials
	}{
		{1, 1}, {2, 1}, {3, 1.01}, {5, 1.01}, {10, 1.02},
		{30, 1.05}, {60, 1.15}, {90, 1.25}, {100, 1.25},
	} {
		const trials = 10
		sum := 0.0
		for trial := range trials {
			most, movement := join(t, trial, tc.nodes)
			if most > 1.06 {
				t.Errorf("of %d nodes, the fullest stores %.3f of the mean, want at most 1.06",
					tc.nodes, most)
			}
			if movement > 1.2*tc.movement {
				t.Errorf("a node that joins %d moves %.2f of its fair share, want at most %.2f",
					tc.nodes, movement, 1.2*tc.movement)
			}
			sum += movement
		}
		if got := sum / trials; got > tc.movement+1e-9 {
			t.Errorf("a node that joins %d moves %.3f of its fair share on average, "+
				"want at most %.2f", tc.nodes, got, tc.movement)
		}
	}
}

func TestWeights(t *testing.T) {
	members := cluster(0, 8)
	for _, unit := range []int{1, 100, 10_000} {
		total := 0
		for i := range members {
			members[i].Weight = unit * (1 + i%4)
			total += members[i].Weight
		}
		if got := len(circle(members)); got > mostPoints*len(members) {
			t.Errorf("%d members of weight %d and more have %d points", len(members), unit, got)
		}
		r := mustNew(t, members, 2)
		for _, m := range members {
			want := float64(m.Weight) / float64(total)
			if got := r.Share(m.ID); got > want*1.06 || got < want*0.85 {
				t.Errorf("Share of weight %d of %d = %.3f, want about %.3f",
					m.Weight, total, got, want)
			}
		}
	}
	for i := range members {
		members[i].Weight = 1
	}
	members[2].Weight = MaxWeight
	if got := mustNew(t, members, 3).Count(members[2].ID); got < Slots*9/10 {
		t.Errorf("Count of a very heavy node = %d, want nearly all %d slots", got, Slots)
	}
}

func TestAJoinIntoAZoneMovesLittle(t *testing.T) {
	for perZone, most := range map[int]float64{1: 1.01, 3: 1.01, 10: 1.1, 33: 1.25} {
		before := mustNew(t, inZones(perZone, perZone, perZone), 3)
		after := mustNew(t, inZones(perZone+1, perZone, perZone), 3)
		// Each zone has one copy of every slot, which its nodes share.
		if got := float64(moved(before, after)*(perZone+1)) / Slots; got > most {
			t.Errorf("a node that joins a zone of %d moves %.2f of its fair share, want at most %.2f", perZone, got, most)
		}
	}
}

// A zone stores its part however few members it has, and they share it evenly.
func TestLoadIsEvenInEachZone(t *testing.T) {
	for _, tc := range []struct {
		sizes    []int
		replicas int
		a, b     float64 // the part of all slots that a member of zone a and of zone b stores
	}{
		{[]int{1, 3}, 2, 1, 1. / 3},
		{[]int{2, 5, 5}, 3, 1. / 2, 1. / 5},
		{[]int{10, 10, 10}, 3, 1. / 10, 1. / 10},
		{[]int{5, 5, 5, 5}, 3, 3. / 20, 3. / 20},
		{[]int{6, 6}, 3, 1. / 4, 1. / 4},
	} {
		r := mustNew(t, inZones(tc.sizes...), tc.replicas)
		for id, n := range r.counts {
			want := map[byte]float64{'a': tc.a}[id[0]]
			if id[0] != 'a' {
				want = tc.b
			}
			if got := float64(n) / Slots / want; got > 1.06 || got < 0.8 {
				t.Errorf("zones of %v: %s stores %.3f of its fair share, want about 1",
					tc.sizes, id, got)
			}
		}
	}
}

// TestRingIsWhatItWas fails if the same members form another ring than before. Programs of two
// releases would disagree, and an upgrade would move data. Don't adapt the test without a way for
// clusters to change over.
func TestRingIsWhatItWas(t *testing.T) {
	mixed := []Member{
		{ID: "n1", Weight: 1, Zone: "a"}, {ID: "n2", Weight: 2, Zone: "b"},
		{ID: "n3", Weight: 1, Zone: "c"},
		{ID: "n4", Weight: 3, Zone: "a"}, {ID: "n5", Weight: 1}, {ID: "n6", Weight: 5, Zone: "b"},
	}
	for _, tc := range []struct {
		members  []Member
		replicas int
		want     uint64
	}{
		{cluster(0, 3), 3, 0xcdd7564a0ecbf87a},
		{cluster(0, 10), 3, 0xd1ece700b4c6dd65},
		{cluster(0, 100), 3, 0x2dc16f1c8b8a1c50},
		{mixed, 2, 0x64c2f390748f4836},
		{mixed, 3, 0xb95fba043869262c},
		{mixed, 5, 0xc45afbf1c1faa677},
	} {
		r := mustNew(t, tc.members, tc.replicas)
		sum := xxhash.New()
		for slot := range Slots {
			fmt.Fprintln(sum, slot, r.Replicas(slot))
		}
		if got := sum.Sum64(); got != tc.want {
			t.Errorf("%d members, %d replicas: the ring's hash is %#x, want %#x",
				len(tc.members), tc.replicas, got, tc.want)
		}
	}
}
