package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/oracle"
	"ringkv/integration/harness/tier"
)

// ordered delivers the requests to each node in the order in which they were sent, as a connection
// does, and tells which nodes are heard.
type ordered struct {
	*cluster
	way    time.Duration // that a request takes
	jitter time.Duration // that it may take besides

	mu   sync.Mutex               // guards last
	last map[string]chan struct{} // closed once the node has the latest request
}

// Send implements coordinator.Peers.
func (o *ordered) Send(id, _ string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	n := o.nodes[id]
	n.mu.Lock()
	n.got[req.Op]++
	handler, down, lost, delay := n.replica, n.down, n.deaf, n.delay
	n.mu.Unlock()
	if down {
		to <- wire.Reply{Node: id, Err: fmt.Errorf("refused the connection: %w", wire.ErrNotSent)}
		return
	}
	timedOut := time.AfterFunc(time.Until(deadline)+time.Millisecond, func() {
		to <- wire.Reply{Node: id, Err: fmt.Errorf("%w: %w", wire.ErrNoAnswer, wire.ErrBacklog)}
	})
	if lost {
		return
	}
	o.mu.Lock()
	before, handed := o.last[id], make(chan struct{})
	o.last[id] = handed
	o.mu.Unlock()
	o.messages.Add(1)
	go func() {
		defer close(handed)
		if time.Sleep(o.way + time.Duration(o.random()*float64(o.jitter))); before != nil { // fake time
			<-before
		}
		handler.Handle(req, func(resp wire.Response) {
			time.AfterFunc(o.way+delay, func() {
				defer o.messages.Done()
				if timedOut.Stop() {
					to <- wire.Reply{Node: id, Response: resp}
				}
			})
		})
	}()
}

// Unheard implements coordinator.Peers.
func (o *ordered) Unheard(id string) time.Duration {
	n := o.nodes[id]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.down || n.deaf {
		return math.MaxInt64
	}
	return 0
}

// connected returns a coordinator with connections of its own.
func (c *cluster) connected(writer int, timeout time.Duration) *coordinator.Coordinator {
	c.t.Helper()
	return c.distant(writer, time.Millisecond, timeout)
}

// distant is connected for a coordinator whose messages take at least way to arrive.
func (c *cluster) distant(writer int, way, timeout time.Duration) *coordinator.Coordinator {
	c.t.Helper()
	peers := &ordered{cluster: c, way: way + time.Duration(writer)*time.Microsecond,
		last: map[string]chan struct{}{}}
	if writer > 0 { // so that the requests of different gateways reach the nodes in different orders
		peers.jitter = way
	}
	return c.newCoordinator(c.view.Load, peers,
		record.NewClock(time.Now, uint64(writer+1), 5*time.Second),
		coordinator.Options{Timeout: timeout})
}

// A use is what a client does with the one key. It returns how many values it has stored.
type use func(ctx context.Context, co *coordinator.Coordinator, client int) (stored int, err error)

func increment(ctx context.Context, co *coordinator.Coordinator, client int) (int, error) {
	held, err := co.Get(ctx, "k", coordinator.ReadOptions{})
	if err != nil {
		return 0, err
	}
	_, err = co.PutIf(ctx, valued("k", fmt.Sprint(client)), unchanged(held))
	if errors.Is(err, coordinator.ErrPreconditionFailed) {
		return 0, nil
	}
	return 1, err
}

func overwrite(ctx context.Context, co *coordinator.Coordinator, client int) (int, error) {
	_, err := co.PutIf(ctx, valued("k", fmt.Sprint(client)), func(record.Record) bool { return true })
	return 1, err
}

// amidPuts has one client write with a condition, and all others without.
func amidPuts(ctx context.Context, co *coordinator.Coordinator, client int) (int, error) {
	if client == 0 {
		return overwrite(ctx, co, client)
	}
	time.Sleep(time.Duration(client) * 37 * time.Microsecond) // fake time; not all in step
	_, err := co.Put(ctx, valued("k", fmt.Sprint(client)))
	return 0, err
}

// crowd has clients use one key without a pause, and returns how many values they stored.
func crowd(t *testing.T, gateways, clients int, long time.Duration, do use) (stored int) {
	var count atomic.Int64
	inCluster(t, func(t *testing.T, c *cluster) {
		var all []*coordinator.Coordinator
		for i := range gateways {
			all = append(all, c.connected(i, 500*time.Millisecond))
		}
		var running sync.WaitGroup
		end := time.Now().Add(long)
		for i := range clients {
			running.Go(func() {
				for time.Now().Before(end) {
					n, err := do(t.Context(), all[i%gateways], i)
					switch {
					case err == nil && time.Now().Before(end):
						count.Add(int64(n))
					case err == nil:
					case strings.Contains(err.Error(), "down"),
						gateways == 1 && !errors.Is(err, limits.ErrOverloaded):
						t.Errorf("all nodes are up, and a client gets %v", err)
						return
					}
				}
			})
		}
		running.Wait()
	})
	return int(count.Load())
}

// However many clients want to write one key, about as many conditional writes get through.
func TestCrowdsOnOneKey(t *testing.T) {
	tier.CI(t)
	for _, row := range []struct {
		name              string
		do                use
		gateways, clients int
		long              time.Duration
		least             float64 // of what one client alone stores
	}{
		{"read, then compare-and-set", increment, 1, 50, 200 * time.Millisecond, 0.7},
		{"conditions that always hold", overwrite, 1, 200, 600 * time.Millisecond, 0.95},
		{"amid plain writes", amidPuts, 1, 30, 200 * time.Millisecond, 0.8},
		{"a gateway for each client", overwrite, 30, 30, time.Second, 0.4},
		{"a gateway for each client that reads first", increment, 30, 30, time.Second, 0.25},
	} {
		t.Run(row.name, func(t *testing.T) {
			alone := crowd(t, 1, 1, row.long, row.do)
			together := crowd(t, row.gateways, row.clients, row.long, row.do)
			t.Logf("one client stores %d values, %d clients %d", alone, row.clients, together)
			if float64(together) < row.least*float64(alone) {
				t.Errorf("want %v times as many at least", row.least)
			}
		})
	}
}

// The first client takes a ballot. Those that arrive during its prepare share its result, and those that arrive
// during its accept share one read. Each round takes 2 ms.
func TestFailedConditionsShareARead(t *testing.T) {
	for later, wantReads := range map[time.Duration]int{0: 0, 3 * time.Millisecond: 1} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.connected(0, 0)
			present := mustPut(t, co, "k", "v")
			var clients sync.WaitGroup
			for i := range 200 {
				clients.Go(func() {
					if i > 0 {
						time.Sleep(later + time.Duration(i)*time.Microsecond) // fake time
					}
					_, err := co.PutIf(t.Context(), valued("k", "w"), unchanged(record.Record{}))
					if e, ok := errors.AsType[*coordinator.Error](err); !ok || e.Present != present {
						t.Errorf("PutIf = %v, want a failed condition at %v", err, present)
					}
				})
			}
			clients.Wait()
			if ballots, reads := c.count(wire.OpPrepare)/3, c.count(wire.OpRead)/2; ballots != 1 || reads != wantReads {
				t.Errorf("clients %v after the first: %d ballots and %d reads, want 1 and %d",
					later, ballots, reads, wantReads)
			}
		})
	}
}

// A ballot whose accept was sent before a request began may have been overtaken by the time of that request.
func TestEarlierBallotsAreNotShared(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, other := c.connected(0, 0), c.connected(1, 0)
		mustPut(t, co, "k", "old")
		var first sync.WaitGroup
		defer first.Wait()
		delay := func(d time.Duration) {
			for _, id := range c.ids {
				c.set(id, func(n *testNode) { n.delay = d })
			}
		}
		first.Go(func() { // the answers to its accept are slow to come
			_, _, err := co.Change(t.Context(), "k", func(record.Record) *record.Record {
				delay(50 * time.Millisecond)
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
		time.Sleep(10 * time.Millisecond) // fake time
		delay(0)
		mustPut(t, other, "k", "new")
		held, _, err := co.Change(t.Context(), "k", func(record.Record) *record.Record { return nil })
		if err != nil || string(held.Value) != "new" {
			t.Errorf("Change found %q, %v, after \"new\" was acknowledged", held.Value, err)
		}
	})
}

// Clients that share coordinators, and with them ballots, see one order.
func TestLinearizableWhereBallotsAreShared(t *testing.T) {
	for s := range uint64(max(*seeds/10, 5)) {
		var history *oracle.History
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			history = oracle.NewHistory(func() time.Duration { return time.Since(start) })
			c := newCluster(t, s, 3, "a", "b", "c")
			shared := []*coordinator.Coordinator{c.coordinator(1, 0, coordinator.Options{}),
				c.coordinator(2, time.Millisecond, coordinator.Options{})}
			var clients sync.WaitGroup
			for i := range 6 {
				rng := rand.New(rand.NewPCG(s, uint64(i)))
				clients.Go(func() {
					for n := range 10 {
						if co := shared[i/4]; rng.IntN(2) == 0 {
							compareAndSet(t.Context(), history, co, i, "x", fmt.Sprint(i, ".", n))
						} else {
							meet(t.Context(), history, co, rng, i, n)
						}
					}
				})
			}
			clients.Wait()
		})
		if err := oracle.CheckLinear(history.Ops(), time.Minute); err != nil {
			t.Fatalf("seed %d: %v", s, err)
		}
	}
}

// If all replies are slow, it is the coordinator that is. Only a replica that is slower than another
// one is worth a hedge.
func TestNoHedgesWhileAllRepliesAreSlow(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.connected(0, 0)
		mustPut(t, co, "k", "v")
		for _, base := range []time.Duration{12 * time.Millisecond, 200 * time.Millisecond} {
			for i, id := range c.ids { // 15 ms lie between the replies, or before all
				c.set(id, func(n *testNode) { n.delay = base + base/5*time.Duration(i) })
			}
			before := c.count(wire.OpRead)
			wantValue(t, co, "k", "v")
			if reads := c.count(wire.OpRead) - before; reads != 2 {
				t.Errorf("with replies after %v, %d replicas were asked, want 2", base, reads)
			}
		}
		for _, id := range c.ids {
			c.set(id, func(n *testNode) { n.deaf = true })
			wantValue(t, co, "k", "v")
			c.set(id, func(n *testNode) { n.deaf = false })
		}
	})
}

// Throttled nodes answer at any time within their period, so one reply often takes many times as long as the other.
func TestFewHedgesWhileRepliesScatter(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			c.deliverAfter(time.Duration(c.random()*float64(50*time.Millisecond)), m)
		})
		mustPut(t, co, "k", "v")
		c.messages.Wait()
		const reads = 500
		before := c.count(wire.OpRead)
		for range reads {
			wantValue(t, co, "k", "v")
		}
		c.messages.Wait()
		if hedges := c.count(wire.OpRead) - before - 2*reads; hedges > reads/10 {
			t.Errorf("%d of %d reads have asked a third replica", hedges, reads)
		}
	})
}

func TestFailuresNameTheirCause(t *testing.T) {
	slow := func(n *testNode) { n.delay = time.Minute } // its answers lie unread, say
	frozen := func(n *testNode) { n.deaf = true }
	dead := func(n *testNode) { n.down = true }
	well := func(*testNode) {}
	const advice = "Start the nodes that are down"
	for name, row := range map[string]struct {
		nodes [3]func(*testNode)
		want  error
		words []string
	}{
		"all are slow": {[3]func(*testNode){slow, slow, slow}, limits.ErrOverloaded, nil},
		"one is dead, too": {[3]func(*testNode){dead, slow, slow}, limits.ErrOverloaded,
			[]string{"a refused"}},
		"two are frozen": {[3]func(*testNode){frozen, frozen, well},
			coordinator.ErrQuorumUnavailable, []string{"a ", "b ", advice}},
		"two are dead": {[3]func(*testNode){dead, dead, well},
			coordinator.ErrQuorumUnavailable, []string{"a ", "b ", advice}},
		"all are cut off": {[3]func(*testNode){frozen, frozen, frozen},
			coordinator.ErrQuorumUnavailable, []string{advice}},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				co := c.connected(0, 0)
				c.beginReadsAt("a") // an error names only replicas that were asked
				for i, id := range c.ids {
					c.set(id, row.nodes[i])
				}
				check := func(err, want error, none bool) {
					t.Helper()
					wantError(t, err, want, none, row.words...)
					overloaded := row.want == limits.ErrOverloaded
					if text := err.Error(); strings.Contains(text, advice) == overloaded ||
						strings.Contains(text, "overloaded") != overloaded {
						t.Errorf("the error is %v, want the words of %v", err, row.want)
					}
				}
				_, err := co.Get(t.Context(), "k", coordinator.ReadOptions{})
				check(err, row.want, true)
				_, err = co.List(t.Context(), "", "", 10, coordinator.ReadOptions{})
				check(err, row.want, true)
				if _, err = co.Put(t.Context(), valued("k", "v")); name == "two are dead" {
					check(err, row.want, false)
				} else {
					check(err, coordinator.ErrOutcomeUnknown, false)
				}
				errs := make(chan error, 3) // two of them wait for their turn in vain
				for i := range cap(errs) {
					go func() { _, err := overwrite(t.Context(), co, i); errs <- err }()
				}
				for range cap(errs) {
					if row.want == limits.ErrOverloaded {
						wantError(t, <-errs, row.want, true)
					} else {
						check(<-errs, row.want, true)
					}
				}
			})
		})
	}
}

func TestFullQueuesAreNotTriedAgain(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		sends := 0
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			sends++
			m.replies <- wire.Reply{Node: m.node, Err: fmt.Errorf("%w: %w", wire.ErrNotSent, wire.ErrBacklog)}
		})
		_, err := co.Put(t.Context(), valued("k", "v"))
		if wantError(t, err, limits.ErrOverloaded, true); sends != 3 {
			t.Errorf("%d requests, want one for each replica", sends)
		}
	})
}

// Plain writes of other gateways preempt a ballot at any time. Reads have to get by without one.
func TestReadsAmidWritesOfOtherGateways(t *testing.T) {
	tier.CI(t)
	var answers, failures atomic.Int64
	crowd(t, 10, 40, 300*time.Millisecond,
		func(ctx context.Context, co *coordinator.Coordinator, client int) (_ int, err error) {
			time.Sleep(rand.N(time.Millisecond)) // fake time
			if client%3 == 0 {
				_, err = co.Put(ctx, valued("k", fmt.Sprint(client)))
			} else {
				_, err = co.Get(ctx, "k", coordinator.ReadOptions{})
			}
			if answers.Add(1); err != nil {
				failures.Add(1)
			}
			return 0, err
		})
	t.Logf("%d of %d requests failed", failures.Load(), answers.Load())
	if answers.Load() < 1000 || 30*failures.Load() > answers.Load() {
		t.Error("want 1000 requests at least, of which one in 30 may fail")
	}
}

// One silent replica of three is never the cause: there was no time left to ask the third.
func TestOneSilentReplicaExplainsNoFailure(t *testing.T) {
	fromEachReplica(t, func(t *testing.T, c *cluster, first string, _ []string) {
		co := c.connected(0, 10*time.Millisecond)
		c.set(first, func(n *testNode) { n.deaf = true })
		_, err := co.Get(t.Context(), "k", coordinator.ReadOptions{})
		wantError(t, err, limits.ErrOverloaded, true, "didn't answer in time")
	})
}

// One replica has promised a ballot to another gateway, and one doesn't answer, as while it restarts.
// A higher ballot gets through without it, so neither this write nor those behind it wait for it.
func TestAPreemptedBallotWaitsForNoSilentReplica(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		const timeout = 2 * time.Second
		co, view := c.connected(0, timeout), c.view.Load()
		c.set("c", func(n *testNode) { n.deaf = true })
		promised := make(chan wire.Response, 1)
		c.nodes["b"].replica.Handle(&wire.Request{Op: wire.OpPrepare, Key: "k",
			ReplicaSet: view.ReplicaSet(view.Slot("k")),
			Ballot: record.NewClock(func() time.Time { return time.Now().Add(time.Second) }, 9,
				time.Minute).Next(record.Version{}),
		}, func(resp wire.Response) { promised <- resp })
		if resp := <-promised; resp.Status != wire.OK {
			t.Fatalf("the other gateway's prepare gets %v", resp.Status)
		}
		began := time.Now()
		var clients sync.WaitGroup
		for i := range 3 {
			clients.Go(func() {
				if _, err := overwrite(t.Context(), co, i); err != nil {
					t.Errorf("two replicas answer, and a client gets %v", err)
				}
			})
		}
		if clients.Wait(); time.Since(began) > timeout/10 { // fake time
			t.Errorf("three writes took %v of a timeout of %v", time.Since(began), timeout)
		}
	})
}

// A latch that outlives its operations has a turn or a gate that is never given back, and every later
// write of the key would wait for it.
func TestNoLaneOutlivesItsOperations(t *testing.T) {
	tier.CI(t)
	for name, fault := range map[string]func(*testNode){
		"all are well":  func(*testNode) {},
		"one is dead":   func(n *testNode) { n.down = true },
		"one is frozen": func(n *testNode) { n.deaf = true },
		"one is slow":   func(n *testNode) { n.delay = 40 * time.Millisecond },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				c.set("c", fault)
				gateways := []*coordinator.Coordinator{c.connected(1, 0), c.connected(2, 0),
					c.connected(3, 0)}
				var clients sync.WaitGroup
				for i := range 9 {
					clients.Go(func() {
						for n := range 60 {
							do := []use{increment, overwrite, amidPuts}[(i/3+n)%3]
							do(t.Context(), gateways[i%3], i) // which may fail
						}
					})
				}
				clients.Wait()
				for i, co := range gateways {
					if latches := co.Latches(); latches != 0 {
						t.Errorf("gateway %d has %d latches after all operations have ended", i, latches)
					}
				}
			})
		})
	}
}
