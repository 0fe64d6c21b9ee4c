package consulkv

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// historyFor returns a Capacity whose allowance is a little more than so many deletions of f/a and f/b take.
func historyFor(deletions int64) asof.Capacity {
	bytes := allowanceShare * (2*deletions + 1) * historyCost(&record.Record{Key: "f/a", Value: []byte("f/a")})
	return asof.Capacity{LimitBytes: bytes, DiskBytes: bytes}
}

func (s *spiedStore) withCapacity(of func(ctx context.Context, node string) (asof.Capacity, error)) Options {
	return Options{Nodes: nodeclient.Cluster{View: s.Cluster.View,
		Capacity: func(ctx context.Context, m placement.Member, _ time.Time) (asof.Capacity, error) {
			return of(ctx, m.ID)
		}}}
}

func TestAScriptThatDeletesManyFoldersSpendsLittleHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSpiedStore(t)
		var asked atomic.Int32
		h := s.router(t, s.withCapacity(func(context.Context, string) (asof.Capacity, error) {
			asked.Add(1)
			return historyFor(4), nil
		}))
		deleteTenFolders := func() {
			for range 10 {
				s.Fill("f/a", "f/b")
				s.expectDeleted(t, h)
			}
		}
		deleteTenFolders()
		s.expectCalls(t, 4, 2*6)
		if lists := s.listsWithValues.Load(); lists != 4 {
			t.Errorf("%d folders were measured, want only the 4 that the allowance covers", lists)
		}
		if asked.Load() != 3 {
			t.Errorf("the three nodes got %d requests for their capacity", asked.Load())
		}
		time.Sleep(allowancePeriod / 2) // fake time
		deleteTenFolders()
		s.expectCalls(t, 4+2, 2*(6+8))
	})
}

func TestTheRetriesOfATransactionSpendHistory(t *testing.T) {
	s := newSpiedStore(t, "f/a", "f/b")
	tries := 0
	s.transact = func(ctx context.Context, txn coordinator.Transaction) (record.Version, error) {
		for ; tries < 100; tries++ {
			if err := errors.Join(txn.Memory.Take(0), txn.Memory.Take(0)); err != nil {
				return record.Version{}, err
			}
			txn.Memory.Give(0)
		}
		return s.Store.Transact(ctx, txn)
	}
	s.expectDeleted(t, s.router(t, s.withCapacity(
		func(context.Context, string) (asof.Capacity, error) { return historyFor(4), nil })))
	if tries != 4 {
		t.Errorf("%d tries have stored the old values again, want 4", tries)
	}
}

func TestTheNodeWithTheLeastHistoryDecides(t *testing.T) {
	ample, view := historyFor(100), clustertest.New(t).View
	for name, tt := range map[string]struct {
		ofA      asof.Capacity
		hung     string // the nodes that never respond
		isAtomic bool
	}{
		"enough":                  {ofA: ample, isAtomic: true},
		"a small -history-size":   {ofA: asof.Capacity{LimitBytes: 1000, DiskBytes: ample.DiskBytes}},
		"a small disk":            {ofA: asof.Capacity{LimitBytes: ample.LimitBytes, DiskBytes: -1, ShareBytes: 1000}},
		"a share of the disk":     {ofA: asof.Capacity{LimitBytes: ample.LimitBytes, ShareBytes: ample.DiskBytes}, isAtomic: true},
		"history is filling fast": {ofA: asof.Capacity{LimitBytes: ample.LimitBytes, DiskBytes: ample.DiskBytes, RetainedBytes: ample.LimitBytes / 3}},
		"no history":              {ofA: asof.Capacity{Disabled: true}, isAtomic: true},
		"one node is hung":        {hung: "a", isAtomic: true},
		"no node responds":        {hung: "abc"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newHistoryAllowance(nodeclient.Cluster{View: view,
					Capacity: func(ctx context.Context, m placement.Member, _ time.Time) (asof.Capacity, error) {
						switch {
						case strings.Contains(tt.hung, m.ID):
							<-ctx.Done()
							return asof.Capacity{}, ctx.Err()
						case m.ID == "a":
							return tt.ofA, nil
						}
						return ample, nil
					}})
				began := time.Now()
				if got := a.spend(t.Context(), 1000); got != tt.isAtomic || time.Since(began) > time.Second {
					t.Errorf("spend = %v after %v, want %v within a second", got, time.Since(began), tt.isAtomic)
				}
			})
		})
	}
}
