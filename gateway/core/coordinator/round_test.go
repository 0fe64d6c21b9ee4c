package coordinator_test

import (
	"fmt"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
)

// A reply that comes too late for one operation must not be taken for an answer to the next.
func TestLateRepliesAreNobodysElse(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for i := range 10 {
			mustPut(t, co, fmt.Sprint(i), fmt.Sprint("value of ", i))
		}
		c.messages.Wait()
		for i := range 200 {
			// Later than the others', and at some time or other of the operations behind.
			c.set([]string{"a", "b", "c"}[i%3],
				func(n *testNode) { n.delay = time.Duration(i%7) * 5 * time.Millisecond })
			key := fmt.Sprint(i % 10)
			if i%4 == 3 {
				mustPut(t, co, key, fmt.Sprint("value of ", key))
				continue
			}
			wantValue(t, co, key, "value of "+key)
		}
	})
}

// Where replies come in the very moment from which on they count as slow, the next operation must
// not take its own for slow.
func TestSlownessIsNobodysElse(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const hedgeAfter = 15 * time.Millisecond
		mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "v")
		c.messages.Wait()
		after, reads := time.Duration(0), 0 // replies come so long after their requests
		co := c.intercepted(2, coordinator.Options{HedgeAfter: hedgeAfter}, func(m message) {
			if m.Op == wire.OpRead {
				reads++
			}
			at := time.Now().Add(after)
			c.deliverVia(m, func(wire.Reply) { time.Sleep(time.Until(at)) }) // fake time
		})
		for range 200 {
			after = hedgeAfter
			wantValue(t, co, "k", "v")
			c.messages.Wait()
			// A stale read hedges as soon as its timer fires. A quorum read would allow for the slow reads before it.
			after, reads = time.Millisecond, 0
			if _, err := co.Get(t.Context(), "k", coordinator.ReadOptions{Stale: true}); err != nil || reads != 1 {
				t.Fatalf("a stale read asked %d replicas, want 1; error: %v", reads, err)
			}
			c.messages.Wait()
		}
	})
}
