package handoff

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
	"ringkv/node/store/jsonstore"
)

// A replica of an earlier set may have values that were deleted long ago.
func TestOnlyTheLatestReplicasAreScanned(t *testing.T) {
	earlier, latest := &placement.ReplicaSet{Epoch: 1}, &placement.ReplicaSet{Epoch: 2}
	pages := replica.Pages{"a": {InSync: earlier}, "b": {InSync: earlier}, "c": {InSync: latest}, "d": {}}
	for range 50 { // the order of a map is random
		if got := currentHolders(pages); !slices.Equal(got, []string{"c"}) {
			t.Fatalf("the holders are %q, want only c", got)
		}
	}
}

type fillableStore struct {
	*jsonstore.Store
	full bool
}

func (s *fillableStore) Full() bool { return s.full }

func TestWhichSlotAwaitsAPrefill(t *testing.T) {
	const slot = 1
	set := &placement.ReplicaSet{Epoch: 2, Nodes: []string{"a/disk-a"}}
	for name, tt := range map[string]struct {
		before func(ctx context.Context, h *Handoff, st *fillableStore) error
		want   bool
	}{
		"a new slot": {func(context.Context, *Handoff, *fillableStore) error { return nil }, true},
		"a slot that was prefilled in an earlier epoch": {func(_ context.Context, h *Handoff, _ *fillableStore) error {
			return h.noteScan(map[int]*placement.ReplicaSet{slot: {Epoch: 1}}, nil)
		}, true},
		"a slot whose scan has met a new placement": {func(_ context.Context, h *Handoff, _ *fillableStore) error {
			return h.noteScan(map[int]*placement.ReplicaSet{slot: set}, replica.ErrOldEpoch)
		}, true},
		"a slot whose copy has begun": {func(_ context.Context, h *Handoff, _ *fillableStore) error {
			return h.advance(slot, set, window{end: "k", more: true})
		}, false},
		"a slot that was in sync": {func(ctx context.Context, h *Handoff, _ *fillableStore) error {
			earlier := &placement.ReplicaSet{Epoch: 1, Nodes: set.Nodes}
			if err := h.r.Promise(ctx, slot, earlier); err != nil {
				return err
			}
			return h.r.CaughtUp(ctx, slot, earlier, record.Version{}, false)
		}, false},
		"a slot on a full disk": {func(_ context.Context, _ *Handoff, st *fillableStore) error {
			st.full = true
			return nil
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			st := &fillableStore{Store: jsonstore.InMemory(jsonstore.Options{Manual: true})}
			r, err := replica.New(st, replica.Options{ID: "a", Disk: "disk-a"})
			if err != nil {
				t.Fatal(err)
			}
			h := New(r)
			go func() { _ = r.Run(t.Context()) }() // it returns nil, and the bubble waits for it
			synctest.Wait()
			if err := tt.before(t.Context(), h, st); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if got := h.awaitsPrefill(slot, set); got != tt.want {
				t.Errorf("%s awaits a prefill: %v", name, got)
			}
		})
	}
}
