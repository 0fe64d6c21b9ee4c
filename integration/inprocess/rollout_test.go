package inprocess_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// /in-sync follows a cluster through its first start, a restart of all nodes, a node with an empty volume, and a node
// that is given the service name of another cluster. Each restart is at a new address, as that of a pod.
func TestRolloutsWaitForData(t *testing.T) {
	tier.CI(t)
	options := inprocess.Options{Gateways: inprocess.None, NodeArgs: []string{"-rebalance-after", "1h"}}
	inprocess.Test(t, options, func(t *testing.T, c *inprocess.Cluster) {
		addrs := map[string]netip.AddrPort{}
		get := func(id, path string) load.Reply {
			return c.Client.Do(t.Context(), "GET", addrs[id].String(), path, nil)
		}
		await200 := func(id, path string) {
			t.Helper()
			load.Eventually(t, 2*time.Minute, "200 for "+path+" of "+id, func() error {
				if r := get(id, path); r.Status != 200 {
					return errors.New(r.String())
				}
				return nil
			})
		}
		startElsewhere := func(id string, flags ...string) {
			t.Helper()
			addrs[id] = netip.AddrPortFrom(addrs[id].Addr(), addrs[id].Port()+1)
			c.Start(t, id, append(flags, "-addr", addrs[id].String())...)
		}
		for _, id := range c.Nodes() {
			addrs[id] = netip.MustParseAddrPort(c.Address(t, id))
			await200(id, "/in-sync")
		}
		if r := c.Client.Put(t.Context(), c.Address(t, "n1"), "k", "v"); r.Status != 200 {
			t.Fatalf("PUT = %v", r)
		}

		for _, id := range c.Nodes() {
			c.Stop(t, id)
		}
		for _, id := range c.Nodes() {
			startElsewhere(id)
		}
		for _, id := range c.Nodes() {
			await200(id, "/in-sync")
		}

		c.Stop(t, "n3")
		c.Wipe(t, "n3")
		startElsewhere("n3")
		await200("n3", "/in-sync")
		if r := get("n3", "/local/k"); r.Status != 200 {
			t.Errorf("key on a node that was empty, and says it is in sync: %v", r)
		}

		c.Stop(t, "n3")
		startElsewhere("n3", "-service", "other-node")
		await200("n3", "/health-check")
		if r := get("n3", "/in-sync"); r.Status != 503 || !strings.Contains(r.Text, "-service") {
			t.Errorf("/in-sync under another service name = %v, want 503 and the cause", r)
		}
	})
}
