package coordinator_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// inCluster runs a test over a cluster of three nodes in fake time.
func inCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t, 1, 3, "a", "b", "c")) })
}

// valued returns a record to be put.
func valued(key, value string) record.Record {
	return record.Record{Key: key, Value: []byte(value)}
}

func mustPut(t *testing.T, co *coordinator.Coordinator, key, value string) record.Version {
	t.Helper()
	v, err := co.Put(t.Context(), record.Record{Key: key, Value: []byte(value), Type: "text/plain"})
	if err != nil {
		t.Fatalf("Put(%q): %v", key, err)
	}
	return v
}

func wantValue(t *testing.T, co *coordinator.Coordinator, key, want string) {
	t.Helper()
	rec, err := co.Get(t.Context(), key, coordinator.ReadOptions{})
	if err != nil || !rec.Exists() || string(rec.Value) != want {
		t.Fatalf("Get(%q) = %q, %v, want %q", key, rec.Value, err, want)
	}
}

func wantAbsent(t *testing.T, co *coordinator.Coordinator, key string) {
	t.Helper()
	rec, err := co.Get(t.Context(), key, coordinator.ReadOptions{})
	if err != nil || rec.Exists() {
		t.Fatalf("Get(%q) = %q, %v, want it absent", key, rec.Value, err)
	}
}

// wantError checks what a failed request says about itself.
func wantError(t *testing.T, err, sentinel error, none bool, words ...string) {
	t.Helper()
	var e *coordinator.Error
	if !errors.As(err, &e) || !errors.Is(err, sentinel) || e.NoEffect != none {
		t.Fatalf("error %+v, want %v with none=%v", err, sentinel, none)
	}
	for _, w := range words {
		if !strings.Contains(e.Detail, w) {
			t.Errorf("detail %q lacks %q", e.Detail, w)
		}
	}
}

func (c *cluster) holders(key string) (ids []string) {
	for id, n := range c.nodes {
		if _, ok := n.store.Head(key); ok {
			ids = append(ids, id)
		}
	}
	return ids
}

func TestPutGetDelete(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		one, two := c.coordinator(1, 0, coordinator.Options{}),
			c.coordinator(2, -time.Minute, coordinator.Options{})
		wantAbsent(t, one, "k")
		first := mustPut(t, one, "k", "v1")
		wantValue(t, two, "k", "v1")
		second := mustPut(t, two, "k", "v2") // its clock is a minute behind
		if !second.After(first) {
			t.Fatalf("second write has version %v, not after %v", second, first)
		}
		wantValue(t, one, "k", "v2")
		if v, deleted, err := one.Delete(t.Context(), "k"); err != nil || !deleted ||
			!v.After(second) {
			t.Fatalf("Delete = %v, %v, %v, want a later version and true", v, deleted, err)
		}
		wantAbsent(t, two, "k")
		if _, deleted, err := two.Delete(t.Context(), "k"); err != nil || deleted {
			t.Fatalf("second Delete = %v, %v, want false", deleted, err)
		}
	})
}

func TestDeleteOfAnAbsentKeyWritesNothing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		if _, deleted, err := co.Delete(t.Context(), "k"); err != nil || deleted {
			t.Fatalf("Delete = %v, %v", deleted, err)
		}
		c.messages.Wait()
		if ids := c.holders("k"); len(ids) > 0 {
			t.Errorf("%v hold a tombstone of a key that never was", ids)
		}
	})
}

func TestEmptyValueExists(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "")
		wantValue(t, co, "k", "")
	})
}

func TestOneOwnerInTroubleCostsNothing(t *testing.T) {
	for name, trouble := range map[string]func(*testNode){
		"down": func(n *testNode) { n.down = true },
		"slow": func(n *testNode) { n.delay = time.Second },
		"mute": func(n *testNode) { n.mute = true },
		"deaf": func(n *testNode) { n.deaf = true },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				for _, id := range []string{"a", "b", "c"} {
					c.set(id, trouble)
					c.beginReadsAt(id)
					start := time.Now()
					mustPut(t, co, "k", "of "+id)
					wantValue(t, co, "k", "of "+id)
					// two hedges of 15 ms and a few round trips of 0.8 ms, in fake time
					if took := time.Since(start); took > 60*time.Millisecond {
						t.Errorf("with %s %s, a put and a get took %v", id, name, took)
					}
					c.set(id, func(n *testNode) {
						n.down, n.mute, n.deaf, n.delay = false, false,
							false, 0
					})
				}
			})
		})
	}
}

func TestOwnersThatDoNotPassAreNotAsked(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		c.passing("a", "c")
		mustPut(t, co, "k", "v")
		wantValue(t, co, "k", "v")
		if _, err := co.List(t.Context(), "", "", 10, coordinator.ReadOptions{}); err != nil {
			t.Error(err)
		}
		if _, err := co.PutIf(t.Context(), valued("k", "w"), present); err != nil {
			t.Error(err)
		}
		c.messages.Wait()
		if got := c.nodes["b"].got; len(got) > 0 {
			t.Errorf("b does not pass and was asked %v", got)
		}
	})
}

func present(held record.Record) bool { return held.Exists() }

// Consul may be wrong about nodes, or say something else than whether they serve.
func TestOwnersThatDoNotPassServeAKeyThatNeedsThem(t *testing.T) {
	type node = func(*testNode)
	dead, mute := func(n *testNode) { n.down = true }, func(n *testNode) { n.mute = true }
	for name, tt := range map[string]struct {
		passing string
		a       node // what is wrong with a, if anything
	}{
		"one passes":                        {"c", nil},
		"none passes":                       {"", nil},
		"one that passes is dead":           {"a c", dead},
		"one that passes hangs":             {"a c", mute},
		"one that doesn't pass is dead":     {"c", dead},
		"one is dead, and none of all pass": {"", dead},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				c.passing(strings.Fields(tt.passing)...)
				if tt.a != nil {
					c.set("a", tt.a)
				}
				start := time.Now()
				mustPut(t, co, "k", "v")
				wantValue(t, co, "k", "v")
				if _, err := co.PutIf(t.Context(), valued("k", "w"), present); err != nil {
					t.Errorf("PutIf: %v", err)
				}
				page, err := co.List(t.Context(), "", "", 10, coordinator.ReadOptions{})
				if err != nil || len(page.Keys) != 1 {
					t.Errorf("List = %v, %v, want one key", page.Keys, err)
				}
				if _, deleted, err := co.Delete(t.Context(), "k"); err != nil || !deleted {
					t.Errorf("Delete = %v, %v", deleted, err)
				}
				if took := time.Since(start); took > time.Second {
					t.Errorf("five operations took %v", took)
				}
			})
		})
	}
}

// Say all nodes fail another team's check, and the disk of one is stuck.
func TestASilentNodeIsAskedLastOfThoseThatDoNotPass(t *testing.T) {
	for _, id := range []string{"a", "b", "c"} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{})
			c.passing()
			c.set(id, func(n *testNode) { n.mute, n.silent = true, true })
			mustPut(t, co, "k", "v")
			wantValue(t, co, "k", "v")
			c.messages.Wait()
			if got := c.nodes[id].got; len(got) > 0 {
				t.Errorf("%s is silent and was asked %v", id, got)
			}
		})
	}
}

// Waiting for two seconds would only keep clients from trying elsewhere.
func TestNodesThatAllCallDeadFailAtOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.passing("c")
		for _, id := range []string{"a", "b"} {
			c.set(id, func(n *testNode) { n.down = true })
		}
		start := time.Now()
		_, err := co.Put(t.Context(), valued("k", "w"))
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "a refused the connection",
			"b refused the connection")
		_, err = co.Get(t.Context(), "k", coordinator.ReadOptions{})
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "a refused the connection")
		if took := time.Since(start); took > 50*time.Millisecond {
			t.Errorf("two requests failed after %v, want at once", took)
		}
		if rec, err := co.Get(t.Context(), "k", coordinator.ReadOptions{Stale: true}); err != nil ||
			string(rec.Value) != "v" {
			t.Errorf("stale Get = %q, %v, want the answer of one replica", rec.Value, err)
		}
		for _, id := range []string{"a", "b"} { // their disks are broken, and they say so
			c.set(id, func(n *testNode) { n.down = false })
			c.nodes[id].refuseWrites(wire.Failed)
		}
		start = time.Now()
		if _, err := co.Put(t.Context(), valued("k", "w")); err == nil {
			t.Error("a write is acknowledged that only c has stored")
		}
		if took := time.Since(start); took > 50*time.Millisecond {
			t.Errorf("a request to broken nodes failed after %v, want at once", took)
		}
	})
}

func TestSilentOwnersAreAskedLast(t *testing.T) {
	fromEachReplica(t, func(t *testing.T, c *cluster, _ string, _ []string) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		c.set("a", func(n *testNode) { n.silent, n.delay = true, time.Second; clear(n.got) })
		wantValue(t, co, "k", "v")
		if n := c.nodes["a"].got[wire.OpRead]; n > 0 {
			t.Errorf("a is silent and was asked %d times, though b and c suffice", n)
		}
	})
}

// A node asks itself for the value, and others for what version they hold, whatever its place among
// the replicas.
func TestTheValueComesFromHere(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "v")
		c.messages.Wait()
		for _, here := range []string{"a", "b", "c"} {
			var asked []string
			co := c.intercepted(2, coordinator.Options{Self: here}, func(m message) {
				if m.Op == wire.OpRead && !m.HeadOnly {
					asked = append(asked, m.node)
				}
				c.deliver(m)
			})
			wantValue(t, co, "k", "v")
			if !slices.Equal(asked, []string{here}) {
				t.Errorf("%s asks %v for the value, want itself alone", here, asked)
			}
		}
	})
}

// fetching answers as a node does that enters a slot: it has fetched the key first, or tried to.
type fetching struct {
	wire.Handler
	inVain bool
}

func (f fetching) Handle(req *wire.Request, respond func(wire.Response)) {
	f.Handler.Handle(req, func(resp wire.Response) {
		if f.inVain {
			resp = wire.Response{Status: wire.NotReady, Detail: "fetches too much already"}
		}
		resp.CaughtUp = true
		respond(resp)
	})
}

// A node that had to fetch a key is asked last for a second, and then once, to see.
func TestNodesThatFetchAreAskedLast(t *testing.T) {
	t.Run("fetched", func(t *testing.T) { wantAskedLast(t, false) })
	t.Run("in vain", func(t *testing.T) { wantAskedLast(t, true) })
}

func wantAskedLast(t *testing.T, inVain bool) {
	t.Helper()
	fromEachReplica(t, func(t *testing.T, c *cluster, first string, _ []string) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		c.set(first, func(n *testNode) { n.replica = fetching{n.replica, inVain}; clear(n.got) })
		for second := 1; second <= 2; second++ {
			for range 10 {
				wantValue(t, co, "k", "v")
			}
			c.messages.Wait()
			if n := c.nodes[first].got[wire.OpRead]; n != second {
				t.Errorf("%s was asked %d times in %d seconds, want once a second",
					first, n, second)
			}
			time.Sleep(time.Second) // fake time
		}
	})
}

func TestWriteBelowQuorumIsNotAcknowledged(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		// the query finds two replicas, the write only one
		c.set("a", func(n *testNode) { n.down = true })
		c.nodes["b"].refuseWrites(wire.Full)
		_, err := co.Put(t.Context(), valued("k", "v"))
		wantError(t, err, coordinator.ErrQuorumUnavailable, false, "1 of 3", "(2 needed)",
			"a refused the connection", "b answered full")

		c.nodes["c"].refuseWrites(wire.Full)
		start := time.Now()
		_, err = co.Put(t.Context(), record.Record{Key: "other", Value: []byte("v")})
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "0 of 3", "(2 needed)")
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("it took %v to say that two disks are full, want no wait for them", took)
		}
		c.set("a", func(n *testNode) { n.down = false })
		wantAbsent(t, co, "other")
	})
}

// While one replica is slow, one that is full is asked again and again. It is still one: the slow
// one, which refuses at first, may yet take the write.
func TestAFullOwnerCountsOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		c.nodes["b"].refuseWrites(wire.Full)
		c.nodes["c"].refuseWrites(wire.NotReady)
		c.set("c", func(n *testNode) { n.delay = 40 * time.Millisecond })
		time.AfterFunc(60*time.Millisecond, func() { c.nodes["c"].refuseWrites(0) })
		mustPut(t, co, "k", "v")
	})
}

func TestLostAnswersLeaveTheOutcomeUnknown(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for _, id := range []string{"a", "b"} {
			c.nodes[id].loseWriteAnswers(true)
		}
		start := time.Now()
		_, err := co.Put(t.Context(), valued("k", "v"))
		wantError(t, err, coordinator.ErrOutcomeUnknown, false)
		if took := time.Since(start); took > 2100*time.Millisecond {
			t.Errorf("it took %v to say so, want 2 s", took)
		}
		for _, id := range []string{"a", "b"} {
			c.nodes[id].loseWriteAnswers(false)
		}
		wantValue(t, co, "k", "v") // it had happened
	})
}

func TestFailedDiskLeavesTheOutcomeUnknown(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for _, id := range []string{"a", "b"} {
			c.nodes[id].refuseWrites(wire.Failed)
		}
		_, err := co.Put(t.Context(), valued("k", "v"))
		wantError(t, err, coordinator.ErrOutcomeUnknown, false)
	})
}

func TestOverloadIsAnsweredAtOnce(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for _, id := range []string{"a", "b", "c"} {
			c.nodes[id].refuseWrites(wire.Overloaded)
		}
		start := time.Now()
		_, err := co.Put(t.Context(), valued("k", "v"))
		wantError(t, err, limits.ErrOverloaded, true)
		if took := time.Since(start); took > 50*time.Millisecond {
			t.Errorf("it took %v, want less than 50 ms", took)
		}
	})
}

// A replica that is overloaded isn't asked again, and the others are, whoever of them refuses
// first.
func TestOverloadOfOneIsNotThatOfOthers(t *testing.T) {
	for name, delay := range map[string]time.Duration{"before it": 0,
		"after it": 5 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				c.set("a", func(n *testNode) { n.delay = 100 * time.Millisecond })
				c.set("b", func(n *testNode) { n.delay = 2 * time.Millisecond })
				c.nodes["b"].refuseWrites(wire.Overloaded)
				c.set("c", func(n *testNode) { n.delay = delay })
				c.nodes["c"].refuseWrites(wire.NotReady)
				time.AfterFunc(20*time.Millisecond, func() { c.nodes["c"].refuseWrites(0) })
				mustPut(t, co, "k", "v")
				c.messages.Wait()
				if n := c.nodes["b"].got[wire.OpWrite]; n != 1 {
					t.Errorf("b is overloaded and was asked %d times, want once", n)
				}
			})
		})
	}
}

func TestTransientRefusalIsTriedAgain(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for _, id := range []string{"a", "b", "c"} {
			c.kill(id)
		}
		time.AfterFunc(300*time.Millisecond, func() {
			for _, id := range []string{"a", "b", "c"} {
				c.start(id)
			}
		})
		mustPut(t, co, "k", "v")
		wantValue(t, co, "k", "v")
	})
}

// One replica hangs, and another has only just come back. That one refuses at first, and must be
// asked again: the one that hangs never says that it won't answer.
func TestRefusalIsTriedAgainWhileAnotherOwnerHangs(t *testing.T) {
	const back = 150 * time.Millisecond
	for name, operate := range map[string]func(t *testing.T, co *coordinator.Coordinator){
		"put":    func(t *testing.T, co *coordinator.Coordinator) { mustPut(t, co, "k", "new") },
		"get":    func(t *testing.T, co *coordinator.Coordinator) { wantValue(t, co, "k", "old") },
		"delete": func(t *testing.T, co *coordinator.Coordinator) { co.Delete(t.Context(), "k") },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.coordinator(1, 0, coordinator.Options{})
				mustPut(t, co, "k", "old")
				c.messages.Wait()
				c.set("a", func(n *testNode) { n.deaf = true })
				c.set("b", func(n *testNode) { n.down = true })
				time.AfterFunc(back, func() { c.set("b", func(n *testNode) { n.down = false }) })
				began := time.Now()
				operate(t, co)
				if took := time.Since(began); took < back || took > 2*back {
					t.Errorf("it took %v, and a quorum could answer after %v", took, back)
				}
			})
		})
	}
}

// A read that finds the newest record on too few replicas brings it to others before it returns it.
func TestReadRepairsBeforeItAnswers(t *testing.T) {
	fromEachReplica(t, func(t *testing.T, c *cluster, first string, _ []string) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "old")
		c.messages.Wait()
		for id, n := range c.nodes {
			if id != first {
				n.refuseWrites(wire.Full)
			}
		}
		if _, err := co.Put(t.Context(), valued("k", "new")); err == nil {
			t.Fatal("a write that one replica took was acknowledged")
		}
		for _, n := range c.nodes {
			n.refuseWrites(0)
		}
		wantValue(t, co, "k", "new")
		want, _ := c.nodes[first].store.Head("k")
		holding := 0
		for _, n := range c.nodes {
			if h, _ := n.store.Head("k"); h.Version == want.Version {
				holding++
			}
		}
		if holding < 2 {
			t.Errorf("the value was returned while %d replicas held it", holding)
		}
		c.set(first, func(n *testNode) { n.down = true })
		wantValue(t, co, "k", "new")
	})
}

// The other replicas promise a ballot before the read repair reaches them, and so refuse it.
func TestARefusedReadRepairDoesNotCount(t *testing.T) {
	fromEachReplica(t, func(t *testing.T, c *cluster, holder string, others []string) {
		v := mustPut(t, c.coordinator(1, 0, coordinator.Options{}), "k", "old")
		c.messages.Wait()
		c.store(t, wire.OpWrite, record.Version{HLC: v.HLC + 1<<20, Writer: v.Writer}, "new", holder)
		interrupted := false
		co := c.interruptedAt(wire.OpWriteBack, func(*wire.Request) {
			interrupted = true
			c.preempt(others[0], time.Second)
			c.preempt(others[1], time.Second)
		})
		first, err := co.Get(t.Context(), "k", coordinator.ReadOptions{})
		if err != nil || !interrupted {
			t.Fatalf("the read ends with %v; it has tried to repair: %v", err, interrupted)
		}
		c.set(holder, func(n *testNode) { n.down = true })
		wantValue(t, co, "k", string(first.Value))
	})
}

// The newest value may stay behind when it was asked of a replica that has an older one.
func TestNewestValueIsFetchedWhenOnlyItsVersionCame(t *testing.T) {
	fromEachReplica(t, func(t *testing.T, c *cluster, first string, _ []string) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "old")
		c.messages.Wait()
		c.set(first, func(n *testNode) { n.down = true })
		mustPut(t, co, "k", "new")
		c.messages.Wait()
		c.set(first, func(n *testNode) { n.down = false })
		wantValue(t, co, "k", "new")
	})
}

func TestFollowsAnOwnerIntoALaterConfig(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		config := c.view.Load().ReplicaSet(c.view.Load().Slot("k"))
		later := &placement.ReplicaSet{Epoch: config.Epoch + 1, Nodes: config.Nodes}
		for _, n := range c.nodes {
			n.promise(later)
		}
		wantValue(t, co, "k", "v")
		mustPut(t, co, "k", "w")
		wantValue(t, co, "k", "w")
	})
}

// A write that one replica took before the key moved, and one of the new replicas after that, is
// held by no quorum of either.
func TestCopiesInTwoConfigsAreNoQuorum(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		later := &placement.ReplicaSet{Epoch: 1}
		for _, n := range c.placed(c.join("d", "e", "f")) {
			later.Nodes = append(later.Nodes, placement.Identity(n.ID, n.Disk))
		}
		c.passing(c.ids...)
		for _, id := range []string{"b", "c"} { // they answer after a
			n := c.nodes[id]
			n.before(wire.OpWrite, func() {
				n.under().Handle(&wire.Request{Op: wire.OpHandoff, ReplicaSet: later, Key: "k"},
					func(wire.Response) {})
			})
			c.set(id, func(n *testNode) { n.delay = 5 * time.Millisecond })
		}
		for _, id := range []string{"e", "f"} {
			c.set(id, func(n *testNode) { n.deaf = true })
		}
		co := c.coordinator(1, 0, coordinator.Options{})
		_, err := co.Put(t.Context(), valued("k", "v"))
		wantError(t, err, coordinator.ErrOutcomeUnknown, false)
	})
}

func TestClientThatGoesAwayIsNotWaitedForLong(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		for _, n := range c.nodes {
			n.mu.Lock()
			n.deaf = true
			n.mu.Unlock()
		}
		for name, gone := range map[string]func() (context.Context, context.CancelFunc){
			"at a deadline": func() (context.Context, context.CancelFunc) {
				return context.WithTimeout(t.Context(), 100*time.Millisecond)
			},
			"at any time": func() (context.Context, context.CancelFunc) {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(100*time.Millisecond, cancel)
				return ctx, cancel
			},
		} {
			ctx, cancel := gone()
			defer cancel()
			start := time.Now()
			if _, err := co.Get(ctx, "k", coordinator.ReadOptions{}); err == nil {
				t.Fatalf("gone %s: Get without any answer returned one", name)
			}
			if took := time.Since(start); took > 210*time.Millisecond {
				t.Errorf("gone %s: it took %v, 100 ms of them before the client had gone",
					name, took)
			}
		}
	})
}

func TestRunawayClockWritesNothingAndDragsNobody(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		fast := c.coordinator(1, time.Hour, coordinator.Options{})
		_, err := fast.Put(t.Context(), valued("k", "v"))
		wantError(t, err, coordinator.ErrQuorumUnavailable, true, "clock")

		// one node's clock ran ahead as well, and took it
		c.nodes["a"].clock.skew.Store(int64(time.Hour))
		_, err = fast.Put(t.Context(), valued("k", "far"))
		wantError(t, err, coordinator.ErrQuorumUnavailable, false)
		co := c.coordinator(2, 0, coordinator.Options{})
		c.beginReadsAt("a")
		wantValue(t, co, "k", "far") // it had come to one replica, and so may come to all
		mustPut(t, co, "k", "near")  // or the key could not be written for an hour
		wantValue(t, co, "k", "near")
		if v := mustPut(t, co, "other", "x"); v.Time().After(time.Now().Add(5 * time.Second)) {
			t.Errorf("another key got version %v, dragged along", v.Time())
		}
	})
}

// A version from the future lies at one of the two replicas that are there. The other one takes a
// ballot above it, as it takes a write.
func TestCompareAndSetFollowsAVersionFromTheFuture(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.nodes["a"].clock.skew.Store(int64(time.Hour))
		ahead := c.coordinator(1, time.Hour, coordinator.Options{})
		if _, err := ahead.Put(t.Context(), valued("k", "far")); err == nil {
			t.Fatal("a write that one replica took was acknowledged")
		}
		c.nodes["a"].clock.skew.Store(0)
		c.set("c", func(n *testNode) { n.down = true })
		co := c.coordinator(2, 0, coordinator.Options{})
		isFar := func(present record.Record) bool { return string(present.Value) == "far" }
		if _, err := co.PutIf(t.Context(), valued("k", "next"), isFar); err != nil {
			t.Fatalf("PutIf = %v", err)
		}
		wantValue(t, co, "k", "next")
	})
}

func TestNoRing(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		c.view.Store(nil)
		_, err := co.Get(t.Context(), "k", coordinator.ReadOptions{})
		wantError(t, err, coordinator.ErrNoRing, true)
		// If nodes have another -replicas, say, there will never be a ring.
		if !strings.Contains(err.Error(), "/health-check") {
			t.Errorf("%v, want to be sent to /health-check", err)
		}
		_, err = co.Put(t.Context(), record.Record{Key: "k"})
		wantError(t, err, coordinator.ErrNoRing, true)
	})
}

func TestSmallClusters(t *testing.T) {
	for _, ids := range [][]string{{"a"}, {"a", "b"}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 3, ids...)
			co := c.coordinator(1, 0, coordinator.Options{})
			mustPut(t, co, "k", "v")
			wantValue(t, co, "k", "v")
			c.messages.Wait()
			if n := len(c.holders("k")); n != len(ids) {
				t.Errorf("%d nodes: %d hold the key", len(ids), n)
			}
		})
	}
}

func TestCheckQuorums(t *testing.T) {
	for _, tt := range []struct {
		n, w int
		want string // words of the error, empty for none
	}{
		{3, 2, ""}, {3, 3, ""}, {1, 1, ""}, {2, 2, ""}, {5, 3, ""}, {4, 3, ""}, {3, 0, ""},
		{2, 3, "-write-quorum 3 exceeds -replicas 2"},
		{3, 1, "-write-quorum 1 is no majority of -replicas 3"},
		{0, 0, "-replicas 0"}, {3, -1, "want at least 2"},
	} {
		err := coordinator.CheckQuorums(tt.n, tt.w)
		if (err == nil) != (tt.want == "") || (err != nil &&
			!strings.Contains(err.Error(), tt.want)) {
			t.Errorf("CheckQuorums(%d, %d) = %v, want %q", tt.n, tt.w, err, tt.want)
		}
	}
}
