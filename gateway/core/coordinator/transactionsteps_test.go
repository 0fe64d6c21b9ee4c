package coordinator_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// transactionOf returns a transaction that gives n keys the same value.
func transactionOf(n int, value string) coordinator.Transaction {
	t := coordinator.Transaction{MaxBytes: 1 << 20}
	var recs []record.Record
	for i := range n {
		t.Keys = append(t.Keys, fmt.Sprintf("k%04d", i))
		recs = append(recs, valued(t.Keys[i], value))
	}
	t.Decide = func(map[string]record.Record) ([]record.Record, error) { return recs, nil }
	return t
}

func TestATransactionTakesFiveMessagesToEachNode(t *testing.T) {
	for _, isGateClosed := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			var sent, batches atomic.Int64
			co := c.intercepted(1, coordinator.Options{IsGateClosed: func() bool { return isGateClosed }}, func(m message) {
				sent.Add(1)
				if m.Op.IsBatch() {
					batches.Add(1)
				}
				c.deliver(m)
			})
			if _, err := co.Transact(t.Context(), transactionOf(wire.MaxParts, "v")); err != nil {
				t.Fatal(err)
			}
			if (isGateClosed && batches.Load() > 0) || (!isGateClosed && sent.Load() != 5*3) {
				t.Errorf("gate closed: %t, the transaction has taken %d messages, with %d batches", isGateClosed, sent.Load(), batches.Load())
			}
			wantValue(t, co, "k0255", "v")
		})
	}
}

func TestATransactionRepeatsEachLostStepKeyByKey(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op.IsBatch() && m.node != "a" {
				m.fail(wire.ErrNoAnswer)
			} else {
				c.deliver(m)
			}
		})
		v, err := co.Transact(t.Context(), transactionOf(3, "v"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // fake time
		for id, n := range c.nodes {
			if held, _, _ := n.store.Get("k0002"); held.Version != v {
				t.Errorf("%s holds %+v, want the version %v", id, held, v)
			}
		}
	})
}

// Node c denies all prepares of the batch, and the first key then fails alone.
func TestAFailedTransactionEndsTheIntentsOfItsBatch(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		txn := transactionOf(40, "v")
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			switch {
			case m.Op == wire.OpPrepareBatch && m.node == "c":
				denials := slices.Repeat([]wire.Response{{Status: wire.NotReady}}, len(m.Parts))
				m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: wire.OK, Parts: denials}}
			case m.Key == txn.Keys[0]:
				m.fail(wire.ErrNotSent)
			default:
				c.deliver(m)
			}
		})
		if _, err := co.Transact(t.Context(), txn); err == nil {
			t.Fatal("the transaction has committed without its first key")
		}
		time.Sleep(time.Second) // fake time
		for _, key := range txn.Keys[1:] {
			if held, _, _ := c.nodes["a"].store.Get(key); held.Ballot.After(held.Version) {
				t.Fatalf("%s still has an intent: %+v", key, held)
			}
		}
	})
}

// stall commits a transaction whose gateway dies before it has stored the new values, and returns its ID.
func (c *cluster) stall(txn coordinator.Transaction) record.Version {
	var isDecided atomic.Bool
	co := c.intercepted(1, coordinator.Options{}, func(m message) {
		switch {
		case m.Op == wire.OpAccept && record.IsDecisionKey(m.Key):
			isDecided.Store(true)
		case isDecided.Load():
			m.fail(wire.ErrNotSent)
			return
		}
		c.deliver(m)
	})
	id, err := co.Transact(c.t.Context(), txn)
	if err != nil {
		c.t.Fatal(err)
	}
	return id
}

func TestTheReadersOfAStalledTransactionShareItsDecision(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		value := strings.Repeat("v", 500)
		txn := transactionOf(100, value)
		c.stall(txn)
		var reads atomic.Int64
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			if record.IsDecisionKey(m.Key) {
				reads.Add(1)
			}
			c.deliver(m)
		})
		var readers sync.WaitGroup
		for _, key := range txn.Keys {
			readers.Go(func() { wantValue(t, co, key, value) })
		}
		readers.Wait()
		if reads.Load() != 2 {
			t.Errorf("the decision was asked for %d times, want once from each of a quorum", reads.Load())
		}
	})
}

func TestAReaderOutlastsTheOneWhoseDecisionItShares(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		id := c.stall(transactionOf(3, "v"))
		co := c.intercepted(2, coordinator.Options{}, func(m message) { c.deliverAfter(200*time.Millisecond, m) })
		var first sync.WaitGroup
		defer first.Wait()
		impatient, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		first.Go(func() { _, _, _ = co.Outcome(impatient, id) })
		time.Sleep(time.Millisecond) // fake time
		if verdict, _, err := co.Outcome(t.Context(), id); err != nil || verdict != record.Committed {
			t.Errorf("Outcome = %v, %v", verdict, err)
		}
	})
}

// A write has replaced the pending record of the first key, and a ballot blocks the new value of the second.
func TestFinishStoresTheNewValuesThatNothingHasReplaced(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		txn := transactionOf(3, "new")
		id := c.stall(txn)
		var ops []wire.Op
		var mu sync.Mutex
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			mu.Lock()
			defer mu.Unlock()
			if m.Key == txn.Keys[2] || record.IsDecisionKey(m.Key) {
				ops = append(ops, m.Op)
			}
			c.deliver(m)
		})
		putEverywhere(t, co, valued(txn.Keys[0], "later"))
		view, replies := c.view.Load(), make(chan wire.Reply, len(c.ids))
		for _, node := range c.ids {
			c.Send(node, "", &wire.Request{Op: wire.OpPrepare, ReplicaSet: view.ReplicaSet(view.Slot(txn.Keys[1])), Key: txn.Keys[1],
				Ballot: versionIn(0, 9)}, time.Now().Add(time.Second), replies)
			<-replies
		}
		if err := co.Finish(t.Context(), id); err != nil || slices.Contains(ops, wire.OpPrepare) {
			t.Fatalf("Finish = %v, after the single requests %v", err, ops)
		}
		time.Sleep(time.Second) // fake time
		for node, n := range c.nodes {
			for i, want := range []string{"later", "new", "new"} {
				if held, _, _ := n.store.Get(txn.Keys[i]); string(held.Value) != want || !held.Pending().IsZero() {
					t.Errorf("%s holds %+v, want %q", node, held, want)
				}
			}
			if decision, _, _ := n.store.Get(record.DecisionKey(id)); record.VerdictOf(id, decision) != record.Finished {
				t.Errorf("%s holds the decision %+v", node, decision)
			}
		}
	})
}
