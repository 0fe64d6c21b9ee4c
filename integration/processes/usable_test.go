//go:build integration && linux

package processes

import (
	"testing"

	"ringkv/integration/harness/tier"
)

// A node asks the others whether they can use it before it is ready. Those of the last release answer, too.
func TestEachNodeOfARollingUpgradeBecomesReady(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2, Programs: buildReleased(t)})
	for _, id := range c.Nodes() {
		c.replace(t, id, program(""))
		c.awaitOK(t, "GET", id, "/in-sync", "")
	}
}
