package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The cluster sends 17.3 MB an hour, of which mutual TLS causes 4.5 MB.
func TestAnIdleClusterSendsLittleBetweenZones(t *testing.T) {
	tier.RealRing(t)
	t.Parallel()
	o := inprocess.Options{Gateways: 3, Zones: inprocess.Apart(40 * time.Millisecond)}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.NumberedKeys("k/", 20, "v"))
		time.Sleep(time.Minute)
		before := c.BytesBetweenZones()
		time.Sleep(time.Minute)
		perHour := float64(c.BytesBetweenZones()-before) * 60 / 1e6
		t.Logf("%.1f MB an hour", perHour)
		if perHour > 19 {
			t.Error("want 19 MB at most")
		}
	})
}

// n5 joins the zone of n2, which is the only near holder, and whose name doesn't sort first.
func TestAJoiningNodeTakesValuesFromItsOwnZone(t *testing.T) {
	tier.Slow(t)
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

func TestTheOnlyNodeOfAZoneCopiesSeveralSlotsInARoundTrip(t *testing.T) {
	tier.RealRing(t)
	t.Parallel()
	const apart = 40 * time.Millisecond
	o := inprocess.Options{Zones: &inprocess.Zones{AC: apart, BC: 2 * apart}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		c.Stop(t, "n3")
		c.Store(t, "g1", inprocess.NumberedKeys("k/", 6000, "v"))
		c.Wipe(t, "n3")
		began := time.Now()
		c.Start(t, "n3")
		for c.Client.Do(t.Context(), "GET", c.Address(t, "n3"), "/in-sync", nil).Status != 200 {
			time.Sleep(time.Second)
			if time.Since(began) > 1500*apart {
				t.Fatal("n3 is not in sync after 1,500 round trips, with values in about 3,100 slots")
			}
		}
		t.Logf("%d round trips", time.Since(began)/apart)
	})
}
