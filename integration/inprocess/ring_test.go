package inprocess_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/membership"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// idleRate is the rate of a load while the cluster only waits for a timer.
const idleRate = load.Rate / 10

// whateverFails is for more trouble than the README makes a promise about: requests may fail, but nothing is lost.
var whateverFails = load.Promise{Errors: 1, Gap: time.Hour}

// changingRing returns the options of a cluster in which others soon take the place of a node that is down.
func changingRing(nodes int) inprocess.Options {
	return inprocess.Options{Nodes: nodes, Gateways: 2, NodeArgs: []string{"-rebalance-after", "12s"}}
}

// Nodes join, leave and are replaced, while clients read, write, delete, and compare and set. The judge looks for an
// order of all operations on a key that explains every answer.
func TestRingChangesAreLinearizable(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for i, q := range []struct {
		name    string
		nodes   int
		happens func(t *testing.T, c *inprocess.Cluster, l *load.Load)
	}{
		{"two nodes join at once", 3, func(t *testing.T, c *inprocess.Cluster, l *load.Load) {
			c.Start(t, "n4")
			c.Start(t, "n5")
		}},
		{"nodes leave until three are left", 5, func(t *testing.T, c *inprocess.Cluster, l *load.Load) {
			for _, id := range []string{"n5", "n4"} {
				leave(t, c, id)
				c.WaitWhole(t)
			}
			const want = "start another node first"
			if text, err := c.Operate(t, "n3", "leave"); err == nil || !strings.Contains(text+err.Error(), want) {
				t.Errorf("kvnode leave = %s (%v), want a refusal: %s", text, err, want)
			}
		}},
		// The first comes back with all that it had. Much of that was deleted meanwhile.
		{"a node replaced, and back", 3, func(t *testing.T, c *inprocess.Cluster, l *load.Load) {
			c.Kill(t, "n3")
			c.Start(t, "n4")
			l.Continue(t, load.Rate)
			l.Hurry(idleRate)
			waitReplaced(t, c, "n1", "n2", "n4")
			l.Hurry(load.Rate)
			l.Continue(t, 2*load.Rate)
			c.Start(t, "n3")
		}},
		// Consul then has an old placement, and doesn't know the new node. The nodes know better.
		{"Consul set back to before a join", 4, func(t *testing.T, c *inprocess.Cluster, l *load.Load) {
			consul := c.ConsulClient(t, inprocess.ConsulAddress)
			old, _, err := consul.KV().Get(membership.Key("ringkv-node"), nil)
			if old == nil {
				t.Fatalf("Consul has no placement: %v", err)
			}
			c.Start(t, "n5")
			c.WaitWhole(t)
			joined := c.Generation(t)
			if _, err := consul.KV().Put(&api.KVPair{Key: old.Key, Value: old.Value}, nil); err != nil {
				t.Fatal(err)
			}
			if err := consul.Agent().ServiceDeregister("ringkv-node-n5"); err != nil {
				t.Fatal(err)
			}
			l.Continue(t, load.Rate/10) // all have heard of it
			c.WaitWhole(t)
			expectNoOlder(t, c, joined)
		}},
		{"Consul emptied while a node joins", 4, func(t *testing.T, c *inprocess.Cluster, l *load.Load) {
			before := c.Generation(t)
			c.Start(t, "n5")
			load.Eventually(t, inprocess.Patience, "the placement has n5", func() error {
				if g := c.Generation(t); g <= before {
					return fmt.Errorf("generation %d", g)
				}
				return nil
			})
			joined := c.Generation(t)
			c.Consul.Empty()
			c.WaitWhole(t)
			expectNoOlder(t, c, joined)
		}},
	} {
		t.Run(q.name, func(t *testing.T) {
			if i > 0 {
				tier.CI(t)
			}
			t.Parallel()
			inprocess.Test(t, changingRing(q.nodes), func(t *testing.T, c *inprocess.Cluster) {
				l := load.Start(t, c, load.Changing, "g1", "g2")
				l.Fault("%s", q.name)
				q.happens(t, c, l)
				c.WaitWhole(t)
				l.Continue(t, load.Rate)
				l.Judge(t, load.Promise{Linear: true, OnlyRaces: true, Errors: 0.01})
			})
		})
	}
}

func TestTwoNodesFailAtOnce(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]func(*testing.T, *inprocess.Cluster){
		"dead, and back": twoNodesDead, "lost for good": twoNodesLost,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inprocess.Test(t, changingRing(5), body)
		})
	}
}

// A key may have one or two replicas only. While one is down its keys fail, but nothing is lost.
func TestSmallClustersLoseNothing(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for n := 1; n <= 2; n++ {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inprocess.Test(t, inprocess.Options{Nodes: n, Replicas: n}, func(t *testing.T, c *inprocess.Cluster) {
				l := load.Start(t, c, load.Steady, "g1")
				fault := l.Fault("kill n1")
				c.Kill(t, "n1")
				l.Pass(t, 10*load.Clients)
				if !slices.ContainsFunc(l.History.Ops(), func(op oracle.Op) bool {
					return op.Call > fault.At && op.Kind == oracle.Put && op.Return != oracle.Never && op.Outcome != oracle.OK
				}) {
					t.Error("no write has failed")
				}
				c.Start(t, "n1")
				c.WaitWhole(t)
				l.Continue(t, load.Rate)
				promise := whateverFails
				promise.Copies = n
				l.Judge(t, promise)
			})
		})
	}
}

// leave has a node leave for good. It ends by itself, and doesn't start again.
func leave(t *testing.T, c *inprocess.Cluster, id string) {
	t.Helper()
	if text, err := c.Operate(t, id, "leave", "-wait=false"); err != nil {
		t.Fatalf("kvnode leave = %s (%v)", text, err)
	}
	if err := c.AwaitExit(t, id); err != nil {
		t.Errorf("%s ended with %v after it had left", id, err)
	}
	c.Start(t, id)
	if err := c.AwaitExit(t, id); err == nil {
		t.Errorf("%s ended without an error when it was started after it had left", id)
	}
	c.Forget(id)
}

// expectNoOlder checks that no gateway has gone back to an older placement.
func expectNoOlder(t *testing.T, c *inprocess.Cluster, generation int) {
	t.Helper()
	for _, g := range c.Gateways() {
		if ring, err := c.Client.Ring(t, c.Address(t, g)); err != nil ||
			ring.Generation < generation {
			t.Errorf("%s uses generation %d (%v) after %d", g, ring.Generation, err, generation)
		}
	}
}

// waitReplaced waits until the placement has these nodes and no others.
func waitReplaced(t *testing.T, c *inprocess.Cluster, ids ...string) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, "the placement goes on without dead nodes", func() error {
		ring, err := c.Client.Ring(t, c.Address(t, "g1"))
		if err == nil && (len(ring.Away) > 0 || !slices.Equal(ring.Passing, ids)) {
			err = fmt.Errorf("%+v, want %v", ring, ids)
		}
		return err
	})
}

// Keys with two dead replicas of three can't be served. The answers name the dead nodes, also once
// the placement has replaced them. When the nodes are back, everything is there.
func twoNodesDead(t *testing.T, c *inprocess.Cluster) {
	nodes := c.Nodes()
	dead, alive := nodes[len(nodes)-2:], nodes[:len(nodes)-2]
	l := load.Start(t, c, load.Steady, "g1", "g2")
	key := keyOn(t, c, dead)
	l.Fault("kill %v", dead)
	c.Kill(t, dead...)
	l.Hurry(idleRate)
	expectUnavailable(t, c, key, dead)
	waitReplaced(t, c, alive...)
	expectUnavailable(t, c, key, dead)
	l.Hurry(load.Rate)
	for _, id := range dead {
		c.Start(t, id)
	}
	c.WaitWhole(t)
	if r := c.Client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 {
		t.Errorf("GET of %q when all nodes are back = %v, want its value", key, r)
	}
	l.Continue(t, load.Rate)
	l.Judge(t, whateverFails)
}

// Two nodes are lost with their disks. An operator asks what that costs, and then goes on without
// them. A slot that keeps two of its three replicas loses nothing.
func twoNodesLost(t *testing.T, c *inprocess.Cluster) {
	nodes := c.Nodes()
	lost, left := nodes[len(nodes)-2:], nodes[:len(nodes)-2]
	l := load.Start(t, c, load.Steady, "g1", "g2")
	l.Continue(t, load.Rate) // so that enough was asked before the fault
	key := keyOn(t, c, lost)
	safe := map[string]bool{}
	for _, k := range l.Keys() {
		safe[k] = !onBoth(ownersOf(t, c, k), lost)
	}
	l.Fault("lose %v with their disks", lost)
	c.Kill(t, lost...)
	l.Hurry(idleRate)
	for _, id := range lost {
		c.Wipe(t, id)
		c.Forget(id)
	}
	expectUnavailable(t, c, key, lost)
	load.Eventually(t, inprocess.Patience, "n1 knows that both are gone", func() error {
		_, err := c.Operate(t, "n1", "remove", lost...)
		return err
	})
	asked := remove(t, c, lost...)
	if asked.Written || asked.Slots.Short == 0 || asked.Slots.Whole == 0 {
		t.Errorf("kvnode remove %v = %+v, want nothing done, and short and whole slots",
			lost, asked)
	}
	expectUnavailable(t, c, key, lost)
	l.Hurry(load.Rate)
	if done := remove(t, c, append([]string{"-yes", "-accept-loss"}, lost...)...); !done.Written {
		t.Errorf("kvnode remove -yes %v = %+v, want it done", lost, done)
	}
	load.Eventually(t, inprocess.Patience, key+" is served again", func() error {
		if r := c.Client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 &&
			r.Status != 404 {
			return fmt.Errorf("GET: %v", r)
		}
		return nil
	})
	c.WaitRing(t, left...)
	c.WaitWhole(t)
	l.Continue(t, load.Rate)
	promise := whateverFails
	promise.Of = func(key string) bool { return safe[key] }
	l.Judge(t, promise)
}

// A loss is what `kvnode remove` answers.
type loss struct {
	Written bool
	Slots   struct{ Whole, Short, Empty int }
}

func remove(t *testing.T, c *inprocess.Cluster, args ...string) loss {
	t.Helper()
	text, err := c.Operate(t, "n1", "remove", args...)
	var answer struct{ Loss loss }
	if err != nil || json.Unmarshal([]byte(text), &answer) != nil {
		t.Fatalf("kvnode remove %v = %s (%v)", args, text, err)
	}
	return answer.Loss
}

// keyOn writes a key that two nodes have replicas of, and returns it.
func keyOn(t *testing.T, c *inprocess.Cluster, two []string) string {
	t.Helper()
	for i := range 1000 {
		key := fmt.Sprintf("%s/%d", t.Name(), i)
		if onBoth(ownersOf(t, c, key), two) {
			if r := c.Client.Put(t.Context(), c.Address(t, "g1"), key, "value"); r.Status != 200 {
				t.Fatalf("PUT %q = %v, want 200", key, r)
			}
			return key
		}
	}
	t.Fatalf("no key of a thousand is on %v", two)
	return ""
}

func onBoth(owners, two []string) bool {
	return slices.Contains(owners, two[0]) && slices.Contains(owners, two[1])
}

// ownersOf asks a gateway which nodes have replicas of a key.
func ownersOf(t *testing.T, c *inprocess.Cluster, key string) (ids []string) {
	t.Helper()
	var answer struct{ Owners []struct{ ID string } }
	if err := c.Client.Ask(t, c.Address(t, "g1"), "/ring/owners?key="+url.QueryEscape(key),
		&answer); err != nil {
		t.Fatal(err)
	}
	for _, o := range answer.Owners {
		ids = append(ids, o.ID)
	}
	return ids
}

// expectUnavailable checks that a key is neither read nor written, and that the error names the
// nodes.
func expectUnavailable(t *testing.T, c *inprocess.Cluster, key string, dead []string) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, "the error names "+strings.Join(dead, " and "), func() error {
		for _, r := range []load.Reply{
			c.Client.Get(t.Context(), c.Address(t, "g1"), key),
			c.Client.Put(t.Context(), c.Address(t, "g2"), key, "other"),
		} {
			if r.Status == 200 {
				t.Fatalf("%q has two dead replicas, and is served: %v", key, r)
			}
			if r.Error != "quorum_unavailable" || !strings.Contains(r.Text, dead[0]) ||
				!strings.Contains(r.Text, dead[1]) {
				return fmt.Errorf("%v", r)
			}
		}
		return nil
	})
}
