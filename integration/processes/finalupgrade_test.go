//go:build integration && linux

package processes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
)

// The steps of TestUpgrade around the moment at which an upgrade becomes final.

// gateDelay is a little longer than nodes wait for a program of the last release to come back.
const gateDelay = 70 * time.Second

// registerOldGateway lists a gateway of the last release that may come back, which keeps the upgrade from becoming final.
func (c *Cluster) registerOldGateway(t testing.TB) {
	t.Helper()
	_, err := c.Consul.Client.Catalog().Register(&api.CatalogRegistration{Node: "old-host", Address: "127.0.0.1",
		Service: &api.AgentService{ID: "old", Service: "ringkv-gateway", Meta: map[string]string{"wire": "12"}},
		Check:   &api.AgentCheck{ServiceID: "old", CheckID: "old:ttl", Status: api.HealthCritical}}, nil)
	if err != nil {
		t.Fatal(err)
	}
}

// checkFinal returns an error unless the metrics of all these programs say the same as want.
func (c *Cluster) checkFinal(t *testing.T, want bool, names ...string) error {
	line := map[bool]string{false: "\nringkv_upgrade_final 0\n", true: "\nringkv_upgrade_final 1\n"}[want]
	for _, name := range names {
		if r := c.client.Do(t.Context(), "GET", c.Address(t, name), "/metrics", nil); !strings.Contains(r.Text, line) {
			return fmt.Errorf("the metrics of %s don't have %q", name, line)
		}
	}
	return nil
}

// idleBesideAnOldGateway checks that a gateway without clients keeps the way back open.
func (c *Cluster) idleBesideAnOldGateway(t *testing.T, _ string) {
	time.Sleep(gateDelay)
	if err := c.checkFinal(t, false, append(c.Nodes(), "g1")...); err != nil {
		t.Fatal(err)
	}
}

// finishUpgrade replaces the remaining programs, and keeps the cluster busy until the upgrade is final.
func (c *Cluster) finishUpgrade(t *testing.T, programs string) {
	t.Run("nodes", func(t *testing.T) { c.replaceNodes(t, programs) }) // each load needs a test name of its own
	c.replaceGateways(t, programs)
	l := c.startUpgradeLoad(t, load.Steady, c.Gateways()...)
	l.Fault("the upgrade becomes final")
	load.Eventually(t, patience, "the upgrade is final", func() error {
		return c.checkFinal(t, true, append(c.Nodes(), c.Gateways()...)...)
	})
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{OnlyRaces: true})
}

// rejectOldPrograms starts a gateway and a node of the last release after the upgrade has become final.
func (c *Cluster) rejectOldPrograms(t *testing.T, old string) {
	c.replace(t, "g2", old)
	load.Eventually(t, patience, "the old gateway names the reason", func() error {
		r := c.client.Do(t.Context(), "GET", c.Address(t, "g2"), "/readyz", nil)
		if r.Status == 200 || !strings.Contains(r.Text, "upgrade to 0.14 is final") {
			return fmt.Errorf("/readyz gives %v", r)
		}
		return nil
	})
	c.replace(t, "g2", program(""))
	c.replace(t, "n1", old)
	status, log := c.AwaitExit(t, "n1"), c.process(t, "n1").Tail(1<<20)
	if status == 0 || !strings.Contains(log, "another version of ringkv wrote the data") {
		t.Errorf("the old node ends with status %d: %s", status, log)
	}
	c.usePrograms("n1", program(""))
	c.Start(t, "n1")
	c.WaitWhole(t)
}

// restartAlone checks that a node remembers that the upgrade is final, with no other node to tell it.
func (c *Cluster) restartAlone(t *testing.T, _ string) {
	for _, id := range c.Nodes() {
		c.Kill(t, id)
	}
	c.Start(t, "n1")
	load.Eventually(t, gateDelay/2, "the upgrade is still final", func() error { return c.checkFinal(t, true, "n1") })
	for _, id := range c.Nodes() {
		if id != "n1" {
			c.Start(t, id)
		}
	}
	c.WaitWhole(t)
}
