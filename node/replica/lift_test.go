package replica_test

import (
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// TestAForkedSlotGoesOnAboveItsPromises: two of three replicas have promised generation 1, which
// Consul has lost, and another generation 1 is written. No majority serves their slot in that, as
// it does all others, and they say so. It goes on at a generation above what they promised.
func TestAForkedSlotGoesOnAboveItsPromises(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		slot := hashring.SlotOf("k")
		s.Write("k", s.At(0), "here", "a", "b", "c")
		s.Write("key1", s.At(0), "there", "a", "b", "c")
		lost := &placement.ReplicaSet{Epoch: 1, Nodes: []string{"b/disk-b", "c/disk-c", "d/disk-d"}}
		for _, id := range []string{"b", "c"} {
			s.Want(id, &wire.Request{Op: wire.OpHandoff, ReplicaSet: lost, Slot: slot}, wire.OK)
		}
		s.Move("d", "a", "b")
		time.Sleep(time.Minute)
		serving := func(key string) (n int) {
			for _, id := range []string{"a", "b", "d"} {
				if s.Ask(id, &wire.Request{Op: wire.OpRead, Key: key}).Status == wire.OK {
					n++
				}
			}
			return n
		}
		if forked, other := serving("k"), serving("key1"); forked > 1 || other != 3 {
			t.Fatalf("%d replicas serve the slot, and %d another, want no majority and all", forked,
				other)
		}
		var promised uint64
		for _, h := range s.Nodes {
			p, _ := h.Progress()
			promised = max(promised, p.Promised)
		}
		if p, ok := s.Nodes["b"].Progress(); !ok || p.Generation != 1 || p.Promised != 2 ||
			promised != 2 {
			t.Fatalf("Progress of b = %+v, highest promise %d, want generation 1 and promise 2", p,
				promised)
		}
		doc, err := placement.Next(s.Doc, s.Doc.Nodes, "above")
		if err == nil {
			doc, err = doc.Above(promised)
		}
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.PublishView()
		time.Sleep(time.Minute)
		for _, id := range []string{"a", "b", "d"} {
			p, _ := s.Nodes[id].Progress()
			if p.Generation != 3 || p.Unsettled != 0 || p.Promised != 3 {
				t.Errorf("Progress of %s = %+v, want generation 3, in sync", id, p)
			}
		}
		if n := serving("k"); n != 3 {
			t.Errorf("%d replicas serve the slot, want all", n)
		}
		s.WantHeld("k", "here", "a", "b", "d")
		s.WantSame("a", "b", "d")
	})
}
