package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// These tests are about transactions on keys that their gateway takes for contended. All times are fake.

// setBoth returns a transaction that writes a and b.
func setBoth() coordinator.Transaction {
	return coordinator.Transaction{Keys: []string{"a", "b"}, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) ([]record.Record, error) {
			return []record.Record{valued("a", "v"), valued("b", "v")}, nil
		}}
}

// contendedAt returns a coordinator at which a condition on a and b has just failed.
func contendedAt(t *testing.T, c *cluster) *coordinator.Coordinator {
	t.Helper()
	c.slowDisks()
	co, txn := c.connected(2, 0), setBoth()
	txn.Decide = func(map[string]record.Record) ([]record.Record, error) { return nil, nil }
	if _, err := co.Transact(t.Context(), txn); err != nil {
		t.Fatal(err)
	}
	return co
}

func TestKeysStopCountingAsContended(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, txn, decisions := contendedAt(t, c), setBoth(), 0
		txn.Decide = func(held map[string]record.Record) ([]record.Record, error) {
			decisions++
			return setBoth().Decide(held)
		}
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
			decisions = 0
			if _, err := co.Transact(t.Context(), txn); err != nil {
				t.Fatal(err)
			}
		}
		if decisions != 1 {
			t.Errorf("the last transaction of a lone client was decided %d times, want once", decisions)
		}
	})
}

func TestATransactionDoesNotWaitForOneThatIsDecided(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := contendedAt(t, c)
		dying := c.intercepted(77, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpAccept && !record.IsDecisionKey(m.Key) && m.Record.Pending().IsZero() {
				m.replies <- wire.Reply{Node: m.node, Err: wire.ErrNotSent}
			} else {
				c.deliver(m)
			}
		})
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = dying.Transact(t.Context(), setBoth()) }) // its client is gone with it
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		if _, err := co.Transact(t.Context(), setBoth()); err != nil || time.Since(began) > 150*time.Millisecond {
			t.Errorf("Transact = %v after %v", err, time.Since(began))
		}
	})
}

// Writes of another key in the slot raise a ceiling, which refuses a prepare but leaves its intent.
func TestATransactionDoesNotWaitForItsOwnIntent(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co, other, neighbour := contendedAt(t, c), c.connected(4, 0), "n"
		for i := 0; c.view.Load().Slot(neighbour) != c.view.Load().Slot("a"); i++ {
			neighbour = fmt.Sprint("n", i)
		}
		var writer sync.WaitGroup
		defer writer.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		writer.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(3 * time.Millisecond) {
				_, _ = other.Replace(ctx, valued(neighbour, "x"), func(record.Record) bool { return false })
			}
		})
		txn := setBoth()
		txn.Locking = true
		for range 100 {
			began := time.Now()
			if _, err := co.Transact(t.Context(), txn); err != nil || time.Since(began) > 400*time.Millisecond {
				t.Fatalf("Transact = %v after %v", err, time.Since(began))
			}
			time.Sleep(37 * time.Millisecond)
		}
	})
}

func TestAContendedTransactionBlamesNodesThatHang(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := contendedAt(t, c)
		for _, id := range []string{"a", "b"} {
			c.set(id, func(n *testNode) { n.deaf = true })
		}
		_, err := co.Transact(t.Context(), setBoth())
		if !errors.Is(err, coordinator.ErrQuorumUnavailable) ||
			!strings.Contains(err.Error(), "no quorum: 1 of 3 replicas") {
			t.Errorf("Transact = %v, want the quorum that was missed", err)
		}
	})
}
