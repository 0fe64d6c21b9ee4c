package replica_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/node/repair"
)

// wantNoTombstones checks that these nodes hold no deletion any more.
func (s *street) wantNoTombstones(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		if n := s.houses[id].store.Stats().Tombstones; n != 0 {
			s.t.Errorf("%s holds %d tombstones, want none", id, n)
		}
	}
}

// wantDeleted checks that these nodes answer that key is deleted, whether they hold a tombstone of
// it or have collected that.
func (s *street) wantDeleted(key string, ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		resp := s.ask(id, &wire.Request{Op: wire.OpRead, Key: key})
		if resp.Status != wire.OK || !resp.Record.Deleted {
			s.t.Errorf("%s answers %v with %q of %q, want a deletion", id, resp.Status,
				resp.Record.Value, key)
		}
	}
}

func TestOldTombstonesAreCollected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		for i := range 300 {
			key := fmt.Sprint("key", i)
			s.write(key, s.at(0), key, "a", "b", "c")
			if i%3 == 0 {
				s.write(key, s.at(0), "", "a", "b")
			}
		}
		time.Sleep(8 * time.Minute)
		s.wantSame("a", "b", "c")
		if n := s.houses["c"].store.Stats().Tombstones; n != 100 {
			t.Errorf("c holds %d tombstones before their time, want all 100", n)
		}
		time.Sleep(12 * time.Minute)
		s.wantNoTombstones("a", "b", "c")
		s.wantSame("a", "b", "c")
		for i := range 300 {
			key := fmt.Sprint("key", i)
			if i%3 == 0 {
				s.wantDeleted(key, "a", "b", "c")
			} else {
				s.wantHeld(key, key, "a", "b", "c")
			}
		}
		// A late write from before the deletion changes nothing. Nor does a repair with it.
		rec := s.record("key0", s.at(30*time.Minute), "late")
		s.want("a", &wire.Request{Op: wire.OpWrite, Key: "key0", Record: rec}, wire.Rejected)
		s.ask("b", &wire.Request{Op: wire.OpRepair, Key: "key0", Record: rec})
		s.wantDeleted("key0", "a", "b", "c")
		s.write("key0", s.at(0), "again", "a", "b", "c")
		s.wantHeld("key0", "again", "a", "b", "c")
	})
}

// While a replica is down, no tombstone is collected.
func TestNothingComesBackWithANodeThatWasAwayForAnHour(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 5 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		for i := range 100 {
			s.write(fmt.Sprint("key", i), s.at(0), "old", "a", "b", "c")
		}
		s.kill("c")
		for i := range 50 {
			s.write(fmt.Sprint("key", i), s.at(0), "", "a", "b")
		}
		time.Sleep(time.Hour)
		s.start("c")
		time.Sleep(time.Hour)
		for i := range 50 {
			s.wantDeleted(fmt.Sprint("key", i), "a", "b", "c")
		}
		s.wantHeld("key99", "old", "a", "b", "c")
		s.wantNoTombstones("a", "b", "c")
		s.wantSame("a", "b", "c")
	})
}

// While c is down, d is a replica in its place, and everything is deleted and collected. Then c
// comes back as a replica, with all that it held. The others know nothing of these keys, and their
// watermark says that they were deleted.
func TestNothingComesBackWithAFormerReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 5 * time.Minute}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		for i := range 50 {
			s.write(fmt.Sprint("key", i), s.at(0), "old", "a", "b", "c")
		}
		s.kill("c")
		s.move("a", "b", "d")
		time.Sleep(time.Minute)
		for i := range 50 {
			s.write(fmt.Sprint("key", i), s.at(0), "", "a", "b", "d")
		}
		time.Sleep(time.Hour)
		s.wantNoTombstones("a", "b", "d")
		s.move("a", "b", "c")
		s.start("c")
		time.Sleep(time.Second) // some slots are in sync, and none has been compared yet
		inSync := 0
		for i := range 50 {
			key := fmt.Sprint("key", i)
			if s.houses["c"].SlotState(hashring.SlotOf(key)) == "in sync" {
				inSync++
				s.wantDeleted(key, "c")
			}
		}
		if inSync == 0 {
			t.Error("nothing is in sync yet")
		}
		time.Sleep(time.Hour)
		for i := range 50 {
			s.wantDeleted(fmt.Sprint("key", i), "a", "b", "c")
		}
		s.wantNoTombstones("a", "b", "c")
		s.wantSame("a", "b", "c")
	})
}

// c comes back with a key that was deleted without it. All replicas fence and repair the slot, but
// only the one that collects learns of that. Then each of them is started again. No write from
// before is accepted anywhere, and nothing comes back.
func TestCollectionIsCutOffBeforeTheWatermarkIsTold(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.write("k", s.at(0), "old", "a", "b", "c")
		late := s.record("k", s.at(0), "late")
		time.Sleep(time.Millisecond) // the deletion has a version of its own
		s.kill("c")
		s.write("k", s.at(0), "", "a", "b")
		time.Sleep(15 * time.Minute)
		var watermarks atomic.Int64
		s.interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op != wire.OpCollect {
				return nil
			}
			watermarks.Add(1)
			return &wire.Response{Status: wire.Overloaded, Detail: "has too much to do"}
		})
		s.start("c")
		time.Sleep(15 * time.Minute)
		if watermarks.Load() == 0 {
			t.Fatal("nothing was collected")
		}
		for _, id := range []string{"a", "b", "c"} {
			s.kill(id)
			s.start(id)
			time.Sleep(time.Second)
			write := &wire.Request{Op: wire.OpWrite, Key: "k", Record: late}
			if resp := s.ask(id, write); resp.Status != wire.Rejected && resp.Status != wire.OK {
				t.Errorf("%s answers a late write %v, want it rejected or covered", id, resp.Status)
			}
			write.Op = wire.OpRepair
			s.ask(id, write)
			s.wantDeleted("k", "a", "b", "c")
			// Nor is a late write of a key that nobody knows: below the watermark, it was deleted.
			fresh := s.record(neighbours("k", 1)[0], late.Version, "late")
			write = &wire.Request{Op: wire.OpWrite, Key: fresh.Key, Record: fresh}
			s.want(id, write, wire.Rejected)
		}
		s.interfere(nil)
		time.Sleep(20 * time.Minute)
		s.wantNoTombstones("a", "b", "c")
		s.wantDeleted("k", "a", "b", "c")
		s.wantSame("a", "b", "c")
		s.write("k", s.at(0), "again", "a", "b")
		time.Sleep(5 * time.Minute)
		s.wantHeld("k", "again", "a", "b", "c")
	})
}

// A write was stored by c alone before a deletion that only a and b know of. While the tombstone is
// being collected, c can't hear of it: it stays. A write below it on its way to one replica must
// not be taken by that one once the others have given the tombstone up.
func TestNothingIsCollectedUntilAllReplicasHoldIt(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.write("k", s.at(0), "old", "a", "b", "c")
		s.interfere(func(_, to string, req *wire.Request) *wire.Response {
			if to == "c" && (req.Op == wire.OpRepair || req.Op == wire.OpFence) {
				return &wire.Response{Status: wire.Full, Detail: "has no space left on its disk"}
			}
			return nil
		})
		late := s.record("k", s.at(0), "late")
		time.Sleep(time.Millisecond) // the deletion has a version of its own
		s.write("k", s.at(0), "", "a", "b")
		time.Sleep(time.Hour)
		s.wantHeld("k", "", "a", "b")
		for _, id := range []string{"a", "b"} {
			if n := s.houses[id].store.Stats().Tombstones; n != 1 {
				t.Errorf("%s holds %d tombstones, want that of k", id, n)
			}
		}
		for _, id := range []string{"a", "b", "c"} {
			s.want(id, &wire.Request{Op: wire.OpRepair, Key: "k", Record: late}, wire.OK)
		}
		s.wantDeleted("k", "a", "b")
	})
}

// A replica takes a watermark only if it has fenced the slot, and fences only while in sync.
func TestWatermarkNeedsAFence(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := start(t, newStore(), true)
		f.want(f.request(wire.OpWrite, "k", ver(10), ""), wire.OK)
		slot, set := hashring.SlotOf("k"), f.replicas("k")
		f.want(&wire.Request{Op: wire.OpCollect, ReplicaSet: set, Slot: slot, Ballot: ver(20)},
			wire.BadRequest)
		next := later(1, "a", "b", "x")
		f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: next, Slot: slot, Ballot: ver(20)},
			wire.NotReady)
		f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: set, Slot: slot,
			Ballot: record.Version{HLC: 1 << 63}}, wire.TooFarAhead)
		page := f.want(&wire.Request{Op: wire.OpFence, ReplicaSet: set, Slot: slot,
			Ballot: ver(20)}, wire.OK).Report
		if len(page.Records) != 1 || page.Fence != ver(20) || !page.Watermark.IsZero() {
			t.Errorf("fenced: %+v, want the record and the fence", page)
		}
		f.want(f.request(wire.OpWrite, "k", ver(15), "late"), wire.Rejected)
		f.want(&wire.Request{Op: wire.OpCollect, ReplicaSet: set, Slot: slot, Ballot: ver(20)},
			wire.OK)
		f.want(&wire.Request{Op: wire.OpHandoff, ReplicaSet: next, Slot: slot}, wire.OK)
		for _, op := range []wire.Op{wire.OpFence, wire.OpCollect, wire.OpRepair} {
			req := &wire.Request{Op: op, ReplicaSet: set, Slot: slot, Ballot: ver(20)}
			if op == wire.OpRepair {
				req.Key, req.Record = "k", record.Record{Key: "k", Version: ver(30)}
			}
			f.want(req, wire.OldEpoch)
			req.ReplicaSet = next
			f.want(req, wire.NotReady) // not in sync
		}
	})
}

// A ballot that one replica has prepared, and nobody has used, outlives the tombstone under it. The
// replicas count as the same without it.
func TestTombstonesUnderABallotAreCollected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.write("key", s.at(0), "value", "a", "b", "c")
		s.write("key", s.at(0), "", "a", "b", "c")
		time.Sleep(9 * time.Minute)
		prepare := &wire.Request{Op: wire.OpPrepare, Key: "key", Ballot: s.at(0)}
		// The first replica collects, and would wait for its own ballot.
		set := s.view.Load().ReplicaSet(hashring.SlotOf("key"))
		last := placement.NodeID(set.Nodes[2])
		s.want(last, prepare, wire.OK)
		time.Sleep(12 * time.Minute)
		s.wantNoTombstones("a", "b", "c")
		s.wantSame("a", "b", "c")
		s.wantDeleted("key", "a", "b", "c")
		prepare.Ballot.Writer-- // the promise must not go with the tombstone
		s.want(last, prepare, wire.Rejected)
	})
}

// k is older than the watermark, and b alone has a write of it above the next fence. That is no
// reason for a and c to take k for deleted.
func TestCollectionDeletesNoKeyThatIsBeingWritten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := newStreet(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.write("k", s.at(0), "old", "a", "b", "c")
		s.interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpHandoff { // anti-entropy would spread the write before the collection
				return &wire.Response{Status: wire.Overloaded}
			}
			return nil
		})
		for round, deleted := range neighbours("k", 2) {
			time.Sleep(time.Second)
			s.write(deleted, s.at(0), "", "a", "b", "c")
			if time.Sleep(time.Second); round == 1 {
				s.write("k", s.at(0), "new", "b")
			}
			time.Sleep(20 * time.Minute)
			s.wantNoTombstones("a", "b", "c")
		}
		for _, id := range []string{"a", "c"} {
			if got := s.ask(id, &wire.Request{Op: wire.OpRead, Key: "k"}); !got.Record.Exists() {
				t.Errorf("%s answers %+v of a key that nobody has deleted", id, got.Record)
			}
		}
	})
}
