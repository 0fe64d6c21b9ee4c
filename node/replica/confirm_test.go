package replica_test

import (
	"sync"
	"testing"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// Replicas that stay find out for many slots at a time that they lack nothing, without asking the
// new node. Slots in which one lacks something come after these.
func TestReplicasThatStayAreDoneSoon(t *testing.T) {
	const took = 20 * time.Millisecond // for one answer
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		for _, key := range []string{"key1", "key2", "key3"} {
			s.Write(key, s.At(0), "value", "a", "b", "c")
		}
		var mu sync.Mutex
		var began, ended time.Time
		slots, ofNew := map[int]bool{}, 0
		s.Interfere(func(from, to string, req *wire.Request) *wire.Response {
			if from != "b" || req.Op != wire.OpHandoff {
				return nil
			}
			mu.Lock()
			if ended = time.Now(); began.IsZero() {
				began = ended
			}
			slots[req.Slot] = true
			if to == "d" {
				ofNew++
			}
			mu.Unlock()
			time.Sleep(took) // fake time
			return nil
		})
		s.Write("key1", s.At(0), "newer", "a", "c")
		s.Move("b", "c", "d")
		time.Sleep(10 * time.Second)
		s.WantHeld("key1", "newer", "b", "c", "d")
		if _, unsettled := s.Nodes["b"].Slots(); unsettled != 0 {
			t.Errorf("%d slots aren't in sync", unsettled)
		}
		mu.Lock()
		defer mu.Unlock()
		if most := time.Duration(len(slots)) * took / 5; len(slots) < 100 ||
			ended.Sub(began) > most {
			t.Errorf("b asked about %d slots for %v, want many in %v", len(slots), ended.Sub(began),
				most)
		}
		if ofNew > 4 {
			t.Errorf("b asked the node that comes %d times", ofNew)
		}
	})
}

// The first questions of a replica that stays are lost, as with nodes that restart just then. It
// asks again soon, slot by slot.
func TestReplicasThatStayWaitForNoLostAnswer(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		time.Sleep(10 * time.Second) // fake time
		s.Write("key1", s.At(0), "value", "a", "b", "c")
		var mu sync.Mutex
		var began time.Time
		s.Interfere(func(from, _ string, req *wire.Request) *wire.Response {
			if from != "b" || req.Op != wire.OpHandoff {
				return nil
			}
			mu.Lock()
			if began.IsZero() {
				began = time.Now()
			}
			lost := time.Since(began) < time.Second
			mu.Unlock()
			if lost {
				time.Sleep(time.Minute) // fake time: longer than anyone waits
			}
			return nil
		})
		s.Move("b", "c", "d")
		time.Sleep(5 * time.Second)
		if _, unsettled := s.Nodes["b"].Slots(); unsettled != 0 {
			t.Errorf("%d slots aren't in sync after 5 s", unsettled)
		}
	})
}
