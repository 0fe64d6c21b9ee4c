package repair_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

func newOneSlot(t *testing.T) *replicatest.Cluster {
	s := replicatest.NewWithSlots(t, repair.Options{}, func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c")
	time.Sleep(10 * time.Second) // fake time
	return s
}

// countNames counts the records in the pages that nodes send.
func countNames(s *replicatest.Cluster) *atomic.Int64 {
	names := new(atomic.Int64)
	s.Interfere(func(_, to string, req *wire.Request) *wire.Response {
		if req.Op != wire.OpHandoff {
			return nil
		}
		resp := s.Do(to, req)
		if resp.Report != nil {
			names.Add(int64(len(resp.Report.Records)))
		}
		return &resp
	})
	return names
}

func TestCatchingUpCostsWhatWasMissed(t *testing.T) {
	namesSent := func(stored int) (names int64) {
		synctest.Test(t, func(t *testing.T) {
			s, keys := newOneSlot(t), replicatest.Neighbours("k", stored)
			for _, key := range keys {
				s.Write(key, s.At(0), "old", "a", "b", "c")
			}
			s.Kill("c")
			for _, key := range keys[:3] {
				s.Write(key, s.At(0), "new", "a", "b")
			}
			s.Start("c")
			sent := countNames(s)
			time.Sleep(time.Minute)
			s.WantHeld(keys[0], "new", "c")
			s.WantSame("a", "b", "c")
			names = sent.Load()
		})
		return names
	}
	if few, many := namesSent(30), namesSent(300); few == 0 || many > few*3/2 {
		t.Errorf("the nodes send %d names among 30 keys, and %d among 300", few, many)
	}
}

// The GC watermark is above all keys but one, so a key that a page leaves out must not count as deleted.
func TestAPageOfTheNewestRecordsDeletesNoKey(t *testing.T) {
	tier.CI(t)
	for _, laterWrites := range []int{0, 5, 150} {
		t.Run(fmt.Sprintf("later=%d", laterWrites), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, keys := newOneSlot(t), replicatest.Neighbours("k", 20+laterWrites)
				for _, key := range keys[:20] {
					s.Write(key, s.At(0), "v", "a", "b", "c")
				}
				s.Write("k", s.At(0), "", "a", "b", "c")
				time.Sleep(30 * time.Minute)
				if s.Running("a").State(hashring.SlotOf("k")).Watermark.IsZero() {
					t.Fatal("the tombstone wasn't collected")
				}
				s.Write("k", s.At(0), "v", "a", "b")
				for _, key := range keys[20:] {
					s.Write(key, s.At(0), "v", "a", "b", "c")
				}
				time.Sleep(2 * time.Minute)
				for _, key := range append(keys, "k") {
					s.WantHeld(key, "v", "a", "b", "c")
				}
			})
		})
	}
}
