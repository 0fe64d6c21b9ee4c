package repair_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// wantNoTombstones checks that these nodes hold no deletion any more.
func wantNoTombstones(s *replicatest.Cluster, ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		if n := s.Nodes[id].Data.Stats().Tombstones; n != 0 {
			s.T.Errorf("%s holds %d tombstones, want none", id, n)
		}
	}
}

// wantDeleted checks that these nodes answer that key is deleted, whether they hold a tombstone of
// it or have collected that.
func wantDeleted(s *replicatest.Cluster, key string, ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		resp := s.Ask(id, &wire.Request{Op: wire.OpRead, Key: key})
		if resp.Status != wire.OK || !resp.Record.Deleted {
			s.T.Errorf("%s answers %v with %q of %q, want a deletion", id, resp.Status,
				resp.Record.Value, key)
		}
	}
}

func TestOldTombstonesAreCollected(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		for i := range 300 {
			key := fmt.Sprint("key", i)
			s.Write(key, s.At(0), key, "a", "b", "c")
			if i%3 == 0 {
				s.Write(key, s.At(0), "", "a", "b")
			}
		}
		time.Sleep(8 * time.Minute)
		s.WantSame("a", "b", "c")
		if n := s.Nodes["c"].Data.Stats().Tombstones; n != 100 {
			t.Errorf("c holds %d tombstones before their time, want all 100", n)
		}
		time.Sleep(12 * time.Minute)
		wantNoTombstones(s, "a", "b", "c")
		s.WantSame("a", "b", "c")
		for i := range 300 {
			key := fmt.Sprint("key", i)
			if i%3 == 0 {
				wantDeleted(s, key, "a", "b", "c")
			} else {
				s.WantHeld(key, key, "a", "b", "c")
			}
		}
		// A late write from before the deletion changes nothing. Nor does a repair with it.
		rec := s.Record("key0", s.At(30*time.Minute), "late")
		s.Want("a", &wire.Request{Op: wire.OpWrite, Key: "key0", Record: rec}, wire.Rejected)
		s.Ask("b", &wire.Request{Op: wire.OpRepair, Key: "key0", Record: rec})
		wantDeleted(s, "key0", "a", "b", "c")
		s.Write("key0", s.At(0), "again", "a", "b", "c")
		s.WantHeld("key0", "again", "a", "b", "c")
	})
}

// While a replica is down, no tombstone is collected.
func TestNothingComesBackWithANodeThatWasAwayForAnHour(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 5 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		for i := range 100 {
			s.Write(fmt.Sprint("key", i), s.At(0), "old", "a", "b", "c")
		}
		s.Kill("c")
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), "", "a", "b")
		}
		time.Sleep(time.Hour)
		s.Start("c")
		time.Sleep(time.Hour)
		for i := range 50 {
			wantDeleted(s, fmt.Sprint("key", i), "a", "b", "c")
		}
		s.WantHeld("key99", "old", "a", "b", "c")
		wantNoTombstones(s, "a", "b", "c")
		s.WantSame("a", "b", "c")
	})
}

// While c is down, d is a replica in its place, and everything is deleted and collected. Then c
// comes back as a replica, with all that it held. The others know nothing of these keys, and their
// watermark says that they were deleted.
func TestNothingComesBackWithAFormerReplica(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 5 * time.Minute}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), "old", "a", "b", "c")
		}
		s.Kill("c")
		s.Move("a", "b", "d")
		time.Sleep(time.Minute)
		for i := range 50 {
			s.Write(fmt.Sprint("key", i), s.At(0), "", "a", "b", "d")
		}
		time.Sleep(time.Hour)
		wantNoTombstones(s, "a", "b", "d")
		s.Move("a", "b", "c")
		s.Start("c")
		time.Sleep(time.Second) // some slots are in sync, and none has been compared yet
		inSync := 0
		for i := range 50 {
			key := fmt.Sprint("key", i)
			if s.Nodes["c"].SlotState(hashring.SlotOf(key)) == "in sync" {
				inSync++
				wantDeleted(s, key, "c")
			}
		}
		if inSync == 0 {
			t.Error("nothing is in sync yet")
		}
		time.Sleep(time.Hour)
		for i := range 50 {
			wantDeleted(s, fmt.Sprint("key", i), "a", "b", "c")
		}
		wantNoTombstones(s, "a", "b", "c")
		s.WantSame("a", "b", "c")
	})
}

// c comes back with a key that was deleted without it. All replicas fence and repair the slot, but
// only the one that collects learns of that. Then each of them is started again. No write from
// before is accepted anywhere, and nothing comes back.
func TestCollectionIsCutOffBeforeTheWatermarkIsTold(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "old", "a", "b", "c")
		late := s.Record("k", s.At(0), "late")
		time.Sleep(time.Millisecond) // the deletion has a version of its own
		s.Kill("c")
		s.Write("k", s.At(0), "", "a", "b")
		time.Sleep(15 * time.Minute)
		var watermarks atomic.Int64
		s.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op != wire.OpCollect {
				return nil
			}
			watermarks.Add(1)
			return &wire.Response{Status: wire.Overloaded, Detail: "has too much to do"}
		})
		s.Start("c")
		time.Sleep(15 * time.Minute)
		if watermarks.Load() == 0 {
			t.Fatal("nothing was collected")
		}
		for _, id := range []string{"a", "b", "c"} {
			s.Kill(id)
			s.Start(id)
			time.Sleep(time.Second)
			write := &wire.Request{Op: wire.OpWrite, Key: "k", Record: late}
			if resp := s.Ask(id, write); resp.Status != wire.Rejected && resp.Status != wire.OK {
				t.Errorf("%s answers a late write %v, want it rejected or covered", id, resp.Status)
			}
			write.Op = wire.OpRepair
			s.Ask(id, write)
			wantDeleted(s, "k", "a", "b", "c")
			// Nor is a late write of a key that nobody knows: below the watermark, it was deleted.
			fresh := s.Record(replicatest.Neighbours("k", 1)[0], late.Version, "late")
			write = &wire.Request{Op: wire.OpWrite, Key: fresh.Key, Record: fresh}
			s.Want(id, write, wire.Rejected)
		}
		s.Interfere(nil)
		time.Sleep(20 * time.Minute)
		wantNoTombstones(s, "a", "b", "c")
		wantDeleted(s, "k", "a", "b", "c")
		s.WantSame("a", "b", "c")
		s.Write("k", s.At(0), "again", "a", "b")
		time.Sleep(5 * time.Minute)
		s.WantHeld("k", "again", "a", "b", "c")
	})
}

// A write was stored by c alone before a deletion that only a and b know of. While the tombstone is
// being collected, c can't hear of it: it stays. A write below it on its way to one replica must
// not be taken by that one once the others have given the tombstone up.
func TestNothingIsCollectedUntilAllReplicasHoldIt(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "old", "a", "b", "c")
		s.Interfere(func(_, to string, req *wire.Request) *wire.Response {
			if to == "c" && (req.Op == wire.OpRepair || req.Op == wire.OpFence) {
				return &wire.Response{Status: wire.Full, Detail: "has no space left on its disk"}
			}
			return nil
		})
		late := s.Record("k", s.At(0), "late")
		time.Sleep(time.Millisecond) // the deletion has a version of its own
		s.Write("k", s.At(0), "", "a", "b")
		time.Sleep(time.Hour)
		s.WantHeld("k", "", "a", "b")
		for _, id := range []string{"a", "b"} {
			if n := s.Nodes[id].Data.Stats().Tombstones; n != 1 {
				t.Errorf("%s holds %d tombstones, want that of k", id, n)
			}
		}
		for _, id := range []string{"a", "b", "c"} {
			s.Want(id, &wire.Request{Op: wire.OpRepair, Key: "k", Record: late}, wire.OK)
		}
		wantDeleted(s, "k", "a", "b")
	})
}

// A ballot that one replica has prepared, and nobody has used, outlives the tombstone under it. The
// replicas count as the same without it.
func TestTombstonesUnderABallotAreCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.Write("key", s.At(0), "value", "a", "b", "c")
		s.Write("key", s.At(0), "", "a", "b", "c")
		time.Sleep(9 * time.Minute)
		prepare := &wire.Request{Op: wire.OpPrepare, Key: "key", Ballot: s.At(0)}
		// The first replica collects, and would wait for its own ballot.
		set := s.View.Load().ReplicaSet(hashring.SlotOf("key"))
		last := placement.NodeID(set.Nodes[2])
		s.Want(last, prepare, wire.OK)
		time.Sleep(12 * time.Minute)
		wantNoTombstones(s, "a", "b", "c")
		s.WantSame("a", "b", "c")
		wantDeleted(s, "key", "a", "b", "c")
		prepare.Ballot.Writer-- // the promise must not go with the tombstone
		s.Want(last, prepare, wire.Rejected)
	})
}

// k is older than the watermark, and b alone has a write of it above the next fence. That is no
// reason for a and c to take k for deleted.
func TestCollectionDeletesNoKeyThatIsBeingWritten(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{Every: 2 * time.Minute}, "a", "b", "c")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "old", "a", "b", "c")
		s.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpHandoff { // anti-entropy would spread the write before the collection
				return &wire.Response{Status: wire.Overloaded}
			}
			return nil
		})
		for round, deleted := range replicatest.Neighbours("k", 2) {
			time.Sleep(time.Second)
			s.Write(deleted, s.At(0), "", "a", "b", "c")
			if time.Sleep(time.Second); round == 1 {
				s.Write("k", s.At(0), "new", "b")
			}
			time.Sleep(20 * time.Minute)
			wantNoTombstones(s, "a", "b", "c")
		}
		for _, id := range []string{"a", "c"} {
			if got := s.Ask(id, &wire.Request{Op: wire.OpRead, Key: "k"}); !got.Record.Exists() {
				t.Errorf("%s answers %+v of a key that nobody has deleted", id, got.Record)
			}
		}
	})
}

// soon collects a tombstone within three minutes.
var soon = repair.Options{Every: 30 * time.Second, CollectAfter: time.Minute}

// Every other key has a lock, as those have that a transaction wrote.
func TestCollectionSendsNoLiveKeys(t *testing.T) {
	withTransactions(t, soon, func(c *txnCluster) {
		keys := replicatest.Neighbours("k", 60)
		for i, key := range keys {
			rec := c.Record(key, c.begin(), "value")
			if i%2 == 0 {
				rec.Lock = new(record.Lock)
			}
			c.accept(rec, c.all...)
		}
		c.Write("k", c.begin(), "", c.all...)
		var sent atomic.Int64
		c.Interfere(func(_, to string, req *wire.Request) *wire.Response {
			resp := c.Do(to, req)
			if resp.Report != nil {
				sent.Add(int64(len(resp.Report.Records)))
			}
			return &resp
		})
		time.Sleep(3 * time.Minute)
		wantNoTombstones(c.Cluster, c.all...)
		wantDeleted(c.Cluster, "k", c.all...)
		c.WantHeld(keys[0], "value", c.all...)
		if sent.Load() > 0 {
			t.Errorf("%d keys were sent to collect one tombstone", sent.Load())
		}
	})
}

// In each case, all replicas have the same digest.
func TestCollectionWaitsForWhatNoDigestShows(t *testing.T) {
	for name, leave := range map[string]func(c *txnCluster){
		"pending": func(c *txnCluster) { c.pend(c.begin(), "", c.all...) },
		"damaged": func(c *txnCluster) {
			c.Write("k", c.begin(), "the only copy", replicatest.OnDisk)
			c.Kill(replicatest.OnDisk)
			c.Damage(replicatest.OnDisk, "the only copy", func(at []byte) { at[0]++ })
			c.Start(replicatest.OnDisk)
			if _, _, err := c.Nodes[replicatest.OnDisk].Data.Get("k"); err == nil {
				c.T.Fatal("k isn't damaged")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTransactions(t, soon, func(c *txnCluster) {
				c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
					if req.Op == wire.OpPrepare { // no repair of the damage
						return &wire.Response{Status: wire.NotReady}
					}
					return nil
				})
				leave(c)
				c.Write(replicatest.Neighbours("k", 1)[0], c.begin(), "", c.all...)
				time.Sleep(3 * time.Minute)
				c.WantSame(c.all...)
				if s := c.Nodes[c.all[0]].State(hashring.SlotOf("k")); s.Fence.IsZero() || !s.Watermark.IsZero() {
					c.T.Errorf("fence %v and watermark %v, want only a fence", s.Fence, s.Watermark)
				}
			})
		})
	}
}

// The last replica has missed the deletion, and only the collection can tell it.
func TestCollectionRepairsAReplicaWithAnotherDigest(t *testing.T) {
	withTransactions(t, soon, func(c *txnCluster) {
		c.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpHandoff { // no anti-entropy
				return &wire.Response{Status: wire.NotReady}
			}
			return nil
		})
		c.Write("k", c.begin(), "old", c.all...)
		c.Write("k", c.begin(), "", c.all[:2]...)
		time.Sleep(3 * time.Minute)
		wantNoTombstones(c.Cluster, c.all...)
		wantDeleted(c.Cluster, "k", c.all...)
	})
}
