//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/process"
	"ringkv/hashring/membership"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// startApart starts a node that isn't one of the cluster's programs. It ends with the test.
func (c *Cluster) startApart(t *testing.T, group uint32, args ...string) *process.Process {
	t.Helper()
	p, err := process.Start(process.Command{Name: "another node", Path: program("kvnode"), Args: args, Group: group,
		Log: filepath.Join(t.TempDir(), "log"), Env: []string{"CONSUL_HTTP_ADDR=" + c.Consul.Addr}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", p.Name, p.Tail(6<<10))
		}
	})
	return p
}

// awaitRegistration waits until Consul lists a node in a way that ok accepts.
func (c *Cluster) awaitRegistration(t *testing.T, what string, ok func(membership.Entry) bool) {
	t.Helper()
	load.Eventually(t, patience, what, func() error {
		listed, _, err := membership.NewNodesQuery(c.Consul.Client, "ringkv-node")(t.Context(), membership.Question{})
		for _, e := range listed.Entries {
			if ok(e) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("Consul lists %+v", listed.Entries))
	})
}

func freeAddress(t *testing.T) string {
	t.Helper()
	ports, err := process.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	return process.Loopback(ports[0])
}

// The copy reaches its agent late. It is the original's agent, so both have one name in Consul.
func TestANodeThatRunsTwiceServesOnce(t *testing.T) {
	tier.Long(t)
	needLinks(t)
	c := NewCluster(t, Options{})
	copied, addr, original := filepath.Join(t.TempDir(), "copied"), freeAddress(t), c.Address(t, "n1")
	if err := os.CopyFS(copied, os.DirFS(c.NodeData("n1"))); err != nil {
		t.Fatal(err)
	}
	const group = 71000
	noAgent := cutOff(t, fmt.Sprintf("-m owner --gid-owner %d --dport %s -j %s", group, port(t, c.Consul.Addr), refuse))
	clone := c.startApart(t, group, "-addr", addr, "-data", copied)
	load.Eventually(t, patience, "the copy runs", func() error {
		return c.client.Do(t.Context(), "GET", addr, "/status", nil).Err
	})
	noAgent.heal(t)
	c.awaitRegistration(t, "Consul names both addresses", func(e membership.Entry) bool {
		if e.Addr == addr {
			t.Fatal("the copy has registered its own address")
		}
		return e.Addr == original && e.Double == addr
	})
	c.awaitStatusText(t, "g1", "n1 runs twice, at "+original+" and at "+addr)
	if conn, err := net.Dial("tcp", addr); err == nil {
		t.Errorf("the copy accepts connections (%v)", conn.Close())
	}
	c.Start(t, "g2")
	c.WaitWhole(t)
	if r := c.client.Do(t.Context(), "GET", c.Address(t, "g2"), "/ring", nil); !strings.Contains(r.Text, original) {
		t.Errorf("a new gateway doesn't use the original at %s: %v", original, r)
	}
	if err := clone.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if status := awaitExit(t, clone); status != 1 || !strings.Contains(clone.Tail(1<<10), "serves as node n1 at "+original) {
		t.Errorf("the copy ends with status %d, want 1 and the original's address", status)
	}

	c.Stop(t, "n1") // as if both machines rebooted, and the copy were faster
	clone = c.startApart(t, group, "-addr", addr, "-data", copied)
	if status := awaitExit(t, clone); status != 2 || !strings.Contains(clone.Tail(1<<10), "is a copy") {
		t.Errorf("while the original is down, the copy ends with status %d, want a refusal with 2", status)
	}
}

// The agent of n1 hangs, and the new node's firewall admits only Consul's check at first.
func TestANodeJoinsOnceItIsReachedAlsoWithoutAnAgent(t *testing.T) {
	tier.Long(t)
	needLinks(t)
	mutualTLS := []string{"RINGKV_TRUST=loopback"}
	c := NewCluster(t, Options{Grouped: true, NodeEnv: mutualTLS, GatewayEnv: mutualTLS})
	const keys = 30
	each := func(method, through string) {
		t.Helper()
		for i := range keys {
			load.Eventually(t, patience, method+" through "+through, func() error {
				r := c.client.Do(t.Context(), method, c.Address(t, through), fmt.Sprint("/kv/k", i), nil)
				if r.Err != nil || r.Status != 200 {
					return fmt.Errorf("%v", r)
				}
				return nil
			})
		}
	}
	each("PUT", "g1")
	joined := c.generation(t) + 1
	defer cutOff(t, c.toConsul(t, "n1")).heal(t)
	c.mu.Lock()
	c.programs["n4"] = c.commandLocked(t, "n4")
	c.mu.Unlock()
	firewall := cutOff(t, fmt.Sprintf("-m owner ! --gid-owner 0 --dport %s -j %s", port(t, c.Address(t, "n4")), refuse))
	c.Start(t, "n4")
	var status struct {
		Waiting string
		Move    struct {
			Generation int
			Unsettled  int `json:"slots_unsettled"`
		}
	}
	for _, id := range []string{"n2", "n3"} {
		load.Eventually(t, patience, id+" says why n4 waits", func() error {
			err := c.client.Ask(t, c.Address(t, id), "/status", &status)
			if err == nil && !strings.HasPrefix(status.Waiting, "node n4 is left out: "+id+" can't reach it") {
				err = fmt.Errorf("%+v", status)
			}
			return err
		})
	}
	c.awaitStatusText(t, "g1", "n4 is left out: ")
	firewall.heal(t)
	for _, id := range c.Nodes() { // a turn of n1 as controller passes unused
		load.Eventually(t, patience+time.Minute, id+" has caught up", func() error {
			err := c.client.Ask(t, c.Address(t, id), "/status", &status)
			if err == nil && (status.Move.Generation != joined || status.Move.Unsettled > 0) {
				err = fmt.Errorf("%+v", status)
			}
			return err
		})
	}
	c.Kill(t, "n2")
	for _, through := range []string{"g1", "n1", "n4"} {
		each("GET", through)
	}
}
