package inprocess_test

import (
	"testing"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Once a rebalance is over, each conditional write has a known outcome again.
func TestCountersAfterAJoin(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Gateways: 3}, func(t *testing.T, c *inprocess.Cluster) {
		load.CountDuringJoin(t, c, "n4", func() { c.Start(t, "n4") }, true)
	})
}
