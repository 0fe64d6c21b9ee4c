//go:build integration

package containers

import (
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The zero load.Promise is the one of README.md. Nothing is lost, one request in a thousand may
// fail, and no client waits for longer than a second.

func TestReadsAndWritesSurviveALostNode(t *testing.T) {
	t.Parallel()
	c := NewCluster(t)
	l := load.Start(t, c, load.Steady, "g1")
	for _, way := range []struct {
		name       string
		lose, mend func(node string)
	}{
		{"kill n1", c.Kill, c.Restart},
		{"pause n1", c.Pause, c.Resume},
		{"cut n1 off", c.CutOff, c.Reconnect},
	} {
		l.Fault("%s", way.name)
		way.lose("n1")
		c.WaitRing("n2", "n3")
		l.Continue(t, load.Rate)
		way.mend("n1")
		c.WaitWhole()
	}
	l.Judge(t, load.Promise{})
}

// This test isn't parallel. It fails if any write times out, and on two CPUs that can happen to a rebalance beside other
// clusters.
func TestNothingIsLostWhileANodeJoins(t *testing.T) {
	c := NewCluster(t)
	l := load.Start(t, c, load.Changing, "g1")
	l.Fault("start n4")
	c.StartNode("n4")
	c.WaitWhole()
	l.Continue(t, load.Rate)
	// All programs share this machine. Moving data takes much of it. All clients race for one key, so
	// some of their writes may end as unknown while it moves.
	l.Judge(t, load.Promise{Linear: true, Gap: 5 * time.Second, OnlyRaces: true, Errors: 0.01})
}

func TestRequestsGoOnWithoutConsul(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t)
	l := load.Start(t, c, load.Steady, "g1")
	l.Fault("pause Consul")
	c.Pause("consul")
	l.Continue(t, 3*load.Rate)
	c.Resume("consul")
	l.Fault("restart Consul")
	c.Restart("consul")
	l.Continue(t, load.Rate)
	l.Fault("kill Consul")
	c.Kill("consul")
	l.Continue(t, 3*load.Rate)
	c.Restart("consul")
	c.WaitWhole()
	l.Judge(t, load.Promise{})
}

// Another team's check says that a disk is full. Consul then recommends none of the nodes on
// that machine, here all of them.
func TestRequestsGoOnWhateverConsulSays(t *testing.T) {
	t.Parallel()
	c := NewCluster(t)
	l := load.Start(t, c, load.Steady, "g1")
	config := consul.DefaultConfig()
	var err error
	config.Address, err = c.containers["consul"].PortEndpoint(t.Context(), "8500/tcp", "")
	c.must("find the port of Consul", err)
	client, err := consul.NewClient(config)
	c.must("set up a client of Consul", err)
	l.Fault("a failed check of the machine")
	c.must("register a check", client.Agent().CheckRegister(&consul.AgentCheckRegistration{
		Name: "disk full", ID: "disk",
		TTL: "1h", Status: consul.HealthCritical,
	}))
	c.WaitRing()
	l.Continue(t, 3*load.Rate)
	c.must("remove the check", client.Agent().CheckDeregister("disk"))
	c.WaitWhole()
	l.Judge(t, load.Promise{})
}

func TestAnAnsweredWriteSurvivesTheEndOfAllNodes(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t)
	c.Put("k", "written")
	for _, node := range c.Nodes() {
		c.Kill(node)
	}
	for _, node := range c.Nodes() {
		c.Restart(node)
	}
	c.WaitWhole()
	if got := c.Get("k"); got != "written" {
		t.Errorf("GET k = %q, want what was written", got)
	}
}
