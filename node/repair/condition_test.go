package repair_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
)

// Node c has missed a write. Only c is behind, and only while it can't get that write.
func TestAReplicaThatCannotCatchUpSaysSo(t *testing.T) {
	for name, fails := range map[string]func(from, to string, req *wire.Request) bool{
		"it reaches no other node": func(from, to string, _ *wire.Request) bool { return from == "c" || to == "c" },
		"it gets no values": func(from, to string, req *wire.Request) bool {
			return (from == "c" && req.Op == wire.OpCopy) || (to == "c" && req.Op == wire.OpRepair)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := replicatest.New(t, repair.Options{}, "a", "b", "c")
				expect := func(behind string) {
					t.Helper()
					time.Sleep(70 * time.Second) // fake time: the documented delay
					for _, id := range []string{"a", "b", "c"} {
						slots := s.Running(id).Condition().Condition.Behind
						if slices.Contains(slots, hashring.SlotOf("k")) != (id == behind) || (id != behind && len(slots) > 0) {
							t.Errorf("%s is behind in %d slots, and should be: %v", id, len(slots), id == behind)
						}
					}
				}
				expect("")
				s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
					if !fails(from, to, req) {
						return nil
					}
					return &wire.Response{Status: wire.NotReady, Detail: "is out of reach"}
				})
				s.Write("k", s.At(0), "v", "a", "b")
				expect("c")
				s.Interfere(nil)
				expect("")
				s.WantWhole("k", "v", "c")
			})
		})
	}
}

// Node c has missed a write while it was down. Node b answers it, but has nothing to compare with.
func TestAReplicaThatIsNotInSyncVouchesForNobody(t *testing.T) {
	for name, refused := range map[string]wire.Op{"a is silent": wire.OpStatus, "a sends no keys": wire.OpHandoff} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := replicatest.New(t, repair.Options{}, "a", "b", "c")
				time.Sleep(time.Minute) // fake time
				s.Kill("c")
				s.Write("k", s.At(0), "v", "a", "b")
				s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
					switch {
					case from == "c" && to == "b" && req.Op == wire.OpStatus:
						return &wire.Response{Status: wire.OK, Report: &wire.SlotReport{Node: "b/disk-b"}}
					case from == "c" && req.Op == refused, to == "c" && req.Op == wire.OpRepair:
						return &wire.Response{Status: wire.NotReady, Detail: "is out of reach"}
					}
					return nil
				})
				s.Start("c")
				c := s.Running("c")
				for _, behind := range []bool{true, false} {
					time.Sleep(70 * time.Second)
					if got := c.Condition().Condition.IsBehind(hashring.SlotOf("k")); got != behind || c.Vouched() == behind {
						t.Errorf("c is behind: %v, and vouched for: %v; want behind: %v", got, c.Vouched(), behind)
					}
					s.Interfere(nil)
				}
			})
		})
	}
}

// Anti-entropy doesn't even begin on a node that has compared its clock with no other.
func TestAReplicaIsInDoubtFromItsStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		time.Sleep(time.Minute) // fake time
		s.Kill("c")
		r, err := replica.New(s.Nodes["c"].Data, replica.Options{ID: "c", Disk: "disk-c"})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if !r.Condition().Condition.IsBehind(hashring.SlotOf("k")) {
			t.Error("a node that hasn't compared its slots since its start counts as a copy")
		}
	})
}

func TestAFullDiskHasItsTombstonesCollectedSooner(t *testing.T) {
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const z, keys = replicatest.OnDisk, 30
			s := replicatest.New(t, repair.Options{}, "a", "b", z)
			s.Kill(z)
			s.Nodes[z].Disk.Resize(32 << 20)
			s.Start(z)
			time.Sleep(10 * time.Second) // fake time
			if full {
				s.Nodes[z].Disk.Occupy(math.MaxInt64)
			}
			if err := s.Running(z).CheckDisk(t.Context()); err != nil {
				t.Fatal(err)
			}
			for i := range keys {
				s.Write(fmt.Sprint("key", i), s.At(0), "", "a", "b", z)
			}
			time.Sleep(3 * time.Minute)
			if left := s.Nodes[z].Data.Stats().Tombstones; (left < keys) != full {
				t.Errorf("the disk is full: %v, and %d of %d tombstones are left after 3 minutes", full, left, keys)
			}
		})
	}
}

// Soon after the start, the disk of one node stalls under writes. The other two vouch for each other meanwhile.
func TestAStalledReplicaLeavesNoDoubtOnTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
			if from != "b" && (to != "b" || req.Op == wire.OpStatus) {
				return nil
			}
			if to == "b" {
				time.Sleep(replica.AskTime) // fake time
			}
			return &wire.Response{Status: wire.Failed, Detail: "has stalled"}
		})
		for second := range 60 {
			for i := range 10 { // these slots differ whenever they are compared
				s.Write(fmt.Sprint("key", i), s.At(0), fmt.Sprint(second), []string{"a", "c"}[second%2])
			}
			time.Sleep(time.Second) // fake time
			for _, id := range []string{"a", "c"} {
				if behind := s.Running(id).Condition().Condition.Behind; len(behind) > 0 {
					t.Fatalf("after %d s, %s is behind in %d slots", second, id, len(behind))
				}
			}
		}
	})
}
