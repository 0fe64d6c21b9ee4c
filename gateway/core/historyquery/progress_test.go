package historyquery

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// Nodes answer in any order, and again with better or worse answers.
func TestProgressAgreesWithAllSlots(t *testing.T) {
	view, seen := placementtest.ZonedView(t, "", 3, 7), map[[2]bool]int{}
	for seed := range uint64(120) {
		rng := rand.New(rand.NewPCG(seed, 0))
		q := asof.Query{From: record.At(time.Unix(100, 0))}
		const half = hashring.Slots / 2
		slots := []int{0, 1 + rng.IntN(half-1), half + rng.IntN(half-1), hashring.Slots - 1}
		if seed%10 > 0 {
			for _, slot := range slots {
				q.Slots.Add(slot)
			}
		}
		since := func() time.Time { return time.Unix(rng.Int64N(110), 0) }
		p := progress{Union: asof.NewUnion(view, q)}
		for step := range 50 {
			a := &asof.Answer{Same: rng.IntN(12) > 0, Since: since(), Late: map[int]time.Time{}, Former: map[int]time.Time{}}
			for _, slot := range slots {
				if a.Late[slot], a.Former[slot] = since(), since(); rng.IntN(10) == 0 {
					a.Others = append(a.Others, slot)
				}
			}
			p.add(view.Members()[rng.IntN(7)].ID, a)
			quorum, covered := p.check()
			if from, ok := p.Known(); quorum != ok || covered != (ok && !from.After(q.From)) {
				t.Fatalf("seed %d, step %d: check = %v, %v, and Known = %v, %v", seed, step, quorum, covered, from, ok)
			}
			seen[[2]bool{quorum, covered}]++
		}
	}
	if len(seen) != 3 {
		t.Errorf("the outcomes were %v, want all three", seen)
	}
}

// A query doesn't wait for a key that another merge would settle.
func TestDoubtsLastNoLongerThanInAMerge(t *testing.T) {
	view, compared := placementtest.ZonedView(t, "", 9), 0
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		u := asof.NewUnion(view, asof.Query{From: record.At(time.Unix(100, 0)), Filter: asof.Changed})
		var d damagedKeys
		for i, m := range view.Members() {
			a := &asof.Answer{Same: true, Since: time.Unix(10, 0)}
			for k := 0; k < 60 && a.Next == nil; k++ {
				l := asof.Line{Key: fmt.Sprintf("%02d", k), Version: record.At(time.Unix(200, 0)), Damaged: rng.IntN(3) == 0}
				if view.ReplicaSet(hashring.SlotOf(l.Key)).Has(m.ID) && rng.IntN(3) > 0 {
					if a.Lines = append(a.Lines, l); rng.IntN(60) == 0 {
						a.Next = new(u.Query.Place(l))
					}
				}
			}
			u.Answers[m.ID] = a
			d.drop(a)
			want := damagedKeysOf(merge(&u))
			if !containsAll(want, d) {
				t.Fatalf("seed %d: the doubts are %v after %s, and %v in a merge", seed, d, m.ID, want)
			}
			if compared += len(d); i == 5 { // two zones are a quorum
				d = want
			}
		}
	}
	if compared == 0 {
		t.Error("no doubt has outlasted an answer")
	}
}

func containsAll(all, some []string) bool {
	return !slices.ContainsFunc(some, func(key string) bool { return !slices.Contains(all, key) })
}
