package coordinator_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
)

// listAll returns all keys with a prefix, read in pages.
func listAll(t *testing.T, co *coordinator.Coordinator, prefix string, limit int) (keys []string) {
	t.Helper()
	for after := ""; ; {
		page, err := co.List(t.Context(), prefix, after, limit, coordinator.ReadOptions{})
		if err != nil {
			t.Fatalf("List(%q) behind %q: %v", prefix, after, err)
		}
		for _, k := range page.Keys {
			keys = append(keys, k.Key)
		}
		if after = page.Next; after == "" {
			return keys
		}
		if len(page.Keys) != limit {
			t.Fatalf("a page of %d keys says that there are more, want %d", len(page.Keys), limit)
		}
	}
}

func TestList(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		var want []string
		for i := range 150 {
			key := fmt.Sprintf("a/%03d", i)
			v := mustPut(t, co, key, "v")
			if i%3 == 0 {
				if _, _, err := co.Delete(t.Context(), key); err != nil {
					t.Fatal(err)
				}
				continue
			}
			want = append(want, key)
			page, err := co.List(t.Context(), key, "", 9, coordinator.ReadOptions{})
			if err != nil || len(page.Keys) != 1 ||
				page.Keys[0] != (coordinator.Listed{Key: key, Version: v}) {
				t.Fatalf("List(%q) = %+v, %v, want it at %v", key, page, err, v)
			}
		}
		mustPut(t, co, "b", "v")
		for _, limit := range []int{1, 7, 100, 1000} {
			if got := listAll(t, co, "a/", limit); !slices.Equal(got, want) {
				t.Errorf("in pages of %d: %d keys, want %d\n%v", limit, len(got), len(want), got)
			}
		}
		if got := listAll(t, co, "", 1000); len(got) != len(want)+1 {
			t.Errorf("%d keys in all, want %d", len(got), len(want)+1)
		}
	})
}

// Values come along, each from one replica. Only large ones have to be read.
func TestListBringsValues(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for i := range 50 {
			mustPut(t, co, fmt.Sprintf("%02d", i), strings.Repeat("v", i+1))
		}
		mustPut(t, co, "large", strings.Repeat("v", record.LargeValue))
		c.messages.Wait()
		page, err := co.List(t.Context(), "", "", 99, coordinator.ReadOptions{Values: true})
		if err != nil || len(page.Keys) != 51 {
			t.Fatalf("List has %d keys, %v, want 51", len(page.Keys), err)
		}
		for i, k := range page.Keys[:50] {
			if k.Record == nil || len(k.Record.Value) != i+1 || k.Record.Version != k.Version {
				t.Errorf("%s has the record %+v, want one with %d bytes", k.Key, k.Record, i+1)
			}
		}
		if page.Keys[50].Record != nil {
			t.Error("a large value came along")
		}
	})
}

// Two of three nodes make a list, whichever they are. If one of them hangs, or lacks much, the third
// one helps out, and no key is read by itself.
func TestAListAsksNoMoreNodesThanItNeeds(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "first", "v")
		c.messages.Wait()
		for range 3 {
			before := c.count(wire.OpList)
			if got := listAll(t, co, "", 1000); len(got) != 1 || c.count(wire.OpList) != before+2 {
				t.Errorf("%d keys, and %d nodes were asked, want 1 and 2", len(got),
					c.count(wire.OpList)-before)
			}
		}
		c.nodes["c"].refuseWrites(wire.Full)
		for i := range 100 {
			mustPut(t, co, fmt.Sprint(i), "v")
		}
		c.messages.Wait()
		reads := c.count(wire.OpRead)
		for range 3 {
			if got := listAll(t, co, "", 1000); len(got) != 101 || c.count(wire.OpRead) != reads {
				t.Errorf("with a node that lacks 100 keys: %d keys, and %d reads, want 101 and none",
					len(got), c.count(wire.OpRead)-reads)
			}
		}
		c.set("b", func(n *testNode) { n.mute = true })
		for range 3 {
			began := time.Now()
			if got := listAll(t, co, "first", 1000); len(got) != 1 || time.Since(began) > time.Second {
				t.Errorf("with a node that hangs: %d keys after %v", len(got), time.Since(began))
			}
		}
	})
}

// What a list shows, the next read finds, even if only one replica held it.
func TestListShowsNothingThatCanStillBeLost(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{Timeout: 500 * time.Millisecond})
		for _, id := range []string{"b", "c"} {
			c.nodes[id].refuseWrites(wire.Full)
		}
		if _, err := co.Put(t.Context(), valued("k", "half")); err == nil {
			t.Fatal("a write that one replica took was acknowledged")
		}
		for _, id := range []string{"b", "c"} {
			c.nodes[id].refuseWrites(0)
		}
		c.set("c", func(n *testNode) { n.down = true }) // so that a, which holds it, is asked
		if got := listAll(t, co, "", 9); !slices.Equal(got, []string{"k"}) {
			t.Fatalf("List = %q, want k", got)
		}
		c.set("c", func(n *testNode) { n.down = false })
		c.set("a", func(n *testNode) { n.down = true })
		wantValue(t, co, "k", "half")
	})
}

func TestListIsWholeOrAnError(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		c.set("a", func(n *testNode) { n.down = true })
		if got := listAll(t, co, "", 9); len(got) != 1 {
			t.Errorf("List = %q without one node, want k", got)
		}
		c.set("b", func(n *testNode) { n.down = true })
		page, err := co.List(t.Context(), "", "", 9, coordinator.ReadOptions{})
		if len(page.Keys) > 0 {
			t.Errorf("half a list: %+v", page)
		}
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "a refused the connection")
	})
}

// All slots have just moved to nodes that hold nothing yet.
func TestListWhileSlotsMove(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		var want []string
		for i := range 40 {
			want = append(want, fmt.Sprintf("%02d", i))
			mustPut(t, co, want[i], "v")
		}
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
		}
		c.moveTo("d", "e", "f")
		began := time.Now()
		if got := listAll(t, co, "", 15); !slices.Equal(got, want) {
			t.Errorf("List = %q, want %q", got, want)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v, as long as a slot takes to move", took)
		}
	})
}

// When a slot moves, all who wait for a prefix read it again at the same moment. Each of those
// lists takes half a megabyte as long as slots move.
func TestListsTakeTurns(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var open, mostOpen atomic.Int64 // requests for lists that are under way
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if n := open.Add(1); n > mostOpen.Load() {
				mostOpen.Store(n)
			}
			time.AfterFunc(time.Millisecond, func() { open.Add(-1) })
			c.deliverAfter(time.Millisecond, m)
		})
		var lists sync.WaitGroup
		for range 500 {
			lists.Go(func() {
				if _, err := co.List(t.Context(), "", "", 9, coordinator.ReadOptions{}); err != nil {
					t.Error(err)
				}
			})
		}
		lists.Wait()
		if most := mostOpen.Load(); most > 200 {
			t.Errorf("nodes were asked for %d lists at a time, want 200 at most", most)
		}
	})
}

// A gateway that has lost touch with Consul lists all keys, though they have moved since.
func TestListWithAnOldPlacement(t *testing.T) {
	tier.CI(t)
	inCluster(t, func(t *testing.T, c *cluster) {
		mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "v")
		for _, id := range []string{"d", "e", "f"} {
			c.add(id)
			c.start(id)
		}
		c.passing(c.ids...)
		old := c.view.Load()
		clock := record.NewClock(time.Now, 2, 5*time.Second)
		co := c.newCoordinator(func() *placement.View { return old }, c, clock,
			coordinator.Options{})
		c.moveTo("d", "e", "f")
		c.wantInSync(time.Minute)
		time.Sleep(time.Minute) // fake time, for all other slots
		if got := listAll(t, co, "", 9); !slices.Equal(got, []string{"k"}) {
			t.Errorf("List = %q, want k", got)
		}
	})
}

// A busy gateway hears of a placement a moment after the nodes. Its lists wait for that, rather than
// each read a key in every slot that has moved.
func TestAListWaitsForAPlacementThatIsOnItsWay(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "v")
		c.add("d")
		c.start("d")
		c.passing(c.ids...)
		old := c.view.Load()
		c.moveTo("a", "b", "d")
		c.wantInSync(time.Minute)
		time.Sleep(time.Minute) // fake time, for all other slots
		var reads atomic.Int64
		arrives, peers := time.Now().Add(60*time.Millisecond), interceptor{c, func(m message) {
			if m.Op == wire.OpRead {
				reads.Add(1)
			}
			c.deliver(m)
		}}
		co := c.newCoordinator(func() *placement.View {
			if time.Now().Before(arrives) {
				return old
			}
			return c.view.Load()
		}, peers, record.NewClock(time.Now, 2, 5*time.Second), coordinator.Options{})
		if got := listAll(t, co, "", 9); !slices.Equal(got, []string{"k"}) || reads.Load() > 0 {
			t.Errorf("List = %q after %d reads, want k and none", got, reads.Load())
		}
	})
}

// d replaces c, and a dies and is evicted before d has heard of the slot. Only b and d are left of the set in between.
func TestAListCountsANewReplicaThatHasSkippedAnEpoch(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, slot := c.coordinator(1, 0, coordinator.Options{}), hashring.SlotOf("k")
		mustPut(t, co, "k", "v")
		c.kill("a")
		c.add("d")
		c.moveTo("a", "b", "d")
		c.moveTo("b", "c", "d")
		c.scansFail.Store(true)
		c.start("d")
		c.passing("b", "c", "d")
		for _, id := range []string{"b", "c", "d"} {
			c.tell(t, id, &wire.Request{Op: wire.OpHandoff, ReplicaSet: c.view.Load().ReplicaSet(slot), Slot: slot})
		}
		began := time.Now()
		if got := listAll(t, co, "", 15); !slices.Equal(got, []string{"k"}) || time.Since(began) > 100*time.Millisecond {
			t.Errorf("List = %q after %v, want k without a wait for the handoff", got, time.Since(began))
		}
		if c.nodes["d"].real.State(slot).Ready() {
			t.Error("the list has ended only after the handoff")
		}
	})
}
