//go:build integration && linux

package processes

import (
	"fmt"
	"testing"

	"ringkv/integration/harness/load"
)

// runCounters has clients of all gateways increment one key. Each write is told whether it took effect,
// and what it is told is true.
func runCounters(t *testing.T, c *Cluster) {
	for _, clients := range []int{2, 8, 32} {
		for _, by := range []string{"cas", "If-Match", "both beside PUTs"} {
			t.Run(fmt.Sprintf("%d clients by %s", clients, by), func(t *testing.T) { load.Count(t, c, clients, by) })
		}
	}
	t.Run("while a node joins", func(t *testing.T) {
		load.CountDuringJoin(t, c, "n4", func() { c.Start(t, "n4") }, false)
	})
}
