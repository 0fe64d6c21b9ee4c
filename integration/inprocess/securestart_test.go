package inprocess_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// awaitSyncPage waits until a node's /in-sync has a status and a text.
func awaitSyncPage(t *testing.T, c *inprocess.Cluster, id string, status int, text string) {
	t.Helper()
	load.Eventually(t, time.Minute, fmt.Sprintf("/in-sync of %s has %d %q", id, status, text), func() error {
		r := c.Client.Do(t.Context(), "GET", c.Address(t, id), "/in-sync", nil)
		if r.Status == 200 && status != 200 {
			t.Fatalf("%s is in sync", id)
		}
		if r.Status != status || !strings.Contains(r.Text, text) {
			return fmt.Errorf("it is %v", r)
		}
		return nil
	})
}

// With the default flags, no write is acknowledged by a cluster that was founded with one copy.
func TestOneEmptyNodeFoundsNoCluster(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None}, func(t *testing.T, c *inprocess.Cluster) {
		c.Start(t, "n1")
		c.Start(t, "g1")
		time.Sleep(30 * time.Second)
		if r := c.Client.Put(t.Context(), c.Address(t, "g1"), "a", "1"); r.Status != 503 {
			t.Errorf("PUT with one node = %v, want 503", r)
		}
		expectPage(t, c, "g1", "/health-check", 503, "waits for 2 nodes", "-replicas 1")
		c.Start(t, "n2")
		c.WaitWhole(t)
		if r := c.Client.Put(t.Context(), c.Address(t, "g1"), "a", "1"); r.Status != 200 {
			t.Errorf("PUT with two nodes = %v", r)
		}
	})
}

// A rolling restart stops at the first node whose -trust leaves out the other nodes, or the gateways.
func TestANodeThatLocksOutItsPeersIsNotInSync(t *testing.T) {
	tier.CI(t)
	const client, nodes, gateways = "127.0.0.2,", "127.0.1.0/24", "127.0.2.0/24"
	inprocess.Test(t, inprocess.Options{Static: true}, func(t *testing.T, c *inprocess.Cluster) {
		for _, trust := range []string{client + nodes, client + gateways} {
			c.Restart(t, "n1", "-trust", trust)
			awaitSyncPage(t, c, "n1", 503, "-trust auto,NETWORK in place of "+trust)
			time.Sleep(20 * time.Second)
			awaitSyncPage(t, c, "n1", 503, "-trust auto,NETWORK")
			if log := c.Log(t, "n1"); strings.Count(log, "in place of "+trust) != 1 {
				t.Errorf("the log doesn't name the remedy once:\n%s", log)
			}
		}
		c.Restart(t, "n1", "-trust", client+nodes+","+gateways)
		awaitSyncPage(t, c, "n1", 200, "")
	})
}
