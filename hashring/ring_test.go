package hashring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// cluster returns n members of weight 1 without zones. Each trial has different ids.
func cluster(trial, n int) []Member {
	members := make([]Member, n)
	for i := range members {
		members[i] = Member{ID: fmt.Sprintf("node-%d-%d", trial, i), Weight: 1}
	}
	return members
}

func mustNew(t testing.TB, members []Member, replicas int) *Ring {
	t.Helper()
	r, err := New(members, replicas)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// fullest returns the most slots that a member stores.
func fullest(r *Ring) int {
	most := 0
	for _, n := range r.counts {
		most = max(most, n)
	}
	return most
}

// moved counts the copies that a member stores in to and not in from.
func moved(from, to *Ring) int {
	n := 0
	for slot := range Slots {
		for _, id := range to.Replicas(slot) {
			if !slices.Contains(from.Replicas(slot), id) {
				n++
			}
		}
	}
	return n
}

// join returns the most slots that one of n members stores, in parts of the mean, and what moves
// when one more joins, in parts of its fair share.
func join(t testing.TB, trial, n int) (most, movement float64) {
	members := cluster(trial, n+1)
	before, after := mustNew(t, members[:n], 3), mustNew(t, members, 3)
	return float64(fullest(before)*n) / float64(Slots*min(3, n)),
		float64(moved(before, after)*(n+1)) / float64(Slots*min(3, n+1))
}

func TestWeightChangeMovesLittle(t *testing.T) {
	for _, weight := range []int{4, 7, 9, 16} {
		members := cluster(1, 10)
		for i := range members {
			members[i].Weight = 8
		}
		before := mustNew(t, members, 3)
		members[4].Weight = weight
		after := mustNew(t, members, 3)
		change := after.Count(members[4].ID) - before.Count(members[4].ID)
		if got := moved(before, after); float64(got) > 1.5*float64(max(change, -change))+40 {
			t.Errorf("weight 8 to %d moves %d copies, of which %d are to or from that node",
				weight, got, change)
		}
	}
}

// inZones returns as many members in each zone a, b, ... as sizes says: a0, a1, b0, ...
func inZones(sizes ...int) []Member {
	var members []Member
	for z, n := range sizes {
		zone := string(rune('a' + z))
		for i := range n {
			members = append(members, Member{ID: fmt.Sprint(zone, i), Weight: 1, Zone: zone})
		}
	}
	return members
}

func TestCopiesAreInDifferentZones(t *testing.T) {
	for _, tc := range []struct {
		sizes           []int
		replicas        int
		zones, together int // in how many zones each slot is, and the most copies in one
	}{
		{[]int{3, 3, 3}, 3, 3, 1},
		{[]int{1, 5, 2}, 3, 3, 1},
		{[]int{2, 2, 1, 1}, 3, 3, 1},
		{[]int{1, 1, 1, 1, 9}, 3, 3, 1},
		{[]int{4, 4}, 3, 2, 2},
		{[]int{1, 6}, 3, 2, 2},
		{[]int{1, 6}, 5, 2, 4},
		{[]int{3, 3, 3}, 4, 3, 2},
		{[]int{3, 3, 3}, 5, 3, 2},
		{[]int{1, 1, 8}, 5, 3, 3},
		{[]int{7}, 3, 1, 3},
	} {
		r := mustNew(t, inZones(tc.sizes...), tc.replicas)
		for slot := range Slots {
			copies := make(map[byte]int)
			together := 0
			for _, id := range r.Replicas(slot) {
				copies[id[0]]++
				together = max(together, copies[id[0]])
			}
			if len(copies) != tc.zones || together != tc.together {
				t.Fatalf("zones of %v, %d replicas: slot %d is on %v, "+
					"want %d zones with at most %d",
					tc.sizes, tc.replicas, slot, r.Replicas(slot), tc.zones, tc.together)
			}
		}
	}
}

func TestNewRefuses(t *testing.T) {
	for _, tc := range []struct {
		name     string
		members  []Member
		replicas int
		want     string
	}{
		{"no replicas", cluster(0, 3), 0, "ring: replicas is 0, must be at least 1"},
		{"no id", []Member{{ID: "", Weight: 1}}, 3, "ring: a member has no id"},
		{"no weight", []Member{{ID: "a"}}, 3, "ring: weight of a is 0, must be 1 to 65535"},
		{"the same id twice", []Member{{ID: "a", Weight: 1}, {ID: "b", Weight: 1},
			{ID: "a", Weight: 2}}, 3,
			"ring: two members have the id a: ids must be distinct"},
	} {
		if _, err := New(tc.members, tc.replicas); err == nil || err.Error() != tc.want {
			t.Errorf("%s: error %v, want %s", tc.name, err, tc.want)
		}
	}
}

func TestNoMembers(t *testing.T) {
	r := mustNew(t, nil, 3)
	if len(r.Replicas(7)) != 0 || r.Share("a") != 0 || r.Count("a") != 0 {
		t.Errorf("Replicas, Share, Count = %v, %v, %v, want nothing", r.Replicas(7), r.Share("a"),
			r.Count("a"))
	}
}

// The published test vectors of xxHash64 with seed 0: their top twelve bits.
func TestSlotOf(t *testing.T) {
	for key, hash := range map[string]uint64{"": 0xef46db3751d8e999, "a": 0xd24ec4f1a98c6e5b,
		"abc": 0x44bc2cf5ad770999} {
		if got, want := SlotOf(key), int(hash/(1<<64/Slots)); got != want {
			t.Errorf("SlotOf(%q) = %d, want %d", key, got, want)
		}
	}
}

func TestLookupAllocatesNothing(t *testing.T) {
	r := mustNew(t, cluster(0, 100), 3)
	const key = "a key that is somewhat longer than most keys are"
	if got := testing.AllocsPerRun(100, func() { r.Replicas(SlotOf(key)) }); got != 0 {
		t.Errorf("a lookup allocates %v times, want 0", got)
	}
}

// FuzzRing builds rings of any members. Each slot has enough replicas, in as many zones as
// possible. The order of members doesn't matter. If one of equal members leaves, little moves.
func FuzzRing(f *testing.F) {
	f.Add(uint64(1), uint8(3), uint8(3), uint8(1), uint8(0))
	f.Add(uint64(2), uint8(9), uint8(3), uint8(4), uint8(2))
	f.Add(uint64(3), uint8(40), uint8(5), uint8(2), uint8(5))
	f.Add(uint64(4), uint8(200), uint8(1), uint8(7), uint8(1))
	f.Fuzz(func(t *testing.T, seed uint64, n, replicas, zones, weightBits uint8) {
		rng := rand.New(rand.NewPCG(seed, 0))
		members := make([]Member, 1+int(n))
		for i := range members {
			members[i] = Member{ID: fmt.Sprintf("node-%d-%d", rng.Uint32(), i), Weight: 1 +
				rng.IntN(1<<(weightBits%5))}
			if zones%8 > 0 {
				members[i].Zone = fmt.Sprint(min(rng.IntN(int(zones%8)), rng.IntN(8)))
			}
		}
		copies := 1 + int(replicas%7)
		r := mustNew(t, members, copies)
		checkReplicas(t, r, members, copies)
		rng.Shuffle(len(members), func(i, j int) {
			members[i], members[j] = members[j],
				members[i]
		})
		if got := moved(r, mustNew(t, members, copies)); got != 0 {
			t.Errorf("%d copies are elsewhere for another order of the members, want none", got)
		}
		if weightBits%5 == 0 && zones%8 == 0 && len(members) > copies {
			fair := float64(Slots*copies) / float64(len(members))
			if got := float64(moved(r, mustNew(t, members[1:], copies))); got > 3*fair+8 {
				t.Errorf("%v copies move when one of %d leaves, its fair share is %.0f: "+
					"want at most 3 times that", got, len(members), fair)
			}
		}
	})
}

func checkReplicas(t *testing.T, r *Ring, members []Member, replicas int) {
	t.Helper()
	zone, zones := make(map[string]string), make(map[string]bool)
	for _, m := range members {
		zone[m.ID] = m.Zone
		zones[m.Zone] = true
	}
	for slot := range Slots {
		ids, in := make(map[string]bool), make(map[string]bool)
		for _, id := range r.Replicas(slot) {
			ids[id] = true
			in[zone[id]] = true
		}
		if want := min(replicas, len(members)); len(ids) != want || len(r.Replicas(slot)) != want {
			t.Fatalf("Replicas(%d) = %v, want %d different ones", slot, r.Replicas(slot), want)
		}
		if want := min(replicas, len(zones)); len(in) != want {
			t.Fatalf("Replicas(%d) = %v in %d zones, want %d",
				slot, r.Replicas(slot), len(in), want)
		}
	}
}
