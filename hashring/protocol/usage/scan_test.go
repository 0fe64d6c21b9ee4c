package usage

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// Without sums, the caller has to read every key.
func TestSumsOutliveAZone(t *testing.T) {
	for down, wantQueries := range map[string]int64{"c": 20, "bc": 0} {
		view := placementtest.ZonedView(t, down, 30)
		var queries atomic.Int64
		sums := NewNodes(func() *placement.View { return view }, nil,
			func(_ context.Context, m placement.Member, _ Query) (*Answer, error) {
				if queries.Add(1); m.ID[0] == 'c' {
					return nil, errors.New("refuses the connection")
				}
				return new(Answer), nil
			}).Scan("").Next(t.Context(), "")
		if queries.Load() != wantQueries || (sums != nil) != (wantQueries > 0) {
			t.Errorf("without %s: sums %v after %d queries, want %d queries", down, sums, queries.Load(), wantQueries)
		}
	}
}

func TestTheChosenNodesAreAMajorityOfEachSlot(t *testing.T) {
	views := []*placement.View{placementtest.ZonedView(t, "", 3), placementtest.ZonedView(t, "", 30), placementtest.ZonedView(t, "a", 9)}
	for seed := range uint64(90) {
		rng, view := rand.New(rand.NewPCG(seed, 0)), views[seed%3]
		s := &Scan{nodes: new(Nodes), failed: map[string]bool{}, rotation: rng.IntN(9)}
		for range rng.IntN(4) {
			s.failed[view.Members()[rng.IntN(len(view.Members()))].ID] = true
		}
		asked, without := s.choose(view)
		possible := true
		for slot := range hashring.Slots {
			usable, chosen := 0, 0
			for _, r := range view.Replicas(slot) {
				if r.Passing && !s.failed[r.ID] {
					if usable++; !slices.Contains(without, r.ID) {
						chosen++
					}
				}
			}
			if possible = possible && usable >= 2; asked != nil && chosen < 2 {
				t.Fatalf("seed %d: slot %d has no majority without %v", seed, slot, without)
			}
		}
		if possible && len(asked)+len(without) != len(view.Members()) {
			t.Fatalf("seed %d: %d nodes are asked, and %v are left out", seed, len(asked), without)
		}
	}
}

func TestSumsLeaveOutASilentNode(t *testing.T) {
	view := placementtest.ZonedView(t, "", 3)
	for _, slow := range view.Nodes() {
		nodes := NewNodes(func() *placement.View { return view }, func(node string) bool { return node == slow.ID },
			func(_ context.Context, m placement.Member, _ Query) (*Answer, error) {
				if m.ID == slow.ID {
					t.Errorf("the silent node %s is asked", m.ID)
				}
				return &Answer{Balance: 1}, nil // each attempt fails, as beside writes
			})
		nodes.Scan("").Next(t.Context(), "")
	}
}
