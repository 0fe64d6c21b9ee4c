package repair_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

const onDisk = replicatest.OnDisk

// wantNoLies checks that id answers a read with the value, or doesn't answer.
func wantNoLies(s *replicatest.Cluster, id, key, value string) {
	s.T.Helper()
	resp := s.Ask(id, &wire.Request{Op: wire.OpRead, Key: key})
	if resp.Status == wire.OK && string(resp.Record.Value) != value {
		s.T.Errorf("%s answers %q for %q, want %q or no answer", id, resp.Record.Value, key, value)
	}
}

// A bit of a value is flipped: it is never served, and fetched from the other replicas.
func TestDamagedValueIsReplacedFromTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), fmt.Sprint("value-", i, "."), "a", "b", onDisk)
		}
		s.Kill(onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		s.Damage(onDisk, "value-8.", func(at []byte) { at[2] ^= 4 })
		s.Write("key8", s.At(0), "newer", "a", "b")
		s.Start(onDisk)
		time.Sleep(time.Second)
		wantNoLies(s, onDisk, "key7", "value-7.") // which is how it's noticed
		wantNoLies(s, onDisk, "key8", "newer")
		time.Sleep(59 * time.Second)
		s.WantWhole("key7", "value-7.", "a", "b", onDisk)
		s.WantWhole("key8", "newer", "a", "b", onDisk)
		s.WantSame("a", "b", onDisk)
		if st := s.Nodes[onDisk].Data.Stats(); st.Damaged == 0 || st.Unrepaired != 0 {
			t.Errorf("Stats() = %+v, want damage that is repaired", st)
		}
	})
}

// A record is found damaged while its slot moves. The node isn't in sync without the record, and
// gets it from the other replicas.
func TestDamageInASlotOnTheMoveIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "d")
		time.Sleep(10 * time.Second) // fake time
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), fmt.Sprint("value-", i, "."), "a", "b", onDisk)
		}
		s.Kill(onDisk)
		forgetHints(s, onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		s.Move("a", onDisk, "d")
		s.Start(onDisk)
		time.Sleep(60 * time.Second)
		s.WantWhole("key7", "value-7.", "a", "d", onDisk)
		s.WantSame("a", "d", onDisk)
		if state := s.Nodes[onDisk].SlotState(hashring.SlotOf("key7")); state != "in sync" {
			t.Errorf("the slot is %s, want in sync", state)
		}
	})
}

// A node that has found all its damage to be in slots that moved away looks again: they may come
// back.
func TestDamageInASlotThatComesBackIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "d")
		time.Sleep(10 * time.Second) // fake time
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), fmt.Sprint("value-", i, "."), "a", "b", onDisk)
		}
		s.Kill(onDisk)
		s.Kill("d") // so that nobody drops a copy
		forgetHints(s, onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		s.Move("a", "b", "d")
		s.Start(onDisk)
		time.Sleep(60 * time.Second)
		s.Move("a", "b", onDisk)
		time.Sleep(60 * time.Second)
		s.WantHeld("key7", "value-7.", "a", "b", onDisk)
	})
}

// A slot moves to a single node, whose copy is damaged. That node doesn't take the slot over, so
// the others keep theirs. The same is true if the only other node with the record is down, and the
// one that answers lacks it.
func TestSlotDoesNotMoveToItsDamageAlone(t *testing.T) {
	for _, holders := range [][]string{{"a", "b", onDisk}, {"a", onDisk}} {
		synctest.Test(t, func(t *testing.T) {
			s := replicatest.New(t, repair.Options{Every: time.Hour}, "a", "b", onDisk)
			time.Sleep(10 * time.Second) // fake time
			s.Write("key7", s.At(0), "value-7.", holders...)
			s.Write("key8", s.At(0), "value-8.", "a", "b", onDisk)
			s.Kill(onDisk)
			s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
			forgetHints(s, onDisk)
			if len(holders) == 2 {
				s.Kill("a")
			}
			s.Start(onDisk)
			s.Move(onDisk)
			time.Sleep(90 * time.Second)
			if !s.Nodes["a"].Up {
				s.Start("a")
			}
			time.Sleep(90 * time.Second)
			s.WantHeld("key7", "value-7.", "a")
			if _, unsettled := s.Nodes[onDisk].Slots(); unsettled != 1 {
				t.Errorf("%d slots aren't in sync, want the damaged one", unsettled)
			}
		})
	}
}

// A node that always was a slot's only replica is in sync in spite of damage: no other node has a
// copy that could be dropped.
func TestDamageOfASlotThatHadNoOtherReplicaKeepsNothingWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		s.Write("key7", s.At(0), "value-7.", "a", "b", onDisk)
		s.Move(onDisk)
		time.Sleep(90 * time.Second)
		s.Kill(onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		forgetHints(s, onDisk)
		doc := *s.Doc
		// All replica sets are new, as after a generation that Consul lost.
		doc.Generation, doc.Log = doc.Generation+5, nil
		s.Doc = &doc
		s.Start(onDisk)
		time.Sleep(90 * time.Second)
		wantNoLies(s, onDisk, "key7", "value-7.")
		if _, unsettled := s.Nodes[onDisk].Slots(); unsettled != 0 ||
			s.Nodes[onDisk].Data.Stats().Damaged == 0 {
			t.Errorf("%d slots aren't in sync, want none with some damage", unsettled)
		}
	})
}

// The way out if a slot is to move to a damaged copy alone: other nodes take over all that is
// whole. Then the node with the damage is removed by force, which costs nothing.
func TestDamageOfASlotsOnlyReplicaIsGivenUp(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "d")
		time.Sleep(10 * time.Second) // fake time
		s.Write("key7", s.At(0), "value-7.", "a", "b", onDisk)
		s.Write("key8", s.At(0), "value-8.", "a", "b", onDisk)
		s.Kill(onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		forgetHints(s, onDisk)
		s.Start(onDisk)
		s.Move(onDisk)
		time.Sleep(90 * time.Second)
		s.Move("a", "b", "d")
		time.Sleep(90 * time.Second)
		if _, unsettled := s.Nodes["d"].Slots(); unsettled != 1 {
			t.Errorf("%d slots aren't in sync, want the damaged one", unsettled)
		}
		s.Kill(onDisk)
		doc, err := placement.NextLost(s.Doc, replicatest.NodesOf("a", "b", "d"),
			[]string{onDisk + "/disk-" + onDisk}, "test")
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.PublishView()
		time.Sleep(90 * time.Second)
		s.WantHeld("key7", "value-7.", "a", "b", "d")
		s.WantHeld("key8", "value-8.", "a", "b", "d")
	})
}

// What was acknowledged by this node alone is on its way to the others when it's damaged here. It
// may still arrive there, but nobody may count what this node has said of it.
func TestWriteThatWasLostHereCannotBecomeDecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		rec := s.Record("k", s.At(0), "value-late.")
		s.Write("k", rec.Version, "value-late.", onDisk)
		s.Kill(onDisk)
		s.Damage(onDisk, "value-late.", func(at []byte) { at[2] ^= 4 })
		s.Start(onDisk)
		time.Sleep(time.Second)
		wantNoLies(s, onDisk, "k", "value-late.")
		time.Sleep(59 * time.Second)
		wantDeleted(s, "k", onDisk)
		// The write still reaches a. The acknowledgement of z no longer counts.
		s.Want("a", &wire.Request{Op: wire.OpWrite, Key: "k", Record: rec}, wire.Rejected)
	})
}

// forgetHints has the node that is down read all of its lines when it starts.
func forgetHints(s *replicatest.Cluster, id string) {
	s.T.Helper()
	d := s.Nodes[id].Disk
	names, err := d.List()
	if err != nil {
		s.T.Fatal(err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, "hint-") {
			if err := d.Drop(name); err != nil {
				s.T.Fatal(err)
			}
		}
	}
}

// The newest value was acknowledged by b and by the node whose copy is damaged. As long as b is
// down, a alone can't tell what it was.
func TestDamageWaitsForAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		s.Write("key7", s.At(time.Second), "old", "a", "b", onDisk)
		s.Write("key8", s.At(0), "value-8.", "a", "b", onDisk)
		s.Write("key7", s.At(0), "value-7.", "b", onDisk)
		s.Kill("b")
		s.Kill(onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		s.Start(onDisk)
		for range 30 {
			time.Sleep(time.Second)
			wantNoLies(s, onDisk, "key7", "value-7.")
		}
		s.Want(onDisk, &wire.Request{Op: wire.OpRead, Key: "key8"}, wire.OK)
		if n := s.Nodes[onDisk].Data.Stats().Unrepaired; n != 1 {
			t.Errorf("%d records are unrepaired, want 1", n)
		}
		s.Start("b")
		time.Sleep(time.Minute)
		s.WantHeld("key7", "value-7.", "a", "b", onDisk)
	})
}

// z has a damaged copy of key7 when a loses its disk for good, and d takes a's place. What a alone
// may have acknowledged together with z can't be known. That holds up key7, and no other key of its
// slot. Once an operator has given up a, what b holds counts.
func TestDamageHoldsUpOneKeyWhileASlotMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "d")
		time.Sleep(10 * time.Second) // fake time
		neighbour := replicatest.Neighbours("key7", 1)[0]
		s.Write("key7", s.At(time.Second), "value-7.", "a", "b", onDisk)
		s.Write(neighbour, s.At(0), "neighbour", "a", "b", onDisk)
		s.Kill("a")
		s.Kill(onDisk)
		s.Damage(onDisk, "value-7.", func(at []byte) { at[2] ^= 4 })
		forgetHints(s, onDisk)
		s.Start(onDisk)
		s.Move("b", onDisk, "d")
		time.Sleep(time.Minute)
		for _, id := range []string{"b", onDisk, "d"} {
			wantNoLies(s, id, "key7", "value-7.")
			resp := s.Ask(id, &wire.Request{Op: wire.OpRead, Key: neighbour})
			if resp.Status != wire.OK || string(resp.Record.Value) != "neighbour" {
				t.Errorf("%s answers %v (%s) for another key of the slot, want its value", id,
					resp.Status, resp.Detail)
			}
		}
		s.Write(neighbour, s.At(0), "newer", "b", onDisk, "d")
		doc, err := placement.NextLost(s.Doc, replicatest.NodesOf("b", onDisk, "d"), []string{"a/disk-a"},
			"test")
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.PublishView()
		time.Sleep(time.Minute)
		s.WantHeld("key7", "value-7.", "b", onDisk, "d")
		s.WantHeld(neighbour, "newer", "b", onDisk, "d")
		s.WantSame("b", onDisk, "d")
	})
}

// a is lost for good, and z has a damaged copy of a key. c and d take the slot over from b and z. They
// copy all of it from b, that key among the others.
func TestSlotLeavesANodeWithADamagedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk, "c", "d")
		time.Sleep(10 * time.Second) // fake time
		keys := replicatest.Neighbours("k", 3)
		for _, key := range keys {
			s.Write(key, s.At(0), "value-"+key, "a", "b", onDisk)
		}
		s.Kill("a")
		s.Kill(onDisk)
		s.Damage(onDisk, "value-"+keys[0], func(at []byte) { at[2] ^= 4 })
		forgetHints(s, onDisk)
		doc, err := placement.NextLost(s.Doc, replicatest.NodesOf("c", "d"), []string{"a/disk-a"}, "test")
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.Start(onDisk)
		time.Sleep(time.Minute)
		for _, key := range keys {
			s.WantHeld(key, "value-"+key, "c", "d")
		}
		if _, unsettled := s.Nodes["d"].Slots(); unsettled > 0 {
			t.Errorf("d has yet to catch up with %d slots", unsettled)
		}
	})
}

// The other replicas have promised to refuse what this node may have accepted and lost. So they
// refuse it even before they hold what took its place.
func TestOthersRefuseWhatWasLostHere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", onDisk)
		time.Sleep(10 * time.Second) // fake time
		rec := s.Record("k", s.At(0), "value-late.")
		s.Write("k", rec.Version, "value-late.", onDisk)
		s.Kill(onDisk)
		s.Damage(onDisk, "value-late.", func(at []byte) { at[2] ^= 4 })
		s.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpAccept || req.Op == wire.OpStatus {
				return &wire.Response{Status: wire.Overloaded, Detail: "has too much to do"}
			}
			return nil
		})
		s.Start(onDisk)
		time.Sleep(time.Second)
		wantNoLies(s, onDisk, "k", "value-late.") // which is how it's noticed
		time.Sleep(time.Minute)
		wantDeleted(s, "k", onDisk)
		if h, held := s.Nodes["a"].Data.Head("k"); held && !h.Version.IsZero() {
			t.Fatalf("a holds %+v: this shows nothing", h)
		}
		s.Want("a", &wire.Request{Op: wire.OpWrite, Key: "k", Record: rec}, wire.Rejected)
	})
}
