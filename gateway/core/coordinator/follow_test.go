package coordinator_test

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// A mirror is a copy of the folder app/ that follows the nodes.
type mirror struct {
	t      *testing.T
	co     *coordinator.Coordinator
	from   func(node string) bool
	keys   map[string]coordinator.Entry
	cursor *coordinator.Cursor

	keepsAllFeeds bool
}

func newMirror(t *testing.T, c *cluster, keys int) *mirror {
	t.Helper()
	m := &mirror{t: t, co: c.coordinator(1, 0, coordinator.Options{})}
	for i := range keys {
		mustPut(t, m.co, fmt.Sprintf("app/%04d", i), "v")
	}
	c.messages.Wait()
	m.scan()
	return m
}

func (m *mirror) options() coordinator.FollowOptions {
	return coordinator.FollowOptions{From: m.from, KeepsAllFeeds: m.keepsAllFeeds,
		Cached: func(key string) coordinator.Entry { return m.keys[key] }}
}

func (m *mirror) scan() {
	m.t.Helper()
	found := map[string]coordinator.Entry{}
	cursor, err := m.co.Scan(m.t.Context(), "app/", m.options(),
		func(keys []coordinator.Entry, _ string) (bool, error) {
			for _, e := range keys {
				found[e.Key] = e
			}
			return false, nil
		})
	if err != nil {
		m.t.Fatal(err)
	}
	m.keys, m.cursor = found, cursor
}

// follow applies the changes, and returns how many keys the nodes have named.
func (m *mirror) follow() (named int, err error) {
	keys, cursor, err := m.co.Changes(m.t.Context(), "app/", m.cursor, m.options())
	if err != nil {
		return 0, err
	}
	for _, e := range keys {
		if m.keys[e.Key] = e; e.Deleted() {
			delete(m.keys, e.Key)
		}
	}
	m.cursor = cursor
	return len(keys), nil
}

// wantCurrent follows the changes, and compares the copy with a list.
func (m *mirror) wantCurrent(when string) (named int) {
	m.t.Helper()
	named, err := m.follow()
	if err != nil {
		m.t.Fatalf("%s: %v", when, err)
	}
	page, err := m.co.List(m.t.Context(), "app/", "", 5000, coordinator.ReadOptions{})
	want := map[string]record.Version{}
	for _, k := range page.Keys {
		want[k.Key] = k.Version
	}
	same := func(e coordinator.Entry, v record.Version) bool { return e.Version == v }
	if err != nil || !maps.EqualFunc(m.keys, want, same) {
		m.t.Fatalf("%s: the copy of %d keys differs from a list of %d, %v", when, len(m.keys),
			len(want), err)
	}
	return named
}

func (m *mirror) wantCursorLost(when string) {
	m.t.Helper()
	if _, err := m.follow(); !errors.Is(err, coordinator.ErrCursorLost) {
		m.t.Fatalf("%s: Changes = %v, want ErrCursorLost", when, err)
	}
}

func (c *cluster) restart(id string) {
	c.kill(id)
	c.start(id)
}

// without runs writes that a node misses, although it keeps running.
func (c *cluster) without(id string, write func()) {
	c.messages.Wait()
	c.set(id, func(n *testNode) { n.down = true })
	write()
	c.messages.Wait()
	c.set(id, func(n *testNode) { n.down = false })
}

func TestChangesNameOnlyWhatChanged(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 1200)
		lists := c.count(wire.OpList)
		if named, err := m.follow(); named != 0 || err != nil || c.count(wire.OpList) != lists+2 {
			t.Errorf("without a change: %d keys from %d nodes, %v, want none from 2", named,
				c.count(wire.OpList)-lists, err)
		}
		mustPut(t, m.co, "other", "v")
		mustPut(t, m.co, "app/0007", "new")
		mustPut(t, m.co, "app/new", "new")
		if _, _, err := m.co.Delete(t.Context(), "app/1100"); err != nil {
			t.Fatal(err)
		}
		c.messages.Wait()
		reads := c.count(wire.OpRead)
		if named := m.wantCurrent("three changes"); named != 3 || c.count(wire.OpRead) != reads {
			t.Errorf("%d keys were named and %d read, want 3 and none", named, c.count(wire.OpRead)-reads)
		}
	})
}

func TestChangesOutliveOneRestartButNotTwoAfterAMissedWrite(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 10)
		for i := range 3 { // whichever nodes are asked first
			c.restart("a")
			mustPut(t, m.co, "app/k", fmt.Sprint(i))
			m.wantCurrent("one node has restarted")
		}
		c.without("c", func() { mustPut(t, m.co, "app/k", "only on a and b") })
		c.restart("b")
		m.wantCursorLost("two nodes have restarted")
		m.scan()
		mustPut(t, m.co, "app/k", "last")
		m.wantCurrent("after a scan")
	})
}

// A write is on a alone when a names it, and a read from b and c misses it. Then it reaches b and
// is acknowledged, and b goes down. Neither a nor c names the key again.
func TestChangesHaveAWriteThatReachedItsQuorumLate(t *testing.T) {
	for _, scan := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			m := newMirror(t, c, 3)
			const key = "app/late"
			write := &wire.Request{Op: wire.OpWrite, Key: key, AskedFirst: true,
				ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf(key)),
				Record:     record.Record{Key: key, Version: versionIn(0, 9), Value: []byte("v")}}
			c.tell(t, "a", write)
			c.set("a", func(n *testNode) { n.silent = true }) // reads leave it out
			if scan {
				m.keepsAllFeeds = true // otherwise a has a feed only if it happens to answer before b or c
				m.scan()
			} else {
				c.set("a", func(n *testNode) { n.silent = false })
				c.nodes["a"].before(wire.OpList, func() { c.set("a", func(n *testNode) { n.silent = true }) })
				m.from = func(string) bool { return true }
				if _, err := m.follow(); err != nil || !m.cursor.Recheck() {
					t.Fatalf("Changes = %v, and Recheck = %t, want true", err, m.cursor.Recheck())
				}
			}
			if _, found := m.keys[key]; found {
				t.Fatal("the copy has the write already, so this test shows nothing")
			}
			c.tell(t, "b", write)
			c.kill("b")
			if _, err := m.follow(); err != nil || m.keys[key].Version != write.Record.Version {
				t.Errorf("scan: %t: the copy has %+v, %v, want the acknowledged write", scan, m.keys[key], err)
			}
		})
	}
}

// One new node leaves a majority of every replica set with the old ones. Three don't.
func TestChangesWhileSlotsMove(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 40)
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
		}
		synctest.Wait() // so that no handoff begins
		c.moveTo("a", "b", "c", "d")
		for i := range 40 {
			mustPut(t, m.co, fmt.Sprintf("app/%04d", i), "moving")
			m.wantCurrent("a node joins")
		}
		c.moveTo("d", "e", "f")
		mustPut(t, m.co, "app/0001", "moved")
		m.wantCursorLost("all nodes are replaced")
		reads := c.count(wire.OpRead)
		m.scan()
		if got := c.count(wire.OpRead) - reads; got > 10 {
			t.Errorf("a scan has sent %d reads, want only those for the key that changed", got)
		}
		m.wantCurrent("after a scan")
	})
}

// The old replicas are all there and have named nothing, but others take the writes by now.
func TestChangesWithAnOldPlacement(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		writer, old := m.co, c.view.Load()
		m.co = c.newCoordinator(func() *placement.View { return old }, c,
			record.NewClock(time.Now, 2, time.Second), coordinator.Options{})
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
		}
		c.moveTo("d", "e", "f")
		mustPut(t, writer, "app/0001", "moved")
		m.wantCursorLost("the placement has changed unnoticed")
	})
}

// Consul has lost the placement by which others take the writes, and has given its generation to another one.
func TestChangesWithAnotherPlacementOfTheSameGeneration(t *testing.T) {
	tier.CI(t)
	for name, nodes := range map[string][]string{"restored": {"a", "b", "c"}, "with a new node": {"a", "b", "c", "g"}} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				m := newMirror(t, c, 3)
				writer, before := m.co, c.doc
				for _, id := range []string{"d", "e", "f", "g"} {
					c.add(id)
					c.start(id)
				}
				c.moveTo("d", "e", "f")
				mustPut(t, writer, "app/0001", "moved")

				lost := c.view.Load()
				c.doc = before
				c.moveTo(nodes...)
				second := c.view.Load()
				if name == "restored" { // the nodes keep the placement that they remember
					c.view.Store(lost)
				}
				m.co = c.newCoordinator(func() *placement.View { return second }, c,
					record.NewClock(time.Now, 2, time.Second), coordinator.Options{})
				m.wantCursorLost("slots act in replica sets that the gateway's placement lacks")
			})
		})
	}
}

// Both nodes of one zone are down. Each slot still has a majority.
func TestChangesWithoutAZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c")
		nodes := c.placed(c.ids)
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
			nodes = append(nodes, c.placed([]string{id})...)
		}
		for i := range nodes {
			nodes[i].Zone = fmt.Sprint("zone", i%3)
		}
		var err error
		if c.doc, err = placement.Next(c.doc, nodes, "test"); err != nil {
			t.Fatal(err)
		}
		c.passing(c.ids...)
		m := newMirror(t, c, 20)
		c.kill("a")
		c.kill("d")
		mustPut(t, m.co, "app/0003", "new")
		m.wantCurrent("a zone is down")
	})
}

// The old replicas still serve the list, but nobody would tell of a write to the new ones.
func TestScanSaysWhenWatchesAreNotEnough(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		m.from = func(string) bool { return true }
		if m.scan(); m.cursor.Recheck() {
			t.Error("all nodes are watched, and the folder has to be polled")
		}
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
		}
		synctest.Wait() // so that no handoff begins
		c.moveTo("d", "e", "f")
		m.from = func(node string) bool { return node <= "c" }
		if m.scan(); !m.cursor.Recheck() {
			t.Error("the next replicas aren't watched, and the folder needn't be polled")
		}
	})
}

// Nodes that are slow, or out of reach for a moment, still have their feeds.
func TestChangesOutlastSlowAndUnreachableNodes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.set("c", func(n *testNode) { n.delay = 100 * time.Millisecond })
		m := newMirror(t, c, 3)
		c.restart("a")
		m.wantCurrent("c was slow during the scan, and a has restarted")
		m.scan()
		reachable := func(is bool) {
			c.set("a", func(n *testNode) { n.down = !is })
			c.set("b", func(n *testNode) { n.down = !is })
		}
		reachable(false)
		_, err := m.follow()
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "a refused the connection")
		time.AfterFunc(300*time.Millisecond, func() { reachable(true) })
		m.wantCurrent("two nodes come back within the timeout")
	})
}

// overloaded is a node that refuses every request.
type overloaded struct{ wire.Handler }

func (overloaded) Handle(_ *wire.Request, respond func(wire.Response)) {
	respond(wire.Response{Status: wire.Overloaded})
}

// a has restarted, so only b and c have a feed. Then b is overloaded. a and c are a quorum.
func TestChangesWithOneOverloadedNode(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 10)
		c.restart("a")
		for range 3 {
			m.wantCurrent("one node has restarted")
		}
		c.set("b", func(n *testNode) { n.replica = overloaded{n.replica} })
		if _, err := m.co.List(t.Context(), "app/", "", 100, coordinator.ReadOptions{}); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if _, err := m.follow(); err != nil && !errors.Is(err, coordinator.ErrCursorLost) {
				t.Errorf("a list works, and Changes = %v", err)
			}
			time.Sleep(time.Minute)
		}
	})
}

// d has replaced c, whose feed stays in the cursor. Then b is slow. a and d are a quorum.
func TestChangesAfterAReplacement(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 10)
		c.add("d")
		c.start("d")
		synctest.Wait() // so that no handoff begins
		c.moveTo("a", "b", "d")
		m.wantCurrent("a node is replaced")
		c.set("b", func(n *testNode) { n.mute = true })
		began := time.Now()
		if _, err := m.co.List(t.Context(), "app/", "", 100, coordinator.ReadOptions{}); err != nil {
			t.Fatal(err)
		}
		list := time.Since(began)
		began = time.Now()
		if _, err := m.follow(); time.Since(began) > time.Second {
			t.Errorf("a list takes %v, and Changes %v: %v", list, time.Since(began), err)
		}
	})
}

// For each page of a scan, another node takes 30 ms longer. None fails.
func TestAScanKeepsItsCursorIfNodesAreLateInTurns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 1200)
		slow := func(id string, d time.Duration) { c.set(id, func(n *testNode) { n.delay = d }) }
		slow("a", 15*time.Millisecond) // each way
		var err error
		m.cursor, err = m.co.Scan(t.Context(), "app/", m.options(),
			func([]coordinator.Entry, string) (bool, error) {
				slow("a", 0)
				slow("b", 15*time.Millisecond)
				return false, nil
			})
		if slow("b", 0); err != nil {
			t.Fatal(err)
		}
		m.wantCurrent("right after a scan")
	})
}

// The watches for the next replicas have been sent, but nothing has reached these nodes yet.
func TestWatchesThatHaveNotArrivedCoverNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 3)
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
			c.set(id, func(n *testNode) { n.delay = time.Second })
		}
		synctest.Wait() // so that no handoff begins
		c.moveTo("a", "b", "c", "d", "e", "f")
		m.from = func(string) bool { return true }
		began := time.Now()
		m.scan()
		if time.Since(began) < time.Second && !m.cursor.Recheck() {
			t.Errorf("the scan has ended after %v without d, e and f, and Recheck is false",
				time.Since(began))
		}
	})
}

func TestALongScanKeepsUpWithTheChanges(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 2001) // three pages
		var changed []coordinator.Entry
		pages, opt := 0, coordinator.FollowOptions{Changed: func(keys []coordinator.Entry) { changed = append(changed, keys...) }}
		cursor, err := m.co.Scan(t.Context(), "app/", opt, func([]coordinator.Entry, string) (bool, error) {
			mustPut(t, m.co, fmt.Sprintf("app/%04d", pages), "new")
			c.messages.Wait()
			pages++
			return false, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		rest, _, err := m.co.Changes(t.Context(), "app/", cursor, coordinator.FollowOptions{})
		if err != nil || len(changed) < 2 || len(rest) == 0 || len(rest) == 3 || rest[len(rest)-1].Key != "app/0002" {
			t.Errorf("the scan has reported %d changes, and its cursor then gives %v (%v)", len(changed), rest, err)
		}
	})
}
