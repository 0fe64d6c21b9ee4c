package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/program/settings"
	"ringkv/hashring/membership"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The copy, x1, reaches its agent late. It is the original's agent, so both have one name in Consul.
func TestANodeThatRunsTwiceServesOnce(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		addr, original := c.Address(t, "x1"), c.Address(t, "n1")
		if err := os.CopyFS(c.NodeData("x1"), os.DirFS(c.NodeData("n1"))); err != nil {
			t.Fatal(err)
		}
		c.Cut(t, "x1", "consul")
		c.Start(t, "x1")
		load.Eventually(t, inprocess.Patience, "the copy runs", func() error {
			return c.Client.Do(t.Context(), "GET", addr, "/status", nil).Err
		})
		c.Heal(t, "x1", "consul")
		registrations := membership.NewNodesQuery(c.ConsulClient(t, inprocess.ConsulAddress), clitest.NodeService)
		load.Eventually(t, inprocess.Patience, "Consul names both addresses", func() error {
			listed, _, err := registrations(t.Context(), membership.Question{})
			for _, e := range listed.Entries {
				if e.Addr == addr {
					t.Fatal("the copy has registered its own address")
				} else if e.Addr == original && e.Double == addr {
					return nil
				}
			}
			return errors.Join(err, fmt.Errorf("Consul lists %+v", listed.Entries))
		})
		awaitStatusText(c, t, "n1 runs twice, at "+original+" and at "+addr)
		if conn, err := c.DialContext(t.Context(), "tcp", addr); err == nil {
			t.Errorf("the copy accepts connections (%v)", conn.Close())
		}
		c.Start(t, "g2")
		c.WaitWhole(t)
		if r := c.Client.Do(t.Context(), "GET", c.Address(t, "g2"), "/ring", nil); !strings.Contains(r.Text, original) {
			t.Errorf("a new gateway doesn't use the original at %s: %v", original, r)
		}
		if err := c.Interrupt(t, "x1"); programStatus(err) != 1 || !strings.Contains(err.Error(), "serves as node n1 at "+original) {
			t.Errorf("the copy ends with %v, want status 1 and the original's address", err)
		}

		c.Stop(t, "n1") // as if both machines rebooted, and the copy were faster
		c.Start(t, "x1")
		if err := c.AwaitExit(t, "x1"); programStatus(err) != 2 || !strings.Contains(err.Error(), "is a copy") {
			t.Errorf("while the original is down, the copy ends with %v, want a refusal with status 2", err)
		}
	})
}

// programStatus returns the exit status of a program that ends with err.
func programStatus(err error) int {
	return settings.Main("kvnode", "test", nil, io.Discard, io.Discard,
		func([]string, io.Writer) (func(context.Context) error, error) {
			return func(context.Context) error { return err }, nil
		})
}

// The agent of n1 hangs, and the new node's firewall admits only Consul's check at first.
func TestANodeJoinsOnceItIsReachedAlsoWithoutAnAgent(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	// If the agent still answers the queries that it has, n1 hears of n4 from Consul. Otherwise other nodes tell it.
	for name, lastAnswers := range map[string]bool{"silent": false, "with last answers": true} {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
				joinWithoutAnAgent(c, t, lastAnswers)
			})
		})
	}
}

func joinWithoutAnAgent(c clitest.Cluster, t *testing.T, lastAnswers bool) {
	const keys = 30
	each := func(method, through string) {
		t.Helper()
		for i := range keys {
			if r := c.Client.Do(t.Context(), method, c.Address(t, through), fmt.Sprint("/kv/k", i), nil); r.Status != 200 {
				t.Fatalf("%s k%d through %s = %v", method, i, through, r)
			}
		}
	}
	each("PUT", "g1")
	joined := c.Generation(t) + 1
	c.Hold(t, "n1", "consul")
	if !lastAnswers {
		c.Hold(t, "consul", "n1")
	}
	others := append(c.Nodes(), "g1")
	for _, name := range others {
		c.Cut(t, name, "n4")
	}
	c.Start(t, "n4")
	var status struct {
		Waiting string
		Move    struct {
			Generation int
			Unsettled  int `json:"slots_unsettled"`
		}
	}
	for _, id := range []string{"n2", "n3"} {
		load.Eventually(t, inprocess.Patience, id+" says why n4 waits", func() error {
			err := c.Client.Ask(t, c.Address(t, id), "/status", &status)
			if err == nil && !strings.HasPrefix(status.Waiting, "node n4 is left out: "+id+" can't reach it") {
				err = fmt.Errorf("%+v", status)
			}
			return err
		})
	}
	awaitStatusText(c, t, "n4 is left out: ")
	for _, name := range others {
		c.Heal(t, name, "n4")
	}
	for _, id := range c.Nodes() { // a turn of n1 as controller passes unused
		load.Eventually(t, inprocess.Patience, id+" has caught up", func() error {
			err := c.Client.Ask(t, c.Address(t, id), "/status", &status)
			if err == nil && (status.Move.Generation != joined || status.Move.Unsettled > 0) {
				err = fmt.Errorf("%+v", status)
			}
			return err
		})
	}
	// n1 admits the new key only when its next call to Consul has timed out.
	load.Eventually(t, inprocess.Patience, "n1 admits n4", func() error {
		if !strings.Contains(c.Log(t, "n4"), `"connected to node" node=n1`) {
			return errors.New("n4 has logged no connection")
		}
		return nil
	})
	c.Kill(t, "n2")
	for _, through := range []string{"g1", "n1", "n4"} {
		each("GET", through)
	}
}
