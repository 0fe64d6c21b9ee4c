package replica_test

import (
	"reflect"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
)

// a and c hold the same as b, besides a ballot, and tell b of nothing else. What they don't tell of
// isn't deleted, though it's below the watermark that all have.
func TestWhoHoldsTheSameLosesNothingBelowTheWatermark(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.NewWithSlots(t, repair.Options{},
			func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		keys, slot := replicatest.Neighbours("k", 20), hashring.SlotOf("k")
		fill(s, keys, []byte("value"), "a", "b", "c")
		watermark := s.At(0)
		for _, op := range []wire.Op{wire.OpFence, wire.OpCollect} {
			for _, id := range []string{"a", "b", "c"} {
				s.Want(id, &wire.Request{Op: op, Slot: slot, Ballot: watermark}, wire.OK)
			}
		}
		ballot := s.At(-time.Second)
		for _, id := range []string{"a", "c"} {
			s.Want(id, &wire.Request{Op: wire.OpPrepare, Key: keys[7], Ballot: ballot}, wire.OK)
		}
		s.Move("b", "c", "d")
		time.Sleep(15 * time.Second)
		if rec, _, err := s.Nodes["b"].Data.Get(keys[7]); err != nil || rec.Ballot != ballot {
			t.Errorf("b holds %+v, %v, want the ballot", rec, err)
		}
		for _, key := range keys {
			s.WantHeld(key, "value", "b", "c", "d")
		}
		if _, unsettled := s.Nodes["b"].Slots(); unsettled != 0 {
			t.Errorf("%d slots aren't in sync", unsettled)
		}
	})
}

// The others hold the very record that this node holds, and one of them has prepared a ballot above
// it: the pull of the key brings that.
func TestHandoffOfAHeldKeyBringsItsBallot(t *testing.T) {
	bubble(t, func(t *testing.T) {
		rec := record.Record{Key: "k", Version: ver(10), Value: []byte("ten")}
		j := join(t, newStore(), func(j *joining, node string, req *wire.Request) *wire.Response {
			told := rec
			if node == "b" && req.ReplicaSet.Epoch == 2 {
				told.Ballot = ver(20)
			}
			return pulled(node+"/disk-"+node, j.old, []*placement.ReplicaSet{j.old, req.ReplicaSet},
				told)
		})
		j.want(j.read(j.now), ok)
		if r := j.want(j.read(later(2, "a", "b", "c")), ok); r.Version != ver(20) || r.Accepted {
			t.Errorf("read %+v, want it below a ballot of 20 and not accepted", r)
		}
	})
}

// What is asked for by name promises the replica set like any other pull, before the answer and for
// good, whether or not this node is one of its replicas.
func TestFetchPromises(t *testing.T) {
	bubble(t, func(t *testing.T) {
		st := newStore()
		j := join(t, st, well, "g", "h", "i")
		fetch := func(c *placement.ReplicaSet) *wire.Request {
			return &wire.Request{Op: wire.OpCopy, ReplicaSet: c, Slot: hashring.SlotOf("k"),
				Keys: []string{"k"}}
		}
		j.want(fetch(later(3, "g", "h", "i")), wire.OK)
		j.want(j.read(j.now), wire.OldEpoch)
		j.stop()
		j = join(t, st, well)
		j.want(fetch(later(2, "a", "b", "c")), wire.OldEpoch)
	})
}

// A holds all that the asker holds, and names only keys with a ballot. So what A doesn't name isn't
// deleted there, though it lies below A's watermark.
func TestWhoHoldsTheSameNamesNoKeys(t *testing.T) {
	rec := record.Record{Key: "k", Version: ver(5)}
	pages := replica.Pages{
		"a": {Same: true, Watermark: ver(9)},
		"b": {Records: []record.Record{rec}, Watermark: ver(9)},
	}
	if d := pages.Of("k"); !reflect.DeepEqual(d.Newest, rec) || len(d.Behind) > 0 {
		t.Errorf("k counts as %+v, want %+v everywhere", d, rec)
	}
}
