package coordinator_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// preempt has a node promise another gateway's ballot for "k", which is so far ahead.
func (c *cluster) preempt(id string, ahead time.Duration) {
	promised := make(chan wire.Response, 1)
	c.nodes[id].under().Handle(&wire.Request{Op: wire.OpPrepare, Key: "k",
		ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k")), Ballot: versionIn(ahead, 9),
	}, func(resp wire.Response) { promised <- resp })
	if resp := <-promised; resp.Status != wire.OK {
		c.t.Errorf("the other gateway's prepare gets %v from %s", resp.Status, id)
	}
}

// wantPromptWrite checks that a conditional write of "k" succeeds without a long wait.
func wantPromptWrite(t *testing.T, co *coordinator.Coordinator) {
	t.Helper()
	began := time.Now()
	_, err := overwrite(t.Context(), co, 2)
	if took := time.Since(began); err != nil || took > 200*time.Millisecond { // fake time
		t.Errorf("the next write ends after %v with %v", took, err)
	}
}

// A write yields its turn, since c is slow to reject its accept. Its second accept is in doubt, and it
// needs the turn to look that up. The write that has the turn by then needs the gate.
func TestNobodyWaitsForTheTurnWithTheGateClosed(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(0, 0)
		inDoubt := make(chan struct{})
		c.set("c", func(n *testNode) { n.delay = 40 * time.Millisecond })
		for _, id := range c.ids {
			var accepts atomic.Int32
			c.nodes[id].before(wire.OpAccept, func() {
				switch n := accepts.Add(1); {
				case n == 1:
					c.preempt(id, time.Second)
					c.set(id, func(n *testNode) { n.delay = 0 })
				case n == 2 && id == "a":
					close(inDoubt)
				case n == 2:
					c.preempt(id, 2*time.Second)
				}
			})
		}
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = overwrite(t.Context(), co, 1) })
		<-inDoubt
		wantPromptWrite(t, co)
	})
}

// The key's epoch ends between a prepare and its accept, and c is frozen. The accept waits for c, and
// the next write doesn't wait for that.
func TestAnAcceptOfAnEndedEpochHoldsUpNoOther(t *testing.T) {
	for _, moved := range [][]string{{"a", "b"}, {"b"}} {
		t.Run(fmt.Sprint(moved), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.connected(0, 0)
				later := *c.view.Load().ReplicaSet(hashring.SlotOf("k"))
				later.Epoch++
				c.set("c", func(n *testNode) { n.deaf = true })
				var first, ended sync.WaitGroup
				defer first.Wait()
				for _, id := range moved {
					ended.Add(1)
					c.nodes[id].before(wire.OpAccept, sync.OnceFunc(func() {
						c.nodes[id].promise(&later)
						ended.Done()
					}))
				}
				first.Go(func() { _, _ = overwrite(t.Context(), co, 1) })
				ended.Wait()
				time.Sleep(5 * time.Millisecond) // fake time
				c.nodes["a"].promise(&later)
				wantPromptWrite(t, co)
			})
		})
	}
}

// refusing answers every request with one status.
type refusing wire.Status

// Handle implements wire.Handler.
func (s refusing) Handle(_ *wire.Request, respond func(wire.Response)) {
	respond(wire.Response{Status: wire.Status(s)})
}

// a takes an accept, b has promised a later ballot meanwhile, and the disk of c is full. The accept
// tries c again and again, and the next write doesn't wait for that.
func TestAnAcceptThatWaitsForAFullDiskHoldsUpNoOther(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(0, 0)
		c.set("c", func(n *testNode) { n.replica = refusing(wire.Full) })
		preempted := make(chan struct{})
		c.nodes["b"].before(wire.OpAccept, sync.OnceFunc(func() {
			c.preempt("b", time.Second)
			close(preempted)
		}))
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = overwrite(t.Context(), co, 1) })
		<-preempted
		wantPromptWrite(t, co)
	})
}

// a takes what is stored again, b has promised a later ballot meanwhile, and c refuses at once while it
// still passes its check. Another ballot gets through without c.
func TestStoringAgainWaitsForNoReplicaThatRefuses(t *testing.T) {
	for name, fault := range map[string]func(*testNode){
		"dead":     func(n *testNode) { n.down = true },
		"starting": func(n *testNode) { n.replica = refusing(wire.NotReady) },
		"full":     func(n *testNode) { n.replica = refusing(wire.Full) },
	} {
		for step, op := range map[string]wire.Op{"repair": wire.OpWriteBack, "ballot": wire.OpAccept} {
			t.Run(name+", "+step, func(t *testing.T) {
				inCluster(t, func(t *testing.T, c *cluster) {
					co, held := c.connected(0, 0), valued("k", "v")
					held.Version = versionIn(0, 8)
					c.tell(t, "a", &wire.Request{Op: wire.OpWrite, Key: "k", Record: held,
						ReplicaSet: c.view.Load().ReplicaSet(hashring.SlotOf("k"))})
					c.set("c", fault)
					c.nodes["b"].before(op, sync.OnceFunc(func() { c.preempt("b", time.Second) }))
					began := time.Now()
					var got record.Record
					var err error
					if op == wire.OpWriteBack {
						got, err = co.Get(t.Context(), "k", coordinator.ReadOptions{})
					} else {
						got, _, err = co.Change(t.Context(), "k",
							func(record.Record) *record.Record { return nil })
					}
					took := time.Since(began) // fake time
					if err != nil || string(got.Value) != "v" || took > 200*time.Millisecond {
						t.Errorf("found %q after %v with %v", got.Value, took, err)
					}
				})
			})
		}
	}
}
