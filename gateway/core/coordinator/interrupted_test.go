package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// interruptedAt lets something happen just before the first request of one kind is sent. Node a leaves it
// in doubt whether it has stored that request, so the coordinator has to look up its outcome.
// From then on, nodes refuse every ceiling.
func (c *cluster) interruptedAt(op wire.Op, meanwhile func(req *wire.Request)) *coordinator.Coordinator {
	var first *wire.Request
	return c.intercepted(1, coordinator.Options{}, func(m message) {
		if m.Op == op && first == nil {
			first = m.Request
			meanwhile(first)
		}
		switch {
		case m.Request == first && m.node == "a":
			m.answer(wire.Failed)
		case first != nil && m.Op == wire.OpRead && !m.Ballot.IsZero():
			m.answer(wire.TooFarAhead)
		default:
			c.deliver(m)
		}
	})
}

// A lock overtakes a write, and nodes refuse the ceiling of the read by which the writer finds that out.
func TestARefusedCeilingStillBindsTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c")
		locker := c.coordinator(2, 0, coordinator.Options{})
		writer := c.interruptedAt(wire.OpWrite, func(*wire.Request) {
			if _, _, err := locker.ChangeWithIntent(t.Context(), "k", coordinator.Intent{Locking: true},
				func(record.Record) (*record.Record, error) {
					return &record.Record{Lock: &record.Lock{Session: "s"}}, nil
				}); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Minute) // fake time, beyond the ceiling that nodes assume at their start
		_, err := writer.Replace(t.Context(), valued("k", "v"), func(record.Record) bool { return false })
		if err != nil {
			t.Fatal(err)
		}
		rec, err := locker.Get(t.Context(), "k", coordinator.ReadOptions{})
		if err != nil || string(rec.Value) != "v" || rec.Holder() != "s" {
			t.Errorf("Get = %q with the holder %q, %v; want v and s", rec.Value, rec.Holder(), err)
		}
	})
}

// Tombstones are collected up to a ballot that is promised on one of them, before its accept arrives.
func TestAWatermarkIsNotTakenForTheWriteOfItsVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3, "a", "b", "c")
		co := c.interruptedAt(wire.OpAccept, func(accept *wire.Request) {
			replies := make(chan wire.Reply, 1)
			for _, op := range []wire.Op{wire.OpFence, wire.OpCollect} {
				for _, id := range c.ids {
					c.Send(id, "", &wire.Request{Op: op, ReplicaSet: accept.ReplicaSet,
						Slot: c.view.Load().Slot("k"), Ballot: accept.Record.Version},
						time.Now().Add(time.Second), replies)
					if r := <-replies; r.Err != nil || r.Response.Status != wire.OK {
						t.Errorf("%s answers %v, %v", id, r.Response.Status, r.Err)
					}
				}
			}
		})
		absent := func(held record.Record) bool { return !held.Exists() }
		_, putErr := co.PutIf(t.Context(), valued("k", "v"), absent)
		rec, err := co.Get(t.Context(), "k", coordinator.ReadOptions{})
		if err != nil || (putErr == nil && !rec.Exists()) {
			t.Errorf("PutIf = %v, and then Get = %q, %v", putErr, rec.Value, err)
		}
	})
}
