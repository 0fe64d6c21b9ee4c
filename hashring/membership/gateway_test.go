package membership

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// This file tests what a gateway, of which there may be thousands, asks of Consul and of the nodes.

// A watchedCluster is a cluster with a Consul and a gateway. The mutex of cluster guards all fields.
type watchedCluster struct {
	cluster
	source    *Source
	index     uint64        // of the nodes' service at the leader
	changed   chan struct{} // closed when the agent's stream has news
	stuck     uint64        // index at which the stream has stopped; 0 while it works
	filtered  bool          // ACLs hide nodes, which only a full read shows
	placement []byte
	fullReads int
	keyReads  int // non-blocking reads of the placement
}

func watchAsGateway(t *testing.T, nodes string) *watchedCluster {
	c := &watchedCluster{index: 100, changed: make(chan struct{})}
	c.say(nodes)
	o := quiet()
	o.Replicas, o.RoutineEvery, o.Broken = 3, GatewayRoutine, c.isBroken
	var err error
	if c.source, err = FromQueries(c.nodesQuery, c.probe, c.keyQuery, o); err != nil {
		t.Fatal(err)
	}
	run(t, c.source.Run)
	c.pass(probeEvery / 10) // so that no step of a test coincides with a round of probes
	return c
}

func (c *watchedCluster) nodesQuery(ctx context.Context, q Question) (Registrations, uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if changed := c.changed; q.Index != 0 && (q.Index >= c.index || c.stuck != 0) {
		c.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(q.Wait):
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	switch {
	case q.IndexOnly:
		return Registrations{}, c.index, nil
	case q.Index != 0 && c.stuck != 0:
		return Registrations{}, c.stuck, nil
	case q.Index == 0 && c.filtered:
		return Registrations{}, 0, errFiltered
	case q.Index == 0:
		c.fullReads++
	}
	return Registrations{Entries: c.entries}, c.index, nil
}

func (c *watchedCluster) keyQuery(ctx context.Context, q Question) ([]byte, uint64, error) {
	if q.Index == 0 {
		c.with(func() { c.keyReads++ })
	}
	sleep(ctx, q.Wait)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.placement, 7 + uint64(len(c.placement)), nil
}

func (c *watchedCluster) with(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// list changes what Consul says of the nodes, and its index by step.
func (c *watchedCluster) list(nodes string, step int) {
	c.say(nodes)
	c.with(func() {
		c.index += uint64(step)
		if c.stuck == 0 {
			close(c.changed)
			c.changed = make(chan struct{})
		}
	})
}

// pass lets time pass, and returns what the gateway knows then.
func (c *watchedCluster) pass(d time.Duration) string {
	time.Sleep(d)
	synctest.Wait()
	return shown(c.source.Members.Snapshot())
}

func TestIdleGatewaySeldomReadsAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := watchAsGateway(t, "a b")
		if got := c.pass(time.Hour); got != "a b" {
			t.Errorf("known: %q", got)
		}
		c.with(func() {
			if c.fullReads != 7 || c.keyReads != 61 {
				t.Errorf("in an hour, %d full reads of the nodes and %d of the placement, want 7 and 61",
					c.fullReads, c.keyReads)
			}
		})
	})
}

func TestGatewayCorrectsItsStreamWithinAMinute(t *testing.T) {
	for name, step := range map[string]int{"a change is missed": 1, "Consul is restored": -50} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := watchAsGateway(t, "a b")
				c.with(func() { c.stuck = c.index })
				c.list("a b c", step)
				if got := c.pass(resyncEvery); got != "a b c" {
					t.Errorf("known: %q, want the new node too", got)
				}
			})
		})
	}
	t.Run("ACLs filter it", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := watchAsGateway(t, "a b")
			c.with(func() { c.filtered = true })
			c.list("a", 1)
			c.pass(resyncEvery)
			if err := c.source.Trouble(); err != errFiltered {
				t.Errorf("Trouble = %v, want %v", err, errFiltered)
			}
		})
	})
}

// A Consul that has lost its data may reach its old index with other nodes.
func TestGatewayReadsAllNodesIfItMissesOneOfThePlacement(t *testing.T) {
	for _, before := range []string{"a b", "a b c!", "a b c"} {
		synctest.Test(t, func(t *testing.T) {
			c := watchAsGateway(t, before)
			c.with(func() { c.stuck, c.placement = c.index, encode(t, chain(t, 3, "a b c")) })
			c.list("a b c", 0)
			got := c.pass(5 * resyncEvery)
			c.with(func() {
				if got != "a b c" || c.fullReads > 2 {
					t.Errorf("after %q: %q is known, by %d full reads", before, got, c.fullReads)
				}
			})
		})
	}
}

func TestGatewaySeldomProbesAFailingNode(t *testing.T) {
	for dead, want := range map[string]string{"": "a b!", "b": "a b!?"} {
		synctest.Test(t, func(t *testing.T) {
			c := watchAsGateway(t, "a b!")
			c.with(func() { c.dead, c.broken = set(dead), set(dead) })
			c.pass(probeEvery)
			c.with(func() { c.asked = nil })
			got := c.pass(time.Minute)
			c.with(func() {
				if probes := strings.Count(strings.Join(c.asked, " "), "b"); probes != 4 || got != want {
					t.Errorf("%q after %d probes of b in a minute, want %q after 4", got, probes, want)
				}
			})
		})
	}
}

func TestAFlappingConnectionCausesFewProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := watchAsGateway(t, "a b!")
		c.pass(probeEvery)
		c.with(func() { c.asked = nil })
		for i := range 60 {
			c.with(func() { c.broken = map[string]bool{"b": i%2 == 0} })
			c.pass(probeEvery)
		}
		// Four routine probes divide the minute into five parts, each of which has two early probes.
		const want = 4 + 5*2
		c.with(func() {
			if probes := strings.Count(strings.Join(c.asked, " "), "b"); probes != want {
				t.Errorf("%d probes of b in a minute, want %d", probes, want)
			}
		})
	})
}

// The rows follow each other. None but the last waits for the routine probe of failing nodes.
func TestGatewayProbesAFailingNodeWhenItsSignsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := watchAsGateway(t, "a b")
		for _, tt := range []struct {
			name, consul, dead, broken string
			within                     time.Duration
			want                       string
		}{
			{"it fails a check", "a b!", "", "", probeEvery, "a b!"},
			{"its connection breaks", "a b!", "b", "b", probeEvery, "a b!?"},
			{"its connection works again", "a b!", "", "", probeEvery, "a b!"},
			{"it passes", "a b", "", "", 0, "a b"},
			{"it is idle", "a b", "", "", probeEvery, "a b"},
			{"it fails a check and its probe", "a b!", "b", "", probeEvery, "a b!?"},
			{"it passes again", "a b", "", "", 0, "a b"},
			{"all nodes fail", "a! b!", "a b", "", probeEvery, "a!? b!?"},
			{"the first one answers", "a! b!", "b", "", probeEvery, "a! b!?"},
			{"the other answers without a sign", "a! b!", "", "", 15 * time.Second, "a! b!"},
		} {
			c.with(func() { c.dead, c.broken = set(tt.dead), set(tt.broken) })
			c.list(tt.consul, 1)
			if got := c.pass(tt.within); got != tt.want {
				t.Errorf("%s: %q after %v, want %q", tt.name, got, tt.within, tt.want)
			}
			c.pass(time.Second / askRate)
		}
	})
}
