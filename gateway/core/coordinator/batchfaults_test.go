package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func createOne(t *testing.T, co *coordinator.Coordinator) error {
	return writeIf(t.Context(), co, record.Version{}, valued("k", "imported"))[0]
}

// The first node to respond has missed the client's write.
func TestOnePromiseDoesNotShowThatAKeyIsNew(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		c.set("a", func(n *testNode) { n.down = true })
		mustPut(t, client, "k", "client's")
		time.Sleep(time.Second) // fake time
		c.set("a", func(n *testNode) { n.down = false })
		importer := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.node == "a" {
				c.deliver(m)
			} else {
				c.deliverAfter(100*time.Millisecond, m)
			}
		})
		if err := createOne(t, importer); err != errKept {
			t.Errorf("the batch returns %v", err)
		}
		wantValue(t, client, "k", "client's")
	})
}

func TestAWriteBetweenTheRoundsOfABatchWins(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, time.Second, coordinator.Options{})
		var once sync.Once
		importer := c.intercepted(2, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAcceptBatch {
				once.Do(func() { mustPut(t, client, "k", "client's") })
			}
			c.deliver(m)
		})
		if err := createOne(t, importer); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
		wantValue(t, client, "k", "client's")
	})
}

func TestABatchWhoseResponsesAreLost(t *testing.T) {
	for _, staysCutOff := range []bool{false, true} {
		t.Run(fmt.Sprint("stays cut off: ", staysCutOff), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				importer := c.intercepted(2, coordinator.Options{}, func(m message) {
					switch {
					case m.Op == wire.OpAcceptBatch:
						c.Send(m.node, "", m.Request, m.deadline, make(chan wire.Reply, 1))
					case m.Op == wire.OpAccept && staysCutOff:
						m.replies <- wire.Reply{Node: m.node, Err: wire.ErrNotSent}
					default:
						c.deliver(m)
					}
				})
				err := createOne(t, importer)
				if staysCutOff {
					wantError(t, err, coordinator.ErrOutcomeUnknown, false)
				} else if err != nil {
					t.Errorf("the key is stored, but the batch returns %v", err)
				}
				wantValue(t, c.coordinator(1, 0, coordinator.Options{}), "k", "imported")
			})
		})
	}
}

func TestABatchWaitsBrieflyForTheThirdReplica(t *testing.T) {
	for delay, wantWait := range map[time.Duration]bool{10 * time.Millisecond: true, time.Second: false} {
		inCluster(t, func(t *testing.T, c *cluster) {
			importer := c.intercepted(1, coordinator.Options{HedgeAfter: 100 * time.Millisecond}, func(m message) {
				if m.node == "c" {
					c.deliverAfter(delay, m)
				} else {
					c.deliver(m)
				}
			})
			err := createOne(t, importer)
			synctest.Wait()
			if waited := slices.Contains(c.holders("k"), "c"); err != nil || waited != wantWait {
				t.Errorf("with a delay of %v, the batch returns %v, and has waited: %v", delay, err, waited)
			}
		})
	}
}

func TestNoBatchFollowsAFullDisk(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		batches := 0
		importer := c.intercepted(1, coordinator.Options{}, func(m message) {
			batches++
			resp := wire.Response{Status: wire.OK, DiskFull: true, Parts: []wire.Response{{Status: wire.Full}}}
			m.replies <- wire.Reply{Node: m.node, Response: resp}
		})
		for range 2 {
			if err := createOne(t, importer); !errors.Is(err, coordinator.ErrNotBatched) || batches != len(c.ids) {
				t.Errorf("the batch returns %v, and %d messages have been sent", err, batches)
			}
		}
	})
}

// respondToParts replies in the node's place with the same response to each part of a batch.
func (m message) respondToParts(resp wire.Response) {
	parts := slices.Repeat([]wire.Response{resp}, len(m.Parts))
	m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: wire.OK, Parts: parts}}
}

// grant replies in the node's place that it grants each part of a batch, and holds this record of each key.
func (m message) grant(held record.Record) {
	m.respondToParts(wire.Response{Status: wire.OK, Record: held, Accepted: true})
}

func (m message) fail(err error) { m.replies <- wire.Reply{Node: m.node, Err: err} }

func TestWhatABatchLeavesToSingleWrites(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		wantLeft := func(ctx context.Context, what string, opt coordinator.Options, rec record.Record) {
			t.Helper()
			importer := c.intercepted(1, opt, func(m message) { t.Fatalf("with %s, %s is sent %v", what, m.node, m.Op) })
			if err := writeIf(ctx, importer, record.Version{}, rec)[0]; err != coordinator.ErrNotBatched {
				t.Errorf("with %s, the batch returns %v", what, err)
			}
		}
		var usual coordinator.Options
		ctx, rec := t.Context(), valued("k", "v")
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		wantLeft(canceled, "a canceled request", usual, rec)
		wantLeft(ctx, "a closed gate", coordinator.Options{IsGateClosed: func() bool { return true }}, rec)
		wantLeft(ctx, "a reserved key", usual, valued(record.BackupKey, "v"))
		wantLeft(ctx, "fewer nodes than the write quorum", coordinator.Options{Replicas: 5, WriteQuorum: 4}, rec)
		c.set("c", func(n *testNode) { n.silent = true })
		c.passing("a", "c")
		wantLeft(ctx, "a failing and a silent replica", usual, rec)
		view := c.view.Swap(nil)
		wantLeft(ctx, "no placement", usual, rec)
		c.view.Store(view)
	})
}

func TestABatchSendsNoAcceptUnlessTheKeyIsKnownToBeNew(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for name, respond := range map[string]func(m message){
			"one promise": func(m message) {
				if m.node == "a" {
					m.grant(record.Record{})
				}
			},
			"a tombstone with the ballot's index": func(m message) {
				m.grant(record.Record{Version: record.Version{HLC: m.Parts[0].Ballot.HLC}, Deleted: true})
			},
		} {
			importer := c.intercepted(1, coordinator.Options{}, func(m message) {
				if m.Op != wire.OpPrepareBatch {
					t.Fatalf("after %s, %s is sent %v", name, m.node, m.Op)
				}
				respond(m)
			})
			if err := createOne(t, importer); err != coordinator.ErrNotBatched {
				t.Errorf("after %s, the batch returns %v", name, err)
			}
		}
	})
}

func TestABatchStoresNoLock(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, locked := c.coordinator(1, 0, coordinator.Options{}), record.Record{Key: "k", Lock: &record.Lock{Session: "s"}}
		if err := writeIf(t.Context(), co, record.Version{}, locked)[0]; err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}

// A cluster that is meant to have five replicas has only three nodes so far. Its majority is below its write quorum.
func TestABatchNeedsTheWriteQuorum(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for _, opt := range []coordinator.Options{{WriteQuorum: 3}, {Replicas: 5, WriteQuorum: 3}} {
			importer := c.intercepted(1, opt, func(m message) {
				if m.node == "c" && m.Op != wire.OpPrepareBatch {
					m.fail(wire.ErrNotSent)
				} else {
					m.grant(record.Record{})
				}
			})
			wantError(t, createOne(t, importer), coordinator.ErrQuorumUnavailable, false)
		}
	})
}

// Only the first replica gets the accept, and all are cut off afterwards.
func TestTheOutcomeOfABatchWithoutAQuorum(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for name, tt := range map[string]struct {
			respond  func(m message)
			want     error
			noEffect bool
		}{
			"not sent":   {func(m message) { m.fail(wire.ErrNotSent) }, coordinator.ErrQuorumUnavailable, true},
			"not ready":  {func(m message) { m.answer(wire.NotReady) }, coordinator.ErrQuorumUnavailable, true},
			"granted":    {func(m message) { m.grant(record.Record{}) }, coordinator.ErrQuorumUnavailable, false},
			"no answer":  {func(m message) { m.fail(wire.ErrNoAnswer) }, coordinator.ErrOutcomeUnknown, false},
			"disk error": {func(m message) { m.answer(wire.Failed) }, coordinator.ErrOutcomeUnknown, false},
			"parts of a failed commit": {func(m message) {
				resp := wire.Response{Status: wire.Failed, Parts: []wire.Response{{Status: wire.OK}}}
				m.replies <- wire.Reply{Node: m.node, Response: resp}
			}, coordinator.ErrOutcomeUnknown, false},
			"no parts": {func(m message) { m.answer(wire.OK) }, coordinator.ErrOutcomeUnknown, false},
			"granted before a rebalance": {func(m message) { m.grant(record.Record{}); c.view.Store(c.viewAfterRemoving("c")) },
				coordinator.ErrOutcomeUnknown, false},
		} {
			c.passing(c.ids...)
			var accepted *placement.ReplicaSet
			importer := c.intercepted(1, coordinator.Options{}, func(m message) {
				switch {
				case m.Op == wire.OpPrepareBatch:
					m.grant(record.Record{})
				case m.Op == wire.OpAcceptBatch && accepted == nil:
					accepted = m.Parts[0].ReplicaSet
					tt.respond(m)
				case m.Op == wire.OpAccept && !m.ReplicaSet.Equal(accepted):
					t.Fatalf("%s: the accept is repeated in an epoch that had no prepare", name)
				default:
					m.fail(wire.ErrNotSent)
				}
			})
			err := createOne(t, importer)
			if e, ok := errors.AsType[*coordinator.Error](err); !ok || e.Err != tt.want || e.NoEffect != tt.noEffect {
				t.Errorf("%s: the batch returns %#v, want %v with NoEffect %v", name, err, tt.want, tt.noEffect)
			}
		}
	})
}

// viewAfterRemoving returns the view of a next placement without a node. The cluster keeps its own.
func (c *cluster) viewAfterRemoving(id string) *placement.View {
	c.t.Helper()
	remaining := slices.DeleteFunc(slices.Clone(c.ids), func(n string) bool { return n == id })
	doc, err := placement.Next(c.doc, c.placed(remaining), "test")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func(own *placement.Document) { c.doc = own }(c.doc)
	c.doc = doc
	return c.viewOf(c.ids)
}

// Replicas need the parent to tell the outcome of other writes, and history needs the author.
func TestTheAcceptOfABatchHasItsParentAndAuthor(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		newest, older := lineage.Parent{Version: versionIn(-time.Second, 7)}, lineage.Parent{Version: versionIn(-time.Hour, 7)}
		tombstones := []lineage.Parent{newest, older, older}
		a := &author{tag: 0xf0f0}
		repeats := 0
		importer := c.intercepted(1, coordinator.Options{}, func(m message) {
			switch m.Op {
			case wire.OpPrepareBatch:
				m.grant(record.Record{Version: tombstones[0].Version, Deleted: true})
				tombstones = tombstones[1:]
			case wire.OpAcceptBatch:
				p := m.Parts[0]
				isAuthors := p.Record.Version.Writer == 1^a.tag && slices.Contains(a.sent, p.Record.Version)
				if *p.Parent != newest || !isAuthors || !m.Bulk {
					t.Errorf("the accept is %+v, bulk: %v, and the author knows of %v", p, m.Bulk, a.sent)
				}
				m.fail(wire.ErrNotSent)
			default:
				repeats++
				if m.Parent == nil || *m.Parent != newest || m.Base != newest.Version {
					t.Errorf("the repeated accept has the parent %v and the base %v, want %v", m.Parent, m.Base, newest)
				}
				m.answer(wire.OK)
			}
		})
		err := writeIf(coordinator.WithBulk(a.context(t)), importer, record.Version{}, valued("k", "v"))[0]
		if err != nil || repeats == 0 {
			t.Errorf("the batch returns %v after %d repeated accepts", err, repeats)
		}
	})
}

// There are 1024 write permits, and each of these batches takes 64.
func TestABatchHoldsWritePermits(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var recs []record.Record
		for i := range 64 {
			recs = append(recs, valued(fmt.Sprint(i), "v"))
		}
		var sent atomic.Int64
		importer := c.intercepted(1, coordinator.Options{}, func(message) { sent.Add(1) })
		for round := range 2 {
			var batches sync.WaitGroup
			for range 17 {
				batches.Go(func() { writeIf(t.Context(), importer, record.Version{}, recs...) })
			}
			batches.Wait()
			if got := int(sent.Swap(0)) / len(c.ids); got != 16 {
				t.Errorf("in round %d, %d of 17 concurrent batches were sent, want 16", round, got)
			}
		}
	})
}

// Slots have different epochs if a rebalance has moved only some of them.
func TestEachKeyOfABatchHasItsOwnReplicaSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c", "d")
		view := c.viewAfterRemoving("d")
		var recs []record.Record
		for i := range 64 {
			recs = append(recs, valued(fmt.Sprint(i), "v"))
		}
		epochs := map[uint64]bool{}
		importer := c.newCoordinator(func() *placement.View { return view }, interceptor{c, func(m message) {
			for _, p := range m.Parts {
				epochs[p.ReplicaSet.Epoch] = true
				if want := view.ReplicaSet(view.Slot(p.Key)); !p.ReplicaSet.Equal(want) {
					t.Fatalf("the key %s is proposed to %v, want %v", p.Key, p.ReplicaSet, want)
				}
			}
		}}, record.NewClock(time.Now, 1, time.Second), coordinator.Options{})
		writeIf(t.Context(), importer, record.Version{}, recs...)
		if len(epochs) != 2 {
			t.Errorf("the batch has the epochs %v, want two", epochs)
		}
	})
}

// A farNetwork has a long round trip to each node.
type farNetwork struct{ interceptor }

func (farNetwork) RoundTrip(string) time.Duration { return 100 * time.Millisecond }

// The clock is set back, so new versions lie ahead. Across far zones, a single write waits until its version's time.
func TestNoBatchHasAVersionThatItWouldHaveToWaitFor(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var wall testClock
		clock := record.NewClock(wall.now, 1, 5*time.Second)
		clock.Stamp(record.Version{})
		wall.skew.Store(int64(-100 * time.Millisecond))
		network := farNetwork{interceptor{c, func(m message) { t.Fatalf("%s is sent %v", m.node, m.Op) }}}
		importer := c.newCoordinator(c.view.Load, network, clock, coordinator.Options{})
		if err := createOne(t, importer); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}

func TestABatchLeavesAContendedKeyToItsOwnWrite(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpPrepareBatch {
				t.Errorf("%s is sent a batch", m.node)
			}
			c.deliver(m)
		})
		var failing sync.WaitGroup
		failing.Go(func() { _, _ = co.PutIf(t.Context(), valued("k", "v"), never) }) // its condition fails
		synctest.Wait()
		during := createOne(t, co)
		failing.Wait()
		if after := createOne(t, co); during != coordinator.ErrNotBatched || after != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v during a conditional write of its key, and %v after it", during, after)
		}
	})
}
