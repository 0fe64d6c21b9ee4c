package replica_test

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// Two of three earlier replicas pass their checks and answer nothing: one slot finds that out, and
// those behind it have their turn all the same.
func TestSilentReplicasHoldUpOneSlot(t *testing.T) {
	tier.CI(t)
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		s.Write("k", s.At(0), "value", "a", "b", "c")
		var mu sync.Mutex
		turns := map[int]bool{}
		s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
			switch {
			case from != "d" || req.Op != wire.OpHandoff:
			case to == "c":
				mu.Lock()
				defer mu.Unlock()
				turns[req.Slot] = true
			default:
				time.Sleep(time.Minute) // fake time: longer than anyone waits
			}
			return nil
		})
		s.Move("a", "b", "d")
		time.Sleep(15 * time.Second)
		owned, unsettled := s.Nodes["d"].Slots()
		mu.Lock()
		if unsettled != owned || owned < 10 || len(turns) != owned {
			t.Errorf("%d of %d slots had their turn, want all of many; %d aren't in sync",
				len(turns), owned, unsettled)
		}
		mu.Unlock()
		s.Interfere(nil)
		time.Sleep(45 * time.Second)
		s.WantHeld("k", "value", "d")
		if _, unsettled := s.Nodes["d"].Slots(); unsettled != 0 {
			t.Errorf("%d slots aren't in sync after all", unsettled)
		}
	})
}

// Large values move as fast as -move-rate allows, which is 20 MiB a second by default, though the
// disk takes its time. After a page of small ones, moving rests for longer than the page took.
func TestLargeValuesMoveAtTheRate(t *testing.T) {
	tier.CI(t)
	const took = 40 * time.Millisecond // for one page
	for _, c := range []struct {
		keys, bytes int
		want        func(pause time.Duration) bool
	}{
		{8, 1 << 20, func(pause time.Duration) bool { return pause <= time.Second/20 }},
		{3 * wire.MaxPage / 2, 100, func(pause time.Duration) bool { return pause >= 4*took }},
	} {
		bubble(t, func(t *testing.T) {
			s := replicatest.NewWithSlots(t, repair.Options{},
				func(slot int) bool { return slot == hashring.SlotOf("k") }, "a", "b", "c", "d")
			s.FailScans()
			time.Sleep(10 * time.Second) // fake time
			fill(s, replicatest.Neighbours("k", c.keys), bytes.Repeat([]byte("v"), c.bytes), "a", "b", "c")
			var mu sync.Mutex
			var began []time.Time
			s.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
				if req.Op == wire.OpCopy {
					mu.Lock()
					began = append(began, time.Now())
					mu.Unlock()
					time.Sleep(took) // fake time
				}
				return nil
			})
			s.Move("b", "c", "d")
			time.Sleep(15 * time.Second)
			s.WantSame("b", "c", "d")
			mu.Lock()
			defer mu.Unlock()
			if len(began) < 3 {
				t.Fatalf("fetched by %d pages, want some", len(began))
			}
			for i := range began[1:] {
				if pause := began[i+1].Sub(began[i]); !c.want(pause) {
					t.Errorf("values of %d bytes: %v from page to page, of which each took %v",
						c.bytes, pause, took)
				}
			}
		})
	}
}

// timeToFill returns how long d takes to copy the slots one by one, if each request to another node takes network, and
// each request for values takes busy besides. It also returns the number of the latter.
func timeToFill(t *testing.T, network, busy time.Duration) (took time.Duration, copies int) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		s.FailScans()
		time.Sleep(10 * time.Second) // fake time
		for i := range 300 {
			s.Write(fmt.Sprint("key", i), s.At(0), "value", "a", "b", "c")
		}
		var mu sync.Mutex
		var first, last time.Time
		s.Interfere(func(from, _ string, req *wire.Request) *wire.Response {
			if time.Sleep(network); from != "d" || req.Op != wire.OpCopy {
				return nil
			}
			time.Sleep(busy)
			mu.Lock()
			defer mu.Unlock()
			last, copies = time.Now(), copies+1
			if copies == 1 {
				first = last
			}
			return nil
		})
		s.Move("a", "b", "d")
		time.Sleep(15 * time.Second)
		s.WantSame("a", "b", "d")
		mu.Lock()
		defer mu.Unlock()
		took = last.Sub(first)
	})
	return took, copies
}
