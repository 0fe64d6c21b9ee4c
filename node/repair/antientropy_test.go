package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// Some writes reached one replica, some another, a delete reached two: all of them end up with the
// same.
func TestReplicasConverge(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.NewWithSlots(t, repair.Options{}, nil, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		for i := range 2000 {
			key := fmt.Sprint("key", i)
			s.Write(key, s.At(time.Second), key, "a", "b", "c")
			switch i % 4 {
			case 0:
				s.Write(key, s.At(0), "new", "b")
			case 1:
				s.Write(key, s.At(0), "", "a", "c")
			case 2:
				s.Write(key+"x", s.At(0), "only here", "c")
			}
		}
		time.Sleep(time.Minute)
		s.WantSame("a", "b", "c")
		s.WantWhole("key4", "new", "a", "b", "c")
		s.WantWhole("key1", "", "a", "b", "c")
		s.WantWhole("key2x", "only here", "a", "b", "c")
		s.WantWhole("key3", "key3", "a", "b", "c")
	})
}

// A slot that is larger than a page, on one replica only.
func TestLongSlotIsRepairedPageByPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		const n = 2*wire.MaxPage + 10
		for i, key := range replicatest.Neighbours("k", n) {
			s.Write(key, s.At(0), key, []string{"a", "b", "c"}[i%3])
		}
		time.Sleep(time.Minute)
		s.WantSame("a", "b", "c")
		if got := s.Nodes["a"].Data.Stats().Keys; got != n {
			t.Errorf("a holds %d keys, want %d", got, n)
		}
	})
}

// A slot that is written to all the time is never the same twice. What a replica lacks there comes
// all the same, only later.
func TestSlotThatIsAlwaysWrittenToIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Full: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(time.Minute) // fake time
		s.Write("k", s.At(0), "only here", "c")
		for i := range 30 {
			if i == 6 {
				s.WantHeld("k", "", "a", "b") // else this shows nothing
			}
			s.Write(replicatest.Neighbours("k", 1)[0], s.At(0), fmt.Sprint(i), "a", "b", "c")
			time.Sleep(5 * time.Second)
		}
		s.WantHeld("k", "only here", "a", "b", "c")
	})
}

// A node that was down has what it missed within a minute of its return, and the others have what
// only it held.
func TestNodeThatWasAwayCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "old", "a", "b", "c")
		s.Write("only", s.At(0), "on c", "c")
		s.Kill("c")
		s.Write("k", s.At(0), "new", "a", "b")
		time.Sleep(30 * time.Second)
		s.Start("c")
		time.Sleep(30 * time.Second)
		s.WantWhole("k", "new", "a", "b", "c")
		s.WantWhole("only", "on c", "a", "b", "c")
		s.WantSame("a", "b", "c")
	})
}

// What moved is freed where it came from, once all new replicas hold it, and not before.
func TestMovedSlotsAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "here", "a", "b", "c")
		s.Kill("d")
		s.Move("b", "c", "d")
		time.Sleep(time.Minute)
		s.WantWhole("k", "here", "a") // d is not in sync: it may need a
		s.Interfere(func(_, to string, req *wire.Request) *wire.Response {
			if to == "d" && req.Op == wire.OpStatus {
				return &wire.Response{Status: wire.Overloaded, Detail: "has too much to do"}
			}
			return nil
		})
		s.Start("d")
		time.Sleep(time.Minute)
		s.WantWhole("k", "here", "a", "b", "c", "d") // d is in sync, but hasn't said so
		s.Kill("a")
		s.Start("a")
		time.Sleep(time.Minute)
		s.WantWhole("k", "here", "a", "b", "c", "d")
		s.Interfere(nil)
		time.Sleep(time.Minute)
		s.WantWhole("k", "here", "b", "c", "d")
		if _, held := s.Nodes["a"].Data.Head("k"); held {
			t.Error("a still holds the key")
		}
		s.Kill("a")
		s.Start("a")
		time.Sleep(time.Minute)
		s.WantWhole("k", "", "a")
		s.Want("a", &wire.Request{Op: wire.OpRead, Key: "k"}, wire.NotReplica)
	})
}

// The operator was wrong about a, whose disk is well. The others have begun the slot again without it.
func TestANodeThatWasRemovedByForceFreesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "last copy", "a")
		s.Kill("a")
		doc, err := placement.NextLost(s.Doc, replicatest.NodesOf("b", "c", "d"), []string{"a/disk-a"}, "test")
		if err != nil {
			t.Fatal(err)
		}
		s.Doc = doc
		s.PublishView()
		time.Sleep(time.Minute)
		s.Start("a")
		time.Sleep(5 * time.Minute)
		s.WantWhole("k", "last copy", "a")
	})
}
