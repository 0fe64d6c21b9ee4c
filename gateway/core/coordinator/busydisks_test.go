package coordinator_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// Versions come at once, and each disk reads one value after another.
func TestHedgesSpareBusyDisks(t *testing.T) {
	tier.CI(t)
	const readers, rounds, busy, stuck = 48, 20, 10 * time.Millisecond, time.Minute
	// A hedge leaves after 15 ms, and then travels for a random time. One that is put off leaves after 30 ms or later.
	const putOff = 30 * time.Millisecond
	for name, row := range map[string]struct {
		perRead     map[string]time.Duration
		mostPercent int // of disk reads, over reads
		longest     time.Duration
	}{
		"all are busy":                   {map[string]time.Duration{"a": busy, "b": busy, "c": busy}, 110, time.Second},
		"one is stuck":                   {map[string]time.Duration{"a": stuck}, 150, putOff},
		"one is stuck, and two are busy": {map[string]time.Duration{"a": stuck, "b": busy, "c": busy}, 170, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				var mu sync.Mutex
				var longest time.Duration
				idleAt, diskReads := map[string]time.Time{}, 0
				co := c.intercepted(1, coordinator.Options{}, func(m message) {
					mu.Lock()
					defer mu.Unlock()
					var wait time.Duration
					if m.Op == wire.OpRead && !m.HeadOnly {
						wait = max(time.Until(idleAt[m.node]), 0) + row.perRead[m.node]
						idleAt[m.node] = time.Now().Add(wait)
						diskReads++
					}
					c.deliverAfter(min(wait, 3*time.Second), m)
				})
				for i := range readers {
					mustPut(t, co, fmt.Sprint("k", i), "v")
				}
				c.messages.Wait()
				var reading sync.WaitGroup
				for i := range readers {
					reading.Go(func() {
						for range rounds {
							began := time.Now()
							wantValue(t, co, fmt.Sprint("k", i), "v")
							mu.Lock()
							longest = max(longest, time.Since(began))
							mu.Unlock()
						}
					})
				}
				reading.Wait()
				c.messages.Wait()
				percent := 100 * diskReads / (readers * rounds)
				t.Logf("%d disk reads for 100 reads, which took up to %v", percent, longest)
				if percent > row.mostPercent || longest > row.longest {
					t.Errorf("want at most %d and %v", row.mostPercent, row.longest)
				}
			})
		})
	}
}
