package inprocess_test

import (
	"testing"
	"time"

	"ringkv/integration/inprocess"
	"ringkv/integration/tier"
)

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
		if perHour > 16 {
			t.Error("want 16 MB at most")
		}
	})
}
