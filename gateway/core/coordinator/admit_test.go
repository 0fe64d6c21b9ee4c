package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// behindBottleneck returns a coordinator that gets one request to each node every millisecond, in order.
func (c *cluster) behindBottleneck(opt coordinator.Options) *coordinator.Coordinator {
	var mu sync.Mutex // guards free
	free := map[string]time.Time{}
	return c.intercepted(1, opt, func(m message) {
		mu.Lock()
		defer mu.Unlock()
		wait := max(time.Until(free[m.node]), 0) + time.Millisecond
		free[m.node] = time.Now().Add(wait)
		c.deliverAfter(wait, m)
	})
}

// More writes arrive at once than the nodes take within the timeout. Each is stored or refused, and
// none ends in doubt.
func TestOverloadLeavesNoWriteInDoubt(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.behindBottleneck(coordinator.Options{Limits: limitstest.Expect(t, "writes")})
		var stored, refused atomic.Int64
		var clients sync.WaitGroup
		for i := range 4000 {
			clients.Go(func() {
				_, err := co.Put(t.Context(), valued(fmt.Sprint(i), "v"))
				var e *coordinator.Error
				if err == nil {
					stored.Add(1)
				} else if errors.As(err, &e) && e.NoEffect && e.Err == limits.ErrOverloaded {
					refused.Add(1)
				}
			})
		}
		clients.Wait()
		if stored.Load() < 2900 || refused.Load() == 0 || stored.Load()+refused.Load() != 4000 {
			t.Errorf("of 4,000 writes, %d are stored and %d refused, want about 3,000 and the rest",
				stored.Load(), refused.Load())
		}
	})
}

// A write that reads or prepares first goes through the nodes' queues twice, which together take longer
// than the timeout here. It isn't sent with so little time left that it ends in doubt.
func TestOverloadLeavesNoSecondPhaseInDoubt(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.behindBottleneck(coordinator.Options{})
		var stored, inDoubt atomic.Int64
		var clients sync.WaitGroup
		for i := range 4000 {
			clients.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond / 2) // fake time
				_, err := co.PutIf(t.Context(), valued(fmt.Sprint(i), "v"),
					func(record.Record) bool { return true })
				if e, ok := errors.AsType[*coordinator.Error](err); err == nil {
					stored.Add(1)
				} else if !ok || !e.NoEffect {
					inDoubt.Add(1)
				}
			})
		}
		clients.Wait()
		if stored.Load() < 1024 || inDoubt.Load() > 0 {
			t.Errorf("of 4,000 writes, %d are stored and %d in doubt, want over 1,024 and none",
				stored.Load(), inDoubt.Load())
		}
	})
}

// Reads of a key whose replicas hang don't keep the places that other keys need.
func TestAnUnavailableKeyHoldsUpNoOther(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c", "d", "e")
		co := c.coordinator(1, 0, coordinator.Options{})
		hung, healthy := c.view.Load().Replicas(hashring.SlotOf("stuck"))[:2], ""
		for i := 0; healthy == ""; i++ {
			if !slices.Contains(c.view.Load().Replicas(hashring.SlotOf(fmt.Sprint(i))), hung[0]) {
				healthy = fmt.Sprint(i)
			}
		}
		for _, replica := range hung {
			c.set(replica.ID, func(n *testNode) { n.deaf, n.silent = true, true })
		}
		var clients sync.WaitGroup
		for range 1500 {
			clients.Go(func() { _, _ = co.Get(t.Context(), "stuck", coordinator.ReadOptions{}) })
		}
		synctest.Wait()
		began := time.Now()
		if wantAbsent(t, co, healthy); time.Since(began) > 200*time.Millisecond { // fake time
			t.Errorf("a healthy key is read after %v", time.Since(began))
		}
		clients.Wait()
	})
}

// a takes an accept, b has promised a later ballot meanwhile, and c is dead or frozen. The accept waits
// for c, and the next conditional write of the key doesn't wait for that.
func TestAnUndecidedAcceptHoldsUpNoOther(t *testing.T) {
	for _, frozen := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{})
			c.set("c", func(n *testNode) { n.down, n.deaf = !frozen, frozen })
			preempted := make(chan struct{})
			c.nodes["b"].before(wire.OpAccept, sync.OnceFunc(func() {
				c.nodes["b"].under().Handle(&wire.Request{Op: wire.OpPrepare, Key: "k",
					ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k")),
					Ballot:     versionIn(time.Second, 9)}, func(wire.Response) { close(preempted) })
			}))
			always := func(record.Record) bool { return true }
			var first sync.WaitGroup
			first.Go(func() { _, _ = co.PutIf(t.Context(), valued("k", "first"), always) })
			<-preempted
			began := time.Now()
			_, err := co.PutIf(t.Context(), valued("k", "second"), always)
			if took := time.Since(began); err != nil || took > 500*time.Millisecond { // fake time
				t.Errorf("frozen: %t: the second write ends after %v with %v", frozen, took, err)
			}
			first.Wait()
		})
	}
}

// While nodes are slow, the limits of reads, lists and one key's ballots are reached, and the status says so.
func TestLimitsThatAreReachedAreReported(t *testing.T) {
	for limit, send := range map[string]func(context.Context, *coordinator.Coordinator, int) error{
		"reads": func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			_, err := co.Get(ctx, fmt.Sprint(i), coordinator.ReadOptions{})
			return err
		},
		"lists": func(ctx context.Context, co *coordinator.Coordinator, _ int) error {
			_, err := co.List(ctx, "", "", 9, coordinator.ReadOptions{})
			return err
		},
		"hot_key_wait": func(ctx context.Context, co *coordinator.Coordinator, i int) error {
			_, err := co.PutIf(ctx, valued("k", fmt.Sprint(i)), func(record.Record) bool { return true })
			return err
		},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{Limits: limitstest.Expect(t, limit)})
			for _, id := range c.ids {
				c.set(id, func(n *testNode) { n.delay = 400 * time.Millisecond })
			}
			var clients sync.WaitGroup
			for i := range 600 {
				clients.Go(func() {
					err := send(t.Context(), co, i)
					if err != nil && !errors.Is(err, limits.ErrOverloaded) {
						t.Errorf("%s: %v, want an answer or overloaded", limit, err)
					}
				})
			}
			clients.Wait()
		})
	}
}
