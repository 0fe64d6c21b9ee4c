//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Each runaway meets a new gateway, which is told that it has 400 MB.
func TestARealGatewayWithstandsRunaways(t *testing.T) {
	tier.Verify(t)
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

// Each client waits for its own key, and asks again as soon as it has an answer or an error.
func TestWatchersInAGatewayWithLittleMemory(t *testing.T) {
	tier.Verify(t)
	for _, row := range []struct {
		mebibytes int64
		watchers  int
		wait      time.Duration
		fit       bool
	}{{256, 3500, 8 * time.Second, true}, {256, 3800, 5 * time.Minute, false}, {128, 1800, 8 * time.Second, true}} {
		t.Run(fmt.Sprintf("%d in %d MiB", row.watchers, row.mebibytes), func(t *testing.T) {
			group := limitedGroup(t, row.mebibytes<<20)
			c := NewCluster(t, Options{ControlGroups: map[string]string{"g1": group}})
			g1, began := c.Address(t, "g1"), time.Now()
			others := load.StartBystanders(t, c, g1)
			fleet := load.Watchers(row.watchers, row.wait).Start(t, c.client, g1, 0)
			fleet.AwaitFull(t)
			others.AwaitChanges(50)
			others.Stop()
			var s diagnosis.Status
			if err := c.client.Ask(t, g1, "/cluster", &s); err != nil {
				t.Fatal(err)
			}
			var limit diagnosis.Limit
			for _, l := range s.Limits {
				if l.Name == "waiting_clients" {
					limit = l
				}
			}
			if (limit.Count == 0) != row.fit {
				t.Errorf("all watchers should fit: %v. The status has %+v", row.fit, s.Limits)
			}
			peak, _ := os.ReadFile(filepath.Join(group, "memory.max_usage_in_bytes")) // only for the log
			t.Logf("in %v, %d queries were turned away beyond %d. Peak memory in bytes: %s",
				time.Since(began).Round(time.Second), limit.Count, limit.Value, peak)
		})
	}
}
