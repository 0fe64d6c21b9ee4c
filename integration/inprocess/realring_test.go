//go:build !smallring

package inprocess_test

import (
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

// The cluster sends 17.3 MB an hour, of which mutual TLS causes 4.5 MB.
func TestAnIdleClusterSendsLittleBetweenZones(t *testing.T) {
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

func TestTheOnlyNodeOfAZoneCopiesSeveralSlotsInARoundTrip(t *testing.T) {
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
