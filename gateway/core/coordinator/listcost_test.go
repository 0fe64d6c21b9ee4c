package coordinator_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// A meter counts the records in the nodes' answers to lists.
type meter struct {
	*cluster
	version3 bool // the nodes get no ListOptions
	records  atomic.Int64
}

func (m *meter) coordinator(opt coordinator.Options) *coordinator.Coordinator {
	return m.intercepted(1, opt, func(msg message) {
		if m.version3 {
			msg.Request = new(*msg.Request)
			msg.List = wire.ListOptions{}
		}
		m.deliverVia(msg, func(reply wire.Reply) {
			if p := reply.Response.Report; p != nil {
				m.records.Add(int64(len(p.Records)))
			}
		})
	})
}

func listWith(t *testing.T, co *coordinator.Coordinator, limit int, opt coordinator.ReadOptions) (
	keys []coordinator.Listed, pages int,
) {
	t.Helper()
	for after := ""; ; {
		page, err := co.List(t.Context(), "", after, limit, opt)
		if err != nil {
			t.Fatal(err)
		}
		if keys, pages, after = append(keys, page.Keys...), pages+1, page.Next; after == "" {
			return keys, pages
		}
	}
}

// While all nodes are slow, a list asks no more of them than otherwise, and while it waits for one
// of them it doesn't look at the slots again and again.
func TestAWaitingListCostsNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var slots atomic.Int64
		co := c.coordinator(1, 0, coordinator.Options{Only: func(int) bool { slots.Add(1); return true }})
		for _, id := range c.ids {
			c.set(id, func(n *testNode) { n.delay = 100 * time.Millisecond })
		}
		var lists sync.WaitGroup
		for range 50 {
			lists.Go(func() { listAll(t, co, "", 9) })
		}
		lists.Wait()
		if asked := c.count(wire.OpList); asked != 100 || slots.Load() != 0 {
			t.Errorf("50 lists asked %d nodes and looked at %d slots, want 100 and 0", asked, slots.Load())
		}
		c.kill("a")
		c.set("b", func(n *testNode) { n.delay = 0 })
		c.set("c", func(n *testNode) { n.delay = 800 * time.Millisecond })
		if listAll(t, co, "", 9); slots.Load() > 2*hashring.Slots {
			t.Errorf("a list looked at %d slots, want all of them once for each answer", slots.Load())
		}
	})
}

func TestAListWithASeparatorSkipsSubfolders(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := &meter{cluster: c}
		co := m.coordinator(coordinator.Options{})
		for i := range 600 {
			mustPut(t, co, fmt.Sprintf("%d/%03d", i%3, i), "v")
		}
		mustPut(t, co, "1", "v")
		c.messages.Wait()
		keys, _ := listWith(t, co, 1000, coordinator.ReadOptions{Separator: "/"})
		got := strings.Join(coordinator.Keys(keys), " ")
		if got != "0/000 1 1/001 2/002" || m.records.Load() != 8 {
			t.Errorf("List = %s from %d records, want 4 keys from 8", got, m.records.Load())
		}
	})
}

// Nodes disagree about the first key of a subfolder: they hold other slots, have missed writes, or
// don't skip at all.
func TestAListWithASeparatorIsRight(t *testing.T) {
	tier.CI(t)
	for seed := range uint64(6) {
		inCluster(t, func(t *testing.T, c *cluster) {
			rng := rand.New(rand.NewPCG(seed, 0))
			if seed%2 == 0 {
				c.add("d")
				c.start("d")
				c.moveTo(c.ids...)
			}
			co := (&meter{cluster: c, version3: seed%3 == 0}).coordinator(coordinator.Options{})
			for round := range 6 {
				behind := c.nodes[c.ids[round%3]]
				behind.refuseWrites(wire.Full)
				for range 40 {
					key := fmt.Sprint(rng.IntN(6), []string{"/", "/", "-"}[rng.IntN(3)], rng.IntN(5))
					if round%2 == 0 {
						mustPut(t, co, key, "v")
					} else if _, _, err := co.Delete(t.Context(), key); err != nil {
						t.Fatal(err)
					}
				}
				behind.refuseWrites(0)
				got, _ := listWith(t, co, 1+rng.IntN(20), coordinator.ReadOptions{Separator: "/"})
				want := slices.CompactFunc(listAll(t, co, "", 1000),
					func(a, b string) bool { return a[1] == '/' && a[:2] == b[:2] })
				if !slices.Equal(coordinator.Keys(got), want) {
					t.Fatalf("seed %d: List = %v, want %v", seed, coordinator.Keys(got), want)
				}
			}
		})
	}
}

// A page ends where its values stop fitting, so that none has to be read by itself.
func TestPagesEndWithTheirValues(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for i := range 1000 {
			mustPut(t, co, fmt.Sprintf("%04d", i), strings.Repeat("v", 2000))
		}
		c.messages.Wait()
		keys, pages := listWith(t, co, 1000, coordinator.ReadOptions{Values: true})
		without := slices.IndexFunc(keys, func(k coordinator.Listed) bool { return k.Record == nil })
		if len(keys) != 1000 || pages < 2 || pages > 4 || without >= 0 {
			t.Errorf("%d keys in %d pages, and key %d lacks its value, want 1000 in 2 to 4 with values",
				len(keys), pages, without)
		}
	})
}

// Usually one replica sends a key's value. If that one can't, the others do, so that the caller doesn't
// have to read a quarter of the keys one by one.
func TestValuesComeAlongWhileANodeIsInTrouble(t *testing.T) {
	tier.CI(t)
	troubles := map[string]func(c *cluster){
		"fails its check": func(c *cluster) {
			c.kill("b")
			c.passing(slices.Delete(slices.Clone(c.ids), 1, 2)...)
		},
		"has just died": func(c *cluster) { c.kill("b") },
		"hangs":         func(c *cluster) { c.set("b", func(n *testNode) { n.mute = true }) },
		"joins": func(c *cluster) {
			c.add("new")
			c.start("new")
			c.moveTo(c.ids...)
		},
		"replaces another": func(c *cluster) {
			c.add("new")
			c.start("new")
			c.moveTo(c.ids[1:]...)
		},
	}
	for name, trouble := range troubles {
		for _, ids := range [][]string{{"a", "b", "c"}, {"a", "b", "c", "d"}} {
			t.Run(fmt.Sprint(name, " of ", len(ids)), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 1, 3, ids...)
					co := c.coordinator(1, 0, coordinator.Options{})
					for i := range 400 {
						mustPut(t, co, fmt.Sprint(i), strings.Repeat("v", 5000))
					}
					c.messages.Wait()
					trouble(c)
					for range len(ids) { // lists begin with each node in turn
						keys, _ := listWith(t, co, 1000, coordinator.ReadOptions{Values: true})
						keys = slices.DeleteFunc(keys, func(k coordinator.Listed) bool { return k.Record == nil })
						if len(keys) < 400-32 { // so few are read instead
							t.Errorf("%d of 400 values came along", len(keys))
						}
					}
				})
			})
		}
	}
}

// Values that never come along, such as empty ones, are no reason to ask healthy nodes again.
func TestEmptyValuesAreNotAskedForTwice(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for i := range 100 {
			mustPut(t, co, fmt.Sprint(i), "")
		}
		c.messages.Wait()
		listWith(t, co, 1000, coordinator.ReadOptions{Values: true})
		if asked := c.count(wire.OpList); asked != 2 {
			t.Errorf("%d nodes were asked, want 2", asked)
		}
	})
}

// heard is a cluster whose nodes all answer pings, however slow they are.
type heard struct{ *cluster }

func (heard) Unheard(string) time.Duration { return 0 }

// Under load, a node counts as silent once it is slow. If another one lacks most keys, a list still
// waits for it: reading those keys would add to the load.
func TestAListWaitsForASlowNodeRatherThanReadManyKeys(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.newCoordinator(c.view.Load, heard{c}, record.NewClock(time.Now, 1, time.Second),
			coordinator.Options{})
		c.nodes["c"].refuseWrites(wire.Full)
		for i := range 100 {
			mustPut(t, co, fmt.Sprint(i), "v")
		}
		c.messages.Wait()
		c.set("b", func(n *testNode) { n.delay, n.silent = 400*time.Millisecond, true })
		reads := c.count(wire.OpRead)
		for range 3 {
			if got := listAll(t, co, "", 1000); len(got) != 100 || c.count(wire.OpRead) != reads {
				t.Errorf("%d keys and %d reads, want 100 and none", len(got), c.count(wire.OpRead)-reads)
			}
		}
		c.nodes["c"].refuseWrites(wire.OK)
		c.set("b", func(n *testNode) { n.mute = true })
		began := time.Now()
		if got := listAll(t, co, "", 1000); len(got) != 100 || time.Since(began) > 1500*time.Millisecond {
			t.Errorf("with a node that answers only pings: %d keys after %v of fake time", len(got),
				time.Since(began))
		}
	})
}

// Until the earlier replicas have dropped the slots that move, they have more keys than their share.
func TestAPageTakesOneRoundWhileANodeJoins(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for i := range 1000 {
			mustPut(t, co, fmt.Sprint(i), "v")
		}
		c.add("d")
		c.start("d")
		c.moveTo(c.ids...)
		listWith(t, co, 1000, coordinator.ReadOptions{}) // tells the coordinator that d is copying
		before := c.count(wire.OpList)
		keys, _ := listWith(t, co, 1000, coordinator.ReadOptions{Values: true})
		if asked := c.count(wire.OpList) - before; len(keys) != 1000 || asked != 4 {
			t.Errorf("%d keys took %d requests, want 1,000 and one for each of 4 nodes", len(keys), asked)
		}
	})
}
