//go:build integration && linux

package processes

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Links are cut one by one, and one way too.
func TestCutLinks(t *testing.T) {
	tier.CI(t)
	needLinks(t)
	c := NewCluster(t, Options{Gateways: 2, Grouped: true})
	for _, q := range []struct {
		name    string
		promise load.Promise
		clients string // nodes that clients use as well, which then need the other nodes
		rules   []string
	}{
		{"a gateway from a node", load.Promise{}, "", []string{c.link(t, "g1", "n2", drop)}},
		{"a gateway refused by a node", load.Promise{}, "", []string{c.link(t, "g1", "n2", refuse)}},
		{"the answers of a node", load.Promise{}, "", []string{c.answers(t, "n2")}},
		{"a node from Consul", load.Promise{}, "", []string{c.toConsul(t, "n2")}},
		{"a gateway from Consul", load.Promise{}, "", []string{c.toConsul(t, "g1")}},
		{"Consul from a node", load.Promise{}, "", []string{
			fmt.Sprintf("-m owner --gid-owner 0 --dport %s -j DROP", port(t, c.Address(t, "n2"))),
		}},
		{"two nodes from each other", oneInTrouble, "n1 n2", []string{
			c.link(t, "n1", "n2", drop), c.link(t, "n2", "n1", drop),
		}},
		{"a node from all, one way", whateverFails, "n2", []string{
			c.link(t, "n2", "n1", drop), c.link(t, "n2", "n3", drop), c.toConsul(t,
				"n2"), c.answers(t, "n2"),
		}},
		{"each gateway from another node", oneInTrouble, "", []string{
			c.link(t, "g1", "n1", drop), c.link(t, "g2", "n2", drop),
		}},
		{"a gateway from two nodes", whateverFails, "", []string{
			c.link(t, "g1", "n1", drop), c.link(t, "g1", "n2", drop),
		}},
		{"one packet in ten", whateverFails, "", []string{lose(0.1)}},
	} {
		t.Run(q.name, func(t *testing.T) {
			l := load.Start(t, c, load.Steady, append(c.Gateways(),
				strings.Fields(q.clients)...)...)
			l.Fault("cut %s", q.name)
			var cuts []cut
			for _, rule := range q.rules {
				cuts = append(cuts, cutOff(t, rule))
			}
			heal := sync.OnceFunc(func() {
				for _, cut := range cuts {
					cut.heal(t)
				}
			})
			defer heal() // the next cases share the network, even if this one fails
			l.Continue(t, load.Rate)
			for _, cut := range cuts {
				// A question to Consul waits in silence, so that one rule may stop nothing.
				if !strings.Contains(cut.rule, port(t, c.Consul.Addr)) {
					cut.waitStopped(t)
				}
			}
			heal()
			c.WaitWhole(t)
			l.Continue(t, load.Rate/4)
			l.Judge(t, q.promise)
		})
	}
}

// What happens to a packet: it is lost, as with a pulled cable, or answered that nobody is there.
const (
	drop   = "DROP"
	refuse = "REJECT --reject-with tcp-reset"
)

// link is the rule for what one program sends to another, but for answers. The cluster is Grouped.
func (c *Cluster) link(t testing.TB, from, to, how string) string {
	t.Helper()
	return c.linkTo(t, from, c.Address(t, to), how)
}

func (c *Cluster) toConsul(t testing.TB, from string) string {
	t.Helper()
	return c.linkTo(t, from, c.Consul.Addr, drop)
}

func (c *Cluster) linkTo(t testing.TB, from, addr, how string) string {
	t.Helper()
	return fmt.Sprintf("-m owner --gid-owner %d --dport %s -j %s",
		c.process(t, from).Group, port(t, addr), how)
}

// answers is the rule for all that a program answers.
func (c *Cluster) answers(t testing.TB, from string) string {
	t.Helper()
	return fmt.Sprintf("--sport %s -j DROP", port(t, c.Address(t, from)))
}

// lose is the rule that loses a share of all packets.
func lose(share float64) string {
	return fmt.Sprintf("-m statistic --mode random --probability %.3f -j DROP", share)
}

func port(t testing.TB, addr string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

func needLinks(t testing.TB) {
	t.Helper()
	needApart(t)
	tier.Need(t, tier.Installed("iptables", "iptables"))
}

// A cut is a firewall rule that stands, in the network that is the test's own.
type cut struct{ rule, name string }

func cutOff(t testing.TB, rule string) cut {
	t.Helper()
	needLinks(t)
	c := cut{rule, fmt.Sprintf("cut-%d", time.Now().UnixNano())}
	command(t, "iptables", c.words("-A")...)
	return c
}

func (c cut) words(verb string) []string {
	words := strings.Fields("-w 60 " + verb + " OUTPUT -p tcp -m comment --comment")
	return append(append(words, c.name), strings.Fields(c.rule)...)
}

// waitStopped waits until the rule has stopped a packet. Before that, it has tested nothing.
func (c cut) waitStopped(t testing.TB) {
	t.Helper()
	load.Eventually(t, patience, "a packet comes to the rule "+c.rule, func() error {
		out, err := exec.Command("iptables", "-w", "60", "-v", "-S", "OUTPUT").CombinedOutput()
		if err != nil {
			t.Fatalf("iptables -v -S: %v: %s", err, out)
		}
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, c.name+" ") && !strings.Contains(line, "-c 0 0") {
				return nil
			}
		}
		return fmt.Errorf("the rules are:\n%s", out)
	})
}

// heal removes the rule.
func (c cut) heal(t testing.TB) {
	t.Helper()
	command(t, "iptables", c.words("-D")...)
}
