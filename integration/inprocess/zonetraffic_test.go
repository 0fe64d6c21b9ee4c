package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// n5 joins the zone of n2, which is the only near holder, and whose name doesn't sort first.
func TestAJoiningNodeTakesValuesFromItsOwnZone(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for _, apart := range []time.Duration{time.Millisecond, 40 * time.Millisecond} {
		inprocess.Test(t, inprocess.Options{Zones: inprocess.Apart(apart)}, func(t *testing.T, c *inprocess.Cluster) {
			const size = 100_000
			keys := inprocess.NumberedKeys("k/", 300, strings.Repeat("v", size))
			c.Store(t, "g1", keys)
			then := time.Now()
			time.Sleep(time.Minute)
			before := c.BytesBetweenZones()
			c.Start(t, "n5")
			waitForPastSince(t, c, then)
			crossed, taken := c.BytesBetweenZones()-before, 0
			for key := range keys {
				if c.Client.Do(t.Context(), "GET", c.Address(t, "n5"), "/local/"+key, nil).Status == 200 {
					taken += size
				}
			}
			t.Logf("%v apart: %d bytes between zones, %d bytes of values taken", apart, crossed, taken)
			if crossed > taken/10+2000*hashring.Slots {
				t.Error("want a tenth of the values' bytes at most, and 2 kB for each slot")
			}
		})
	}
}
