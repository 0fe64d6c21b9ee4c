package coordinator_test

import (
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
)

func TestCopies(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		check := func(when string, copies, silent, spare, answered int) {
			t.Helper()
			c.messages.Wait()
			got := co.Copies(c.view.Load(), 500*time.Millisecond)
			if got.Slots[0] != copies || got.Slots[hashring.Slots-1] != copies ||
				got.Silent != silent || got.Spare != spare || len(got.Answered) != answered {
				t.Errorf("%s: %d copies of slot 0, %d silent, %d may fail, %v answered, want %d, %d, "+
					"%d and %d", when, got.Slots[0], got.Silent, got.Spare, got.Answered, copies, silent,
					spare, answered)
			}
		}
		check("all are well", 3, 0, 1, 3)
		c.set("b", func(n *testNode) { n.mute = true })
		check("one hangs", 2, 0, 0, 2)
		c.kill("c")
		check("one more is dead", 1, hashring.Slots, 0, 1)
		c.set("b", func(n *testNode) { n.mute = false })
		check("one is back", 2, 0, 0, 2)
	})
}
