package replica_test

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
)

// volatile returns the prepares of keys whose promises are only in memory.
func (f *fixture) volatile(ballot record.Version, keys ...string) *wire.Request {
	req := f.batchOf(wire.OpPrepareBatch, ballot, keys...)
	for _, part := range req.Parts {
		part.Volatile, part.HeadOnly = true, true
	}
	return req
}

// wantPromised checks that the replica rejects new versions of a key just below a ballot.
func (f *fixture) wantPromised(key string, ballot record.Version) {
	f.t.Helper()
	for _, op := range []wire.Op{wire.OpWrite, wire.OpAccept} {
		f.want(f.request(op, key, ballot.Previous(), "late"), wire.Rejected)
	}
	f.want(f.toKey(wire.OpPrepare, key, ballot.Previous()), wire.Rejected)
}

func TestAVolatilePromiseStoresNoRecord(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		before := len(f.store.applies)
		f.wantParts(f.volatile(ver(5), "k"), wire.OK)
		f.wantParts(f.volatile(ver(6), "other"), wire.OK)
		if stored := f.store.applies[before:]; len(stored) != 1 || len(stored[0].Records) != 0 {
			t.Errorf("two promises have stored %+v, want one horizon", stored)
		}
		f.wantPromised("k", ver(5))
		f.want(f.request(wire.OpWrite, "unrelated", ver(1), "v"), wire.OK)
		f.want(f.request(wire.OpWriteBack, "other", ver(1), "v"), wire.OK)
		f.wantPromised("other", ver(6))

		// The ballot outlasts its entry in memory, so a late write doesn't count as just before a later one.
		f.wantParts(f.batchOf(wire.OpAcceptBatch, ver(5), "k"), wire.OK)
		f.want(f.request(wire.OpWrite, "k", ver(9), "later"), wire.OK)
		if stored, _, _ := f.store.Get("k"); stored.Ballot != ver(5) {
			t.Errorf("the key has the ballot %v on disk", stored.Ballot)
		}
		f.wantPromised("k", ver(5))
	})
}

func TestOnlyOneReplicaSendsTheValueOfAVolatilePromise(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "k", ver(1), "old"), wire.OK)
		nodes := f.replicas("k").Nodes
		for from := range len(nodes) + 1 {
			req := f.volatile(ver(5), "k")
			req.Parts[0].HeadOnly, req.Parts[0].ValueFrom = false, uint8(from)
			got := f.wantParts(req, wire.OK)[0].Record
			if sends := len(got.Value) > 0; got.Version != ver(1) || sends != (from == slices.Index(nodes, f.Self())) {
				t.Errorf("with ValueFrom %d, the response has %+v", from, got)
			}
		}
	})
}

func TestAVolatilePromiseOutlastsItsEviction(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.wantParts(f.volatile(ver(5), "k"), wire.OK)
		req := f.volatile(ver(6), slices.Repeat([]string{"other"}, wire.MaxParts)...)
		for n := 0; n < 2*replica.PromisesPerGeneration; f.want(req, wire.OK) {
			for _, part := range req.Parts {
				part.Key, part.Ballot = fmt.Sprint(n), ver(6+n/1000)
				part.ReplicaSet = f.replicas(part.Key)
				n++
			}
		}
		f.wantPromised("k", ver(5))
		f.want(f.request(wire.OpWrite, "unrelated", ver(5), "v"), wire.Rejected) // so the entry is gone
	})
}

func TestAVolatilePromiseOutlastsARestart(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.wantParts(f.volatile(ver(5), "first"), wire.OK)
		f.wantParts(f.volatile(ver(200), "k"), wire.OK)
		// The horizon is in the state of the first key's slot, and has to outlast that slot.
		slot, without := hashring.SlotOf("first"), &placement.ReplicaSet{Epoch: 1, Nodes: []string{"b", "c", "d"}}
		if err := f.Promise(t.Context(), slot, without); err != nil {
			t.Fatal(err)
		}
		if err := f.Drop(t.Context(), slot, without); err != nil {
			t.Fatal(err)
		}
		f.stop()
		f = start(t, f.store, true)
		f.wantPromised("k", ver(200))
		f.want(f.request(wire.OpWrite, "k", ver(256), "v"), wire.OK)
	})
}

func TestAVolatilePromiseIsHandedOverAsAWriteFence(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		bubble(t, func(t *testing.T) {
			f := start(t, newStore(), true)
			f.wantParts(f.volatile(ver(5), "k"), wire.OK)
			if restarts {
				f.stop()
				f = start(t, f.store, true)
			}
			next := &placement.ReplicaSet{Epoch: 1, Nodes: []string{"b", "c", "d"}}
			report := f.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: next, Key: "k"}, wire.OK).Report
			if ver(5).After(report.Fence) {
				t.Errorf("restarts: %t, the handoff has the fence %v", restarts, report.Fence)
			}
		})
	}
}

// The record of a failed write may turn up after a restart, and the ballot's owner wouldn't have seen it.
func TestNoVolatilePromiseFollowsAFailedWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.wantParts(f.volatile(ver(5), "other"), wire.OK)
		f.store.fail = syscall.EIO
		f.want(f.request(wire.OpWrite, "k", ver(4), "v"), wire.Failed)
		f.want(f.volatile(ver(6), "k"), wire.Failed)
		f.store.fail = nil
		f.wantParts(f.volatile(ver(6), "k"), wire.OK)
	})
}

func TestNoVolatilePromiseWhileTheLastReleaseCanOpenTheStore(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := startWith(t, newStore(), true, replica.Options{MayRollBack: func() bool { return true }})
		f.wantParts(f.volatile(ver(5), "k"), wire.NotReady)
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.OK)
	})
}

func TestNoVolatilePromiseByAnUncheckedClock(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := startWith(t, newStore(), true, replica.Options{IsClockChecked: func() bool { return false }})
		f.wantParts(f.volatile(ver(5), "k"), wire.NotReady)
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ver(5), "k"), wire.OK)
	})
}

func TestAVolatilePromiseAndAHandoffExcludeEachOther(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), false)
		f.Use(hasAllKeys{})
		f.wantParts(f.volatile(ver(5), "k"), wire.NotReady)
		if err := f.Found(t.Context(), f.view); err != nil {
			t.Fatal(err)
		}
		f.wantParts(f.volatile(ver(5), "k"), wire.OK)
		late := record.Record{Key: "k", Version: ver(4), Value: []byte("of a former replica")}
		if err := f.MergeUntilReady(t.Context(), hashring.SlotOf("k"), f.replicas("k"), record.Version{}, late); err != nil {
			t.Fatal(err)
		}
		f.wantRead("k", "")
	})
}

func TestARepairKeepsAStrayBelowABallot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		for key, fence := range map[string]record.Version{"stray": ver(7), "other": ver(4)} {
			f.want(f.toSlotOf(wire.OpFence, key, fence), wire.OK)
			repair := f.request(wire.OpRepair, key, ver(5), "x")
			repair.Record.Ballot = ver(9)
			f.want(repair, wire.OK)
			if got := f.want(f.toKey(wire.OpRead, key, record.Version{}), wire.OK); got.Accepted != (key == "other") || got.Version != fence {
				t.Errorf("a read of %s gets %+v", key, got)
			}
		}
	})
}

// The key's own version excuses an ordinary ballot that is as far ahead.
func TestAKeyInTheFutureGetsNoVolatilePromise(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		ahead := record.At(time.Now().Add(time.Hour))
		f.want(f.request(wire.OpWriteBack, "k", ahead, "v"), wire.OK)
		ballot := record.Version{HLC: ahead.HLC + 1, Writer: 1}
		f.wantParts(f.volatile(ballot, "k"), wire.TooFarAhead)
		f.wantParts(f.batchOf(wire.OpPrepareBatch, ballot, "k"), wire.OK)
	})
}
