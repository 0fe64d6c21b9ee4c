package inprocess

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
)

// This file makes a Cluster a load.Target, and waits for its states.

var _ interface{ InFakeTime() } = (*Cluster)(nil)

// InFakeTime tells package load to make no allowance for a busy machine.
func (*Cluster) InFakeTime() {}

// Replicas implements load.Target.
func (c *Cluster) Replicas() int { return c.options.Replicas }

// Gateways implements load.Target.
func (c *Cluster) Gateways() []string { return c.named("g") }

// Nodes implements load.Target.
func (c *Cluster) Nodes() []string { return c.named("n") }

func (c *Cluster) named(prefix string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.programs)), func(name string) bool {
		return !strings.HasPrefix(name, prefix)
	})
}

func (c *Cluster) staticNodes(t testing.TB) (addrs []string) {
	t.Helper()
	for i := range c.options.Nodes {
		addrs = append(addrs, c.Address(t, fmt.Sprint("n", i+1)))
	}
	slices.Sort(addrs)
	return addrs
}

// WaitWhole waits until all gateways use all nodes, and each node holds all that it should.
func (c *Cluster) WaitWhole(t testing.TB) {
	t.Helper()
	if c.options.Static {
		load.WaitWhole(t, c.Client, staticCluster{c, c.staticNodes(t)})
	} else {
		load.WaitWhole(t, c.Client, c)
	}
}

// A staticCluster names its nodes by their addresses.
type staticCluster struct {
	*Cluster
	nodes []string
}

func (c staticCluster) Nodes() []string { return c.nodes }

// WaitRing waits until each gateway uses these nodes and no others.
func (c *Cluster) WaitRing(t testing.TB, ids ...string) {
	t.Helper()
	load.WaitRing(t, c.Client, c, ids...)
}

// WaitReady waits until a gateway or node that has just started says that it is ready.
func (c *Cluster) WaitReady(t testing.TB, name string) {
	t.Helper()
	load.Eventually(t, Patience, name+" is ready", func() error {
		if r := c.Client.Do(t.Context(), "GET", c.Address(t, name), "/readyz", nil); r.Status != 200 {
			return fmt.Errorf("/readyz: %v", r)
		}
		return nil
	})
}

// Generation returns the generation of the placement that g1 uses.
func (c *Cluster) Generation(t testing.TB) int {
	t.Helper()
	ring, err := c.Client.Ring(t, c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	return ring.Generation
}
