package repair_test

import (
	"context"
	"fmt"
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
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// A txnCluster stores what a gateway leaves that dies in a transaction. All sleeps are in fake time.
type txnCluster struct {
	*replicatest.Cluster
	all []string // the replicas of k, in ring order
}

func withTransactions(t *testing.T, opt repair.Options, test func(c *txnCluster)) {
	synctest.Test(t, func(t *testing.T) {
		some := func(slot int) bool { return slot%256 == hashring.SlotOf("k")%256 }
		c := &txnCluster{Cluster: replicatest.NewWithSlots(t, opt, some, "a", "b", replicatest.OnDisk)}
		time.Sleep(20 * time.Second)
		for _, replica := range c.View.Load().Replicas(hashring.SlotOf("k")) {
			c.all = append(c.all, replica.ID)
		}
		test(c)
	})
}

// finish runs FinishTransactions on these nodes until the test ends.
func (c *txnCluster) finish(ids ...string) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	c.T.Cleanup(func() { cancel(); running.Wait() })
	for _, id := range ids {
		h := c.Nodes[id]
		co, err := coordinator.New(c.View.Load, caller{c.Peers(id)}, h.Clock, coordinator.Options{Self: id})
		if err != nil {
			c.T.Fatal(err)
		}
		running.Go(func() { _ = repair.FinishTransactions(ctx, h.Replica, co) })
	}
}

// begin returns the ID of a new transaction whose decision lies in a slot that the nodes maintain.
func (c *txnCluster) begin() record.Version {
	time.Sleep(time.Millisecond)
	id := c.At(0)
	for !c.Only(hashring.SlotOf(record.DecisionKey(id))) {
		id.Writer++
	}
	return id
}

func (c *txnCluster) accept(rec record.Record, ids ...string) {
	for _, id := range ids {
		c.Want(id, &wire.Request{Op: wire.OpAccept, Key: rec.Key, Record: rec}, wire.OK)
	}
}

// pend makes k pending. An empty old value stands for a tombstone.
func (c *txnCluster) pend(id record.Version, old string, ids ...string) {
	c.accept(c.Record("k", record.BallotOf(id), old).WithPending(id), ids...)
}

// decide stores the decision that gives k the value "new".
func (c *txnCluster) decide(id record.Version, ids ...string) {
	c.accept(record.Record{Key: record.DecisionKey(id), Version: id, Lock: new(record.Lock),
		Value: record.EncodeChanges([]record.Record{{Key: "k", Value: []byte("new")}})}, ids...)
}

func (c *txnCluster) wantUnfinished(want int, ids ...string) {
	c.T.Helper()
	for _, id := range ids {
		if got := c.Nodes[id].Locked().Unfinished(); len(got) != want {
			c.T.Errorf("%s has %d unfinished records, want %d: %.200v", id, len(got), want, fmt.Sprint(got))
		}
	}
}

func TestAbandonedTransactionsAreFinished(t *testing.T) {
	for name, test := range map[string]struct {
		leave func(c *txnCluster, id record.Version)
		want  string
	}{
		"undecided":           {func(c *txnCluster, id record.Version) { c.pend(id, "old", c.all...) }, "old"},
		"undecided tombstone": {func(c *txnCluster, id record.Version) { c.pend(id, "", c.all...) }, ""},
		"on the last replica": {func(c *txnCluster, id record.Version) { c.pend(id, "", c.all[2]) }, ""},
		"committed": {func(c *txnCluster, id record.Version) {
			c.pend(id, "", c.all...)
			c.decide(id, c.all...)
		}, "new"},
		"missed by the last replica": {func(c *txnCluster, id record.Version) {
			c.pend(id, "old", c.all...)
			c.decide(id, c.all...)
			c.accept(c.Record("k", id, "new"), c.all[:2]...)
			c.accept(record.Record{Key: record.DecisionKey(id), Version: c.begin(), Origin: id, Deleted: true},
				c.all[:2]...)
			c.Interfere(func(from, to string, req *wire.Request) *wire.Response {
				if to == c.all[2] { // no read repairs it
					return &wire.Response{Status: wire.NotReady}
				}
				return nil
			})
		}, "new"},
		"stored again above a later write": {func(c *txnCluster, id record.Version) {
			c.accept(c.Record("k", id, "old"), c.all...)
			c.accept(c.Record("k", c.begin(), "old").WithPending(id), c.all[2])
		}, "old"},
	} {
		t.Run(name, func(t *testing.T) {
			withTransactions(t, repair.Options{Every: time.Hour}, func(c *txnCluster) {
				c.finish(c.all...)
				test.leave(c, c.begin())
				time.Sleep(2 * time.Second)
				if c.Nodes[c.all[2]].Locked().UnfinishedLen() == 0 {
					c.T.Error("the gateway was given no time")
				}
				time.Sleep(13 * time.Second)
				c.wantUnfinished(0, c.all...)
				c.WantHeld("k", test.want, c.all...)
			})
		})
	}
}

func TestUnfinishedRecordsAreFoundAfterARestart(t *testing.T) {
	withTransactions(t, repair.Options{Every: time.Hour}, func(c *txnCluster) {
		id := c.begin()
		c.pend(id, "", c.all...)
		c.decide(id, c.all...)
		c.Kill(replicatest.OnDisk)
		c.Start(replicatest.OnDisk)
		time.Sleep(time.Second)
		c.wantUnfinished(2, c.all...)
		c.finish(replicatest.OnDisk)
		time.Sleep(15 * time.Second)
		c.wantUnfinished(0, c.all...)
		c.WantHeld("k", "new", c.all...)
	})
}

func TestFinishingIsRetriedAndThenCostsNothing(t *testing.T) {
	withTransactions(t, repair.Options{Every: 24 * time.Hour}, func(c *txnCluster) {
		id := c.begin()
		c.pend(id, "old", c.all...)
		c.decide(id, c.all...)
		c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if record.IsDecisionKey(req.Key) {
				return &wire.Response{Status: wire.NotReady}
			}
			return nil
		})
		c.finish(c.all...)
		time.Sleep(30 * time.Second)
		c.wantUnfinished(2, c.all...)

		var requests atomic.Int64
		c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Key != "" {
				requests.Add(1)
			}
			return nil
		})
		time.Sleep(15 * time.Second)
		c.wantUnfinished(0, c.all...)
		c.WantHeld("k", "new", c.all...)
		requests.Store(0)
		if time.Sleep(time.Minute); requests.Load() > 0 {
			c.T.Errorf("%d requests without a transaction", requests.Load())
		}
	})
}

// Only one replica of the decision works, and the others see that it has.
func TestAStalledTransactionIsFinishedAtTheCostOfWritingIt(t *testing.T) {
	for _, lacking := range []int{-1, 0, 1, 2} {
		t.Run(fmt.Sprint("replica ", lacking, " lacks the decision"), func(t *testing.T) { finishStalled(t, lacking) })
	}
}

func finishStalled(t *testing.T, lacking int) {
	withTransactions(t, repair.Options{Every: time.Hour}, func(c *txnCluster) {
		id, value := c.begin(), strings.Repeat("v", 500)
		var changes []record.Record
		for i := 0; len(changes) < 300; i++ {
			if key := fmt.Sprint(i); c.Only(hashring.SlotOf(key)) {
				changes = append(changes, record.Record{Key: key, Value: []byte(value)})
				c.accept(c.Record(key, record.BallotOf(id), "old").WithPending(id), c.all...)
			}
		}
		holders := slices.Clone(c.all)
		if lacking >= 0 {
			holders = slices.Delete(holders, lacking, lacking+1)
		}
		c.accept(record.Record{Key: record.DecisionKey(id), Version: id, Lock: new(record.Lock),
			Value: record.EncodeChanges(changes)}, holders...)
		var requests, decisionReads, storedValues atomic.Int64
		c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Key != "" || req.Op.IsBatch() {
				requests.Add(1)
			}
			if record.IsDecisionKey(req.Key) && (req.Op == wire.OpPrepare || req.Op == wire.OpRead) && !req.HeadOnly {
				decisionReads.Add(1)
			}
			storedValues.Add(int64(len(req.Parts)))
			return nil
		})
		c.finish(c.all...)
		time.Sleep(9 * time.Second)
		c.wantUnfinished(0, c.all...)
		c.WantHeld(changes[0].Key, value, c.all...)
		maxRequests, maxReads := int64(30), int64(2)
		if lacking >= 0 { // a node may then poll the decision's version, and settle it by a ballot
			maxRequests, maxReads = 100, 5
		}
		if requests.Load() > maxRequests || decisionReads.Load() > maxReads || storedValues.Load() != 3*300 {
			c.T.Errorf("the nodes have sent %d requests, with %d reads of the decision and %d new values",
				requests.Load(), decisionReads.Load(), storedValues.Load())
		}
	})
}

func TestManyDecisionsAreFinishedAtOnce(t *testing.T) {
	tier.CI(t)
	withTransactions(t, repair.Options{Every: time.Hour}, func(c *txnCluster) {
		var last record.Version
		for range 600 {
			last = c.begin()
			c.decide(last, c.all...)
		}
		c.accept(c.Record("k", last, "new"), c.all...)
		c.finish(c.all...)
		time.Sleep(4 * time.Second) // one round of each decision's first replica
		c.wantUnfinished(0, c.all...)
	})
}

// The first replica learns of the pending tombstone only after it has set the write fence.
func TestCollectionDoesNotPassAPendingRecord(t *testing.T) {
	tier.CI(t)
	withTransactions(t, repair.Options{Every: time.Minute}, func(c *txnCluster) {
		c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpHandoff && req.Key == "" { // no anti-entropy
				return &wire.Response{Status: wire.NotReady}
			}
			return nil
		})
		id := c.begin()
		c.pend(id, "", c.all[1:]...)
		c.decide(id, c.all...)
		c.Write(replicatest.Neighbours("k", 1)[0], c.begin(), "", c.all...)
		time.Sleep(25 * time.Minute)
		slot := hashring.SlotOf("k")
		if s := c.Nodes[c.all[0]].State(slot); !s.Fence.After(id) || !s.Watermark.IsZero() {
			c.T.Errorf("fence %v and watermark %v, want only a fence above %v", s.Fence, s.Watermark, id)
		}
		c.finish(c.all...)
		time.Sleep(20 * time.Minute)
		c.WantHeld("k", "new", c.all...)
		wantNoTombstones(c.Cluster, c.all...)
	})
}
