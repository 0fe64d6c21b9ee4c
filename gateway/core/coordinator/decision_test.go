package coordinator_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A read that meets an abandoned transaction aborts it. Its client has written nothing, whatever becomes of the abort.
func TestAnAbortInDoubtIsNoUnknownOutcomeForAReader(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		cut := false // the connections break while the abort is on its way
		co := c.intercepted(2, coordinator.Options{}, func(m message) {
			if cut = cut || m.Op == wire.OpAccept; cut {
				m.replies <- wire.Reply{Node: m.node, Err: wire.ErrNoAnswer}
			} else {
				c.deliver(m)
			}
		})
		id := record.Version{HLC: record.At(time.Now()).HLC, Writer: 7}
		if _, _, err := co.Outcome(t.Context(), id); !cut || !errors.Is(err, coordinator.ErrQuorumUnavailable) {
			t.Errorf("Outcome = %v, want %v; an abort was sent: %t", err, coordinator.ErrQuorumUnavailable, cut)
		}
	})
}

// An erasure waits for DecisionCacheAge, and then counts on no gateway having the values of a deleted decision.
func TestACachedDecisionExpires(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		var requests atomic.Int64
		co := c.intercepted(2, coordinator.Options{}, func(m message) { requests.Add(1); c.deliver(m) })
		changes := record.EncodeChanges([]record.Record{{Key: "a"}, {Key: "b"}, {Key: "c"}})
		id := record.Version{HLC: record.At(time.Now()).HLC, Writer: 7}
		time.Sleep(time.Millisecond) // so that the record's version is after id
		if _, _, err := co.Change(t.Context(), record.DecisionKey(id), func(record.Record) *record.Record {
			return &record.Record{Origin: id, Value: changes}
		}); err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			wait    time.Duration
			readsIt bool
		}{{0, true}, {record.DecisionCacheAge / 2, false}, {record.DecisionCacheAge / 2, true}} {
			time.Sleep(step.wait)
			before := requests.Load()
			verdict, _, err := co.Outcome(t.Context(), id)
			if hasRead := requests.Load() > before; err != nil || verdict != record.Committed || hasRead != step.readsIt {
				t.Fatalf("%+v: Outcome = %v, %v, and has asked the nodes: %t", step, verdict, err, hasRead)
			}
		}
	})
}
