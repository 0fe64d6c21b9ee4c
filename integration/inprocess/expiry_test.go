package inprocess_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Keys are written for five seconds, and expire ten seconds later. The bounds are those of api.md.
func TestHowLateKeysExpire(t *testing.T) {
	tier.CI(t)
	const ttl, keys, usual, afterFault = 10 * time.Second, 50, 2 * time.Second, 7 * time.Second
	const pollEvery = 100 * time.Millisecond
	type event func(*testing.T, *inprocess.Cluster)
	nothing := func(*testing.T, *inprocess.Cluster) {}
	kill := func(t *testing.T, c *inprocess.Cluster) { c.Kill(t, "n3") }
	freeze := func(t *testing.T, c *inprocess.Cluster) { t.Cleanup(c.Isolate(t, "n3")) }
	cutOff := func(t *testing.T, c *inprocess.Cluster) { c.Cut(t, "g1", "n3") }
	start := func(t *testing.T, c *inprocess.Cluster) { c.Start(t, "n3") }
	for name, row := range map[string]struct {
		beforeWrites, atExpiry event
		most                   time.Duration
	}{
		"all nodes run":                   {nothing, nothing, usual},
		"a node is down":                  {kill, nothing, usual},
		"a node dies":                     {nothing, kill, afterFault},
		"a node freezes":                  {nothing, freeze, afterFault},
		"a node has missed the writes":    {cutOff, nothing, afterFault},
		"a node returns without the keys": {kill, start, afterFault},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				row.beforeWrites(t, c)
				var clients sync.WaitGroup
				for i := range keys {
					clients.Go(func() {
						time.Sleep(time.Duration(i) * ttl / 2 / keys)
						g1, path, due := c.Address(t, "g1"), fmt.Sprint("/kv/k", i), time.Now().Add(ttl)
						if r := c.Client.Do(t.Context(), "PUT", g1, fmt.Sprint(path, "?ttl=", ttl), new("v")); r.Status != 200 {
							t.Errorf("PUT %s = %v", path, r)
						}
						time.Sleep(time.Until(due) - pollEvery)
						for c.Client.Do(t.Context(), "GET", g1, path, nil).Status != 404 && time.Since(due) < time.Minute {
							time.Sleep(pollEvery)
						}
						late := time.Since(due)
						if late < 0 || late > row.most+pollEvery {
							t.Errorf("%s is gone %v after its TTL, want 0 to %v", path, late, row.most)
						}
					})
				}
				time.Sleep(ttl + time.Second)
				row.atExpiry(t, c)
				clients.Wait()
			})
		})
	}
}
