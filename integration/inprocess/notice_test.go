package inprocess_test

import (
	"slices"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The limits are those of deploy/docs/architecture.md.
func TestHowSoonAGatewayNoticesADeadNode(t *testing.T) {
	tier.CI(t)
	silence := func(t *testing.T, c *inprocess.Cluster) {
		for _, other := range []string{"n1", "n2", "g1", "consul"} {
			c.Hold(t, "n3", other)
			c.Hold(t, other, "n3")
		}
	}
	kill := func(t *testing.T, c *inprocess.Cluster) { c.Kill(t, "n3") }
	for name, tt := range map[string]struct {
		fault          func(t *testing.T, c *inprocess.Cluster)
		noConsul, busy bool
		within         time.Duration
	}{
		"killed":                         {fault: kill, within: 2 * time.Second},
		"silent":                         {fault: silence, within: 2 * time.Second},
		"killed without Consul":          {fault: kill, noConsul: true, within: 2 * time.Second},
		"silent without Consul":          {fault: silence, noConsul: true, busy: true, within: 2 * time.Second},
		"silent and idle without Consul": {fault: silence, noConsul: true, within: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				time.Sleep(3 * time.Second)
				if tt.noConsul {
					c.Hold(t, "consul", "g1")
				}
				if tt.busy {
					load.Start(t, c, load.Steady, "g1")
				}
				began := time.Now()
				tt.fault(t, c)
				time.Sleep(time.Until(began.Add(tt.within)))
				if ring, err := c.Client.Ring(t, c.Address(t, "g1")); err != nil || slices.Contains(ring.Passing, "n3") {
					t.Fatalf("%v after the fault at %v, the gateway uses %v: %v", tt.within, began, ring.Passing, err)
				}
			})
		})
	}
}
