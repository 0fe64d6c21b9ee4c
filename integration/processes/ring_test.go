//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// rebalanceAfter is how long a node may be down here before others take its place.
const rebalanceAfter = 12 * time.Second

// Nodes join, leave, are replaced, and are lost, while clients read, write, delete, and compare and
// set. The judge looks for an order of all operations on a key that explains every answer.
func TestReadsAndWritesSurviveWhileTheRingChanges(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2, NodeArgs: []string{"-rebalance-after",
		rebalanceAfter.String()}})
	for _, q := range []struct {
		name    string
		happens func(t *testing.T, l *load.Load)
	}{
		{"two nodes join at once", func(t *testing.T, l *load.Load) {
			c.Start(t, "n4")
			c.Start(t, "n5")
		}},
		{"a node leaves", func(t *testing.T, l *load.Load) { c.leave(t, "n5") }},
		{"another node leaves", func(t *testing.T, l *load.Load) { c.leave(t, "n4") }},
		{"no node leaves when three are left", func(t *testing.T, l *load.Load) {
			const want = "start another node first"
			text, err := c.Operate(t, "n3", "leave")
			if err == nil || !strings.Contains(text, want) {
				t.Errorf("kvnode leave = %s (%v), want a refusal: %s", text, err, want)
			}
		}},
		// The first comes back with all that it had. Much of that was deleted meanwhile.
		{"a node replaced, and back", func(t *testing.T, l *load.Load) {
			c.Kill(t, "n3")
			c.Start(t, "n6")
			c.waitReplaced(t, "n1", "n2", "n6")
			l.Continue(t, 2*load.Rate)
			c.Start(t, "n3")
		}},
		// Consul then has an old placement, and doesn't know the new node. The nodes know better.
		{"Consul restored from before a join", func(t *testing.T, l *load.Load) {
			snapshot := c.client.Do(t.Context(), "GET", c.Consul.Addr, "/v1/snapshot", nil)
			c.Start(t, "n7")
			c.WaitWhole(t)
			joined := c.generation(t)
			r := c.client.Do(t.Context(), "PUT", c.Consul.Addr, "/v1/snapshot", &snapshot.Text)
			if snapshot.Status != 200 || r.Status != 200 {
				t.Fatalf("save and restore Consul = %v, %v", snapshot.Status, r)
			}
			c.WaitWhole(t)
			c.expectNoOlder(t, joined)
		}},
		{"Consul emptied while a node joins", func(t *testing.T, l *load.Load) {
			before := c.generation(t)
			c.Start(t, "n8")
			load.Eventually(t, patience, "the placement has n8", func() error {
				if g := c.generation(t); g <= before {
					return fmt.Errorf("generation %d", g)
				}
				return nil
			})
			joined := c.generation(t)
			c.Consul.Empty()
			c.WaitWhole(t)
			c.expectNoOlder(t, joined)
		}},
	} {
		t.Run(q.name, func(t *testing.T) {
			l := load.Start(t, c, load.Changing, "g1", "g2")
			l.Fault("%s", q.name)
			q.happens(t, l)
			c.WaitWhole(t)
			l.Continue(t, load.Rate)
			l.Judge(t, load.Promise{Linear: true, Errors: 0.01})
		})
	}
	t.Run("two nodes dead, and back", func(t *testing.T) { twoNodesDead(t, c) })
	t.Run("two nodes lost for good", func(t *testing.T) { twoNodesLost(t, c) })
}

// leave has a node leave for good. It ends by itself, and doesn't start again.
func (c *Cluster) leave(t *testing.T, id string) {
	t.Helper()
	if text, err := c.Operate(t, id, "leave"); err != nil {
		t.Fatalf("kvnode leave = %s (%v)", text, err)
	}
	if status := c.AwaitExit(t, id); status != 0 {
		t.Errorf("%s ended with status %d after it had left, want 0", id, status)
	}
	c.Start(t, id)
	if status := c.AwaitExit(t, id); status == 0 {
		t.Errorf("%s ended with status 0 when it was started after it had left, want an error", id)
	}
	c.Forget(id)
}

func (c *Cluster) generation(t *testing.T) int {
	t.Helper()
	ring, err := c.client.Ring(t, c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	return ring.Generation
}

// expectNoOlder checks that no gateway has gone back to an older placement.
func (c *Cluster) expectNoOlder(t *testing.T, generation int) {
	t.Helper()
	for _, g := range c.Gateways() {
		if ring, err := c.client.Ring(t, c.Address(t, g)); err != nil ||
			ring.Generation < generation {
			t.Errorf("%s uses generation %d (%v) after %d", g, ring.Generation, err, generation)
		}
	}
}

// waitReplaced waits until the placement has these nodes and no others.
func (c *Cluster) waitReplaced(t *testing.T, ids ...string) {
	t.Helper()
	load.Eventually(t, patience, "the placement goes on without dead nodes", func() error {
		ring, err := c.client.Ring(t, c.Address(t, "g1"))
		if err == nil && (len(ring.Away) > 0 || !slices.Equal(ring.Passing, ids)) {
			err = fmt.Errorf("%+v, want %v", ring, ids)
		}
		return err
	})
}

// Keys with two dead replicas of three can't be served. The answers name the dead nodes, also once
// the placement has replaced them. When the nodes are back, everything is there.
func twoNodesDead(t *testing.T, c *Cluster) {
	nodes := c.Nodes()
	dead, alive := nodes[len(nodes)-2:], nodes[:len(nodes)-2]
	l := load.Start(t, c, load.Steady, "g1", "g2")
	key := c.keyOn(t, dead)
	l.Fault("kill %v", dead)
	c.Kill(t, dead...)
	c.expectUnavailable(t, key, dead)
	c.waitReplaced(t, alive...)
	c.expectUnavailable(t, key, dead)
	for _, id := range dead {
		c.Start(t, id)
	}
	c.WaitWhole(t)
	if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 {
		t.Errorf("GET of %q when all nodes are back = %v, want its value", key, r)
	}
	l.Continue(t, load.Rate)
	l.Judge(t, whateverFails)
}

// Two nodes are lost with their disks. An operator asks what that costs, and then goes on without
// them. A slot that keeps two of its three replicas loses nothing.
func twoNodesLost(t *testing.T, c *Cluster) {
	nodes := c.Nodes()
	lost, left := nodes[len(nodes)-2:], nodes[:len(nodes)-2]
	l := load.Start(t, c, load.Steady, "g1", "g2")
	l.Continue(t, load.Rate) // so that enough was asked before the fault
	key := c.keyOn(t, lost)
	safe := map[string]bool{}
	for _, k := range l.Keys() {
		safe[k] = !onBoth(c.ownersOf(t, k), lost)
	}
	l.Fault("lose %v with their disks", lost)
	c.Kill(t, lost...)
	for _, id := range lost {
		c.Wipe(t, id)
		c.Forget(id)
	}
	c.expectUnavailable(t, key, lost)
	load.Eventually(t, patience, "n1 knows that both are gone", func() error {
		_, err := c.Operate(t, "n1", "remove", lost...)
		return err
	})
	asked := c.remove(t, lost...)
	if asked.Written || asked.Slots.Short == 0 || asked.Slots.Whole == 0 {
		t.Errorf("kvnode remove %v = %+v, want nothing done, and short and whole slots",
			lost, asked)
	}
	c.expectUnavailable(t, key, lost)
	if done := c.remove(t, append([]string{"-yes"}, lost...)...); !done.Written {
		t.Errorf("kvnode remove -yes %v = %+v, want it done", lost, done)
	}
	load.Eventually(t, patience, key+" is served again", func() error {
		if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 &&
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

func (c *Cluster) remove(t *testing.T, args ...string) loss {
	t.Helper()
	text, err := c.Operate(t, "n1", "remove", args...)
	var answer struct{ Loss loss }
	if err != nil || json.Unmarshal([]byte(text), &answer) != nil {
		t.Fatalf("kvnode remove %v = %s (%v)", args, text, err)
	}
	return answer.Loss
}

// keyOn writes a key that two nodes have replicas of, and returns it.
func (c *Cluster) keyOn(t *testing.T, two []string) string {
	t.Helper()
	for i := range 1000 {
		key := fmt.Sprintf("%s/%d", t.Name(), i)
		if onBoth(c.ownersOf(t, key), two) {
			if r := c.client.Put(t.Context(), c.Address(t, "g1"), key, "value"); r.Status != 200 {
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
func (c *Cluster) ownersOf(t *testing.T, key string) (ids []string) {
	t.Helper()
	var answer struct{ Owners []struct{ ID string } }
	if err := c.client.Ask(t, c.Address(t, "g1"), "/ring/owners?key="+url.QueryEscape(key),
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
func (c *Cluster) expectUnavailable(t *testing.T, key string, dead []string) {
	t.Helper()
	load.Eventually(t, patience, "the error names "+strings.Join(dead, " and "), func() error {
		for _, r := range []load.Reply{
			c.client.Get(t.Context(), c.Address(t, "g1"), key),
			c.client.Put(t.Context(), c.Address(t, "g2"), key, "other"),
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
