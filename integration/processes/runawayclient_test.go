//go:build integration && linux

package processes

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// Each runaway meets a new gateway, which aims for the memory that it would in a container of 400 MB.
func TestARealGatewayWithstandsRunaways(t *testing.T) {
	tier.Long(t)
	const container = 400_000_000
	c := NewCluster(t, Options{GatewayEnv: []string{load.RunawayCache, fmt.Sprint("RINGKV_MEMORY=", container)}})
	for _, r := range load.Runaways(load.Scale{Busy: 500, Leaked: 17_000, Keys: 10_000}) {
		t.Run(r.Name, func(t *testing.T) {
			pid, peakMiB := c.process(t, "g1").PID(), make(chan float64, 1)
			go func() { peakMiB <- peakMemory(pid) }()
			load.Withstand(t, c, r, 20, 0, func() {
				out, err := exec.CommandContext(t.Context(), program("ringkv"), "top", "-gateway", c.Address(t, "g1")).Output()
				if err != nil || !strings.Contains(string(out), load.RunawayAgent) {
					t.Errorf("ringkv top doesn't name %s (%v):\n%s", load.RunawayAgent, err, out)
				}
			})
			c.Stop(t, "g1")
			peak := int(<-peakMiB * (1 << 20))
			ended := c.process(t, "g1").State()
			t.Logf("the gateway's peak memory: %d MB. Its CPU: %v", peak/1_000_000, ended.UserTime()+ended.SystemTime())
			if peak == 0 || peak > container {
				t.Errorf("the gateway has taken %d MB, want %d at most", peak/1_000_000, container/1_000_000)
			}
			c.Start(t, "g1")
			c.WaitWhole(t) // which also shows that no node has died
		})
	}
}
