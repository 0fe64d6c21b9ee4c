package coordinator_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/coordinator"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/capability"
)

// inBatchingCluster is inCluster with nodes that know batches.
func inBatchingCluster(t *testing.T, test func(t *testing.T, c *cluster)) {
	inCluster(t, func(t *testing.T, c *cluster) {
		for _, n := range c.nodes {
			n.wire = capability.BulkRecovery
		}
		c.passing(c.ids...)
		test(t, c)
	})
}

func createOne(t *testing.T, co *coordinator.Coordinator) error {
	return co.CreateBatch(t.Context(), []record.Record{valued("k", "imported")})[0]
}

func TestABatchCreatesOnlyNewKeysWithTwoMessagesToEachNode(t *testing.T) {
	inBatchingCluster(t, func(t *testing.T, c *cluster) {
		client := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, client, "existing", "old")
		mustPut(t, client, "deleted", "old")
		if _, _, err := client.Delete(t.Context(), "deleted"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // fake time
		var sent []wire.Op
		importer := c.intercepted(2, coordinator.Options{}, func(m message) {
			sent = append(sent, m.Op)
			c.deliver(m)
		})
		errs := importer.CreateBatch(t.Context(),
			[]record.Record{valued("new", "1"), valued("existing", "2"), valued("deleted", "3")})
		if !slices.Equal(errs, []error{nil, coordinator.ErrNotBatched, nil}) || len(sent) != 2*len(c.ids) {
			t.Errorf("the batch returns %v after the messages %v", errs, sent)
		}
		for key, want := range map[string]string{"new": "1", "existing": "old", "deleted": "3"} {
			wantValue(t, client, key, want)
		}
	})
}

func TestAnOlderNodeGetsNoBatch(t *testing.T) {
	inBatchingCluster(t, func(t *testing.T, c *cluster) {
		c.nodes["c"].wire = capability.BulkWrites
		c.passing(c.ids...)
		importer := c.intercepted(1, coordinator.Options{}, func(m message) { t.Errorf("%s is sent %v", m.node, m.Op) })
		if err := createOne(t, importer); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
	})
}

// The first node to respond has missed the client's write.
func TestOnePromiseDoesNotShowThatAKeyIsNew(t *testing.T) {
	inBatchingCluster(t, func(t *testing.T, c *cluster) {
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
		if err := createOne(t, importer); err != coordinator.ErrNotBatched {
			t.Errorf("the batch returns %v", err)
		}
		wantValue(t, client, "k", "client's")
	})
}

func TestAWriteBetweenTheRoundsOfABatchWins(t *testing.T) {
	inBatchingCluster(t, func(t *testing.T, c *cluster) {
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

func TestABatchWhoseVotesAreLost(t *testing.T) {
	for _, staysCutOff := range []bool{false, true} {
		t.Run(fmt.Sprint("stays cut off: ", staysCutOff), func(t *testing.T) {
			inBatchingCluster(t, func(t *testing.T, c *cluster) {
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
		inBatchingCluster(t, func(t *testing.T, c *cluster) {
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

func TestNoBatchFollowsAStop(t *testing.T) {
	inBatchingCluster(t, func(t *testing.T, c *cluster) {
		batches := 0
		importer := c.intercepted(1, coordinator.Options{}, func(m message) {
			batches++
			m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: wire.OK,
				Votes: make([]wire.Vote, len(m.Proposals)), Stop: &wire.Stop{All: true}}}
		})
		for range 2 {
			if err := createOne(t, importer); !errors.Is(err, coordinator.ErrNotBatched) || batches != len(c.ids) {
				t.Errorf("the batch returns %v, and %d messages have been sent", err, batches)
			}
		}
	})
}
