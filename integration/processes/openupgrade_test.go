//go:build integration && linux

package processes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// An openCluster is a cluster of the last release without -trust. Its programs and clients aren't local to each other.
type openCluster struct {
	name  string
	trust string // the changelog's step
	named string // how a node names that step
	start func(t *testing.T, programs string) *Cluster
}

var openClusters = []openCluster{
	{"without ACLs", "auto,192.0.2.0/24", "-trust auto,NETWORK", func(t *testing.T, programs string) *Cluster {
		return NewCluster(t, Options{Gateways: 2, Programs: programs, Away: true})
	}},
	{"with ACLs", "any", "-trust any", func(t *testing.T, programs string) *Cluster {
		return newGuarded(t, "", Options{Gateways: 2, Programs: programs})
	}},
	{"without Consul", "auto,192.0.2.0/24", "-trust auto,NETWORK", func(t *testing.T, programs string) *Cluster {
		return NewCluster(t, Options{Gateways: 2, Programs: programs, Away: true, Static: true})
	}},
}

// remoteClients is a load.Target whose clients aren't local.
type remoteClients struct{ *Cluster }

func (c remoteClients) Address(t testing.TB, name string) string { return c.Away(t, name) }

// No request fails in a rolling upgrade with the changelog's step, whether nodes or gateways go first.
func TestAnOpenClusterIsUpgradedWithTheStep(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	old := buildReleased(t)
	for _, open := range openClusters {
		t.Run(open.name, func(t *testing.T) {
			c := open.start(t, old)
			for _, name := range []string{"n1", "g1", "n2", "n3", "g2"} {
				t.Run(name, func(t *testing.T) {
					others := slices.DeleteFunc(c.Gateways(), func(g string) bool { return g == name })
					l := load.Start(t, remoteClients{c}, load.Steady, others...)
					l.Fault("upgrade %s", name)
					c.upgradeWithTrust(t, name, open.trust)
					l.Continue(t, load.Rate)
					l.Judge(t, load.Promise{OnlyRaces: true})
				})
			}
		})
	}
}

// upgradeWithTrust restarts a program as today's with a -trust, and waits until the next one may stop.
func (c *Cluster) upgradeWithTrust(t *testing.T, name, trust string) {
	t.Helper()
	c.mu.Lock()
	command := c.programs[name]
	command.Env = append(slices.Clone(command.Env), "RINGKV_TRUST="+trust)
	c.programs[name] = command
	c.mu.Unlock()
	c.replace(t, name, program(""))
	c.WaitWhole(t)
	for _, id := range c.Nodes() {
		load.Eventually(t, patience, id+" is in sync", func() error {
			if r := c.ask(t, c.Address(t, id), "", "GET /in-sync"); r.Status != 200 {
				return fmt.Errorf("/in-sync = %v", r)
			}
			return nil
		})
	}
}

// Without the step, the upgrade stops at its first node, which names the step. The other nodes serve meanwhile.
func TestAnOpenClusterIsUpgradedWithoutTheStep(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	old := buildReleased(t)
	for _, open := range openClusters {
		t.Run(open.name, func(t *testing.T) {
			c := open.start(t, old)
			l := load.Start(t, remoteClients{c}, load.Steady, c.Gateways()...)
			l.Fault("upgrade n1 without the step")
			c.replace(t, "n1", program(""))
			namesStep := func() error {
				r := c.ask(t, c.Address(t, "n1"), "", "GET /in-sync")
				if r.Status == 200 {
					t.Fatal("n1 is in sync, so the upgrade would go on")
				}
				if !strings.Contains(r.Text, open.named) || !strings.Contains(c.process(t, "n1").Tail(1<<20), open.named) {
					return fmt.Errorf("/in-sync = %v, or its log is silent", r)
				}
				return nil
			}
			load.Eventually(t, patience, "n1 names "+open.named, namesStep)
			for range 8 { // the load's pace makes that longer than a node waits for its peers to connect
				l.Continue(t, load.Rate)
				if err := namesStep(); err != nil {
					t.Error(err)
				}
			}
			for _, gateway := range c.Gateways() {
				c.expect(t, c.Away(t, gateway), question{"", "GET /readyz", 200})
			}
			l.Fault("take the step")
			c.upgradeWithTrust(t, "n1", open.trust)
			l.Continue(t, load.Rate)
			l.Judge(t, load.Promise{OnlyRaces: true})
		})
	}
}
