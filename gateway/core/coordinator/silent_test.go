package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// slowTrip is the round trip to a node that is known to be slow. These tests want their requests to take far less.
const slowTrip = 400 * time.Millisecond

func (c *cluster) makeSlow(id string) {
	c.set(id, func(n *testNode) { n.delay, n.silent = slowTrip/2, true })
}

func wantQuick(t *testing.T, what string, most time.Duration, request func()) {
	t.Helper()
	began := time.Now()
	request()
	if took := time.Since(began); took > most {
		t.Errorf("%s took %v of fake time, want %v at most", what, took, most)
	}
}

// setAll writes keys in one transaction.
func setAll(ctx context.Context, co *coordinator.Coordinator, keys ...string) error {
	_, err := co.Transact(ctx, coordinator.Transaction{Keys: keys, MaxBytes: 1 << 20,
		Decide: func(map[string]record.Record) (changes []record.Record, _ error) {
			for _, key := range keys {
				changes = append(changes, record.Record{Key: key, Value: []byte("v")})
			}
			return changes, nil
		}})
	return err
}

func TestNoListWaitsForASilentNode(t *testing.T) {
	for _, ids := range [][]string{{"a", "b", "c"}, {"a", "b", "c", "d", "e"}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 3, ids...)
			m := newMirror(t, c, 200)
			c.makeSlow("b")
			const most = 15 * time.Millisecond // less than it takes to find a node late
			for range ids {                    // lists begin with each node in turn
				wantQuick(t, "a scan", most, m.scan)
				wantQuick(t, "reading changes", most, func() { m.wantCurrent("beside a slow node") })
				for _, opt := range []coordinator.ReadOptions{{}, {Values: true}, {Digest: true}, {Separator: "0"}} {
					wantQuick(t, fmt.Sprintf("a list of %d nodes with %+v", len(ids), opt), most, func() {
						keys, _ := listWith(t, m.co, 1000, opt)
						if opt.Values && slices.ContainsFunc(keys, func(k coordinator.Listed) bool { return k.Record == nil }) {
							t.Errorf("with %d nodes, values are missing", len(ids))
						}
					})
				}
			}
		})
	}
}

func TestAListRepairsManyKeysRatherThanWaitForASilentNode(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		c.without("c", func() {
			for i := range 100 {
				mustPut(t, co, fmt.Sprint(i), "v")
			}
		})
		c.makeSlow("b")
		wantQuick(t, "the list", slowTrip/4, func() {
			if got := listAll(t, co, "", 1000); len(got) != 100 {
				t.Errorf("%d keys, want 100", len(got))
			}
		})
	})
}

// A scan that has gone on without a slow node has no position in its feed. Later, another node is the slow one.
func TestChangesDoNotWaitForTheNextSilentNode(t *testing.T) {
	for _, hasMissedAWrite := range []bool{false, true} {
		inCluster(t, func(t *testing.T, c *cluster) {
			m := newMirror(t, c, 10)
			c.makeSlow("a")
			m.scan()
			c.messages.Wait()
			c.set("a", func(n *testNode) { n.delay, n.silent = 0, false })
			if hasMissedAWrite {
				c.without("a", func() { mustPut(t, m.co, "app/new", "v") })
			}
			m.wantCurrent("at first")
			m.wantCurrent("without changes") // now the cursor may join polls
			c.makeSlow("b")
			var readers sync.WaitGroup
			for range 8 { // so many share a poll
				readers.Go(func() {
					wantQuick(t, "reading changes", slowTrip/4, func() {
						_, _, err := m.co.Changes(t.Context(), "app/", m.cursor, m.options())
						if errors.Is(err, coordinator.ErrCursorLost) != hasMissedAWrite {
							t.Errorf("Changes: %v; a write was missed: %t", err, hasMissedAWrite)
						}
					})
				})
			}
			readers.Wait()
		})
	}
}

// Nothing is gained by listing a folder again if a quorum needs the silent node.
func TestChangesWaitForASilentNodeThatIsNeeded(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		m := newMirror(t, c, 10)
		c.makeSlow("a")
		m.scan()
		c.makeSlow("b")
		m.wantCurrent("beside two slow nodes")
	})
}

func TestAWriteThatOneReplicaRejectsDoesNotWaitForASilentNode(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		c.makeSlow("b")
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			if m.Op == wire.OpWrite && m.node == "c" { // as after another gateway's prepare
				m.answer(wire.Rejected)
			} else {
				c.deliver(m)
			}
		})
		wantQuick(t, "the write", slowTrip/4, func() { mustPut(t, co, "k", "v") })
	})
}

// The write was sent without a read, so once a newer one has replaced it, only the third reply can tell its outcome.
func TestAWriteWaitsForANodeThatFallsSilentRatherThanEndUnknown(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		rival := c.coordinator(2, 0, coordinator.Options{})
		co := c.intercepted(1, coordinator.Options{}, func(m message) {
			switch {
			case m.Op != wire.OpWrite || m.node == "a":
				c.deliver(m)
			case m.node == "b":
				c.deliverAfter(slowTrip, m)
			default:
				c.messages.Go(func() {
					time.Sleep(10 * time.Millisecond) // fake time
					c.set("b", func(n *testNode) { n.silent = true })
					mustPut(t, rival, "k", "newer")
					c.deliverAfter(10*time.Millisecond, m)
				})
			}
		})
		mustPut(t, co, "k", "v")
	})
}
