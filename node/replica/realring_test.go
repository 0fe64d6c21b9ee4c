//go:build !smallring

package replica_test

import (
	"fmt"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
)

// A new node copies for minutes, and a later placement doesn't wait for that. Slots that are in
// sync by then are soon in sync in the later one.
func TestLaterPlacementDoesNotWaitForAMove(t *testing.T) {
	// On the small ring, no move lasts long enough.
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		s.FailScans()                // so that the slots get in sync one by one
		time.Sleep(10 * time.Second) // fake time
		for i := range 300 {
			s.Write(fmt.Sprint("key", i), s.At(0), "value", "a", "b", "c")
		}
		s.Interfere(func(_, _ string, req *wire.Request) *wire.Response {
			if req.Op == wire.OpCopy {
				time.Sleep(time.Second) // fake time
			}
			return nil
		})
		s.Move("a", "b", "c", "d")
		time.Sleep(time.Minute)
		d := s.Nodes["d"]
		var before []int
		for slot := range hashring.Slots {
			if d.SlotState(slot) == "in sync" {
				before = append(before, slot)
			}
		}
		s.Move("a", "b", "d")
		time.Sleep(5 * time.Second)
		moved := 0
		for _, slot := range before {
			if s.View.Load().ReplicaSet(slot).Epoch < 2 {
				continue
			}
			if moved++; d.SlotState(slot) != "in sync" {
				t.Errorf("slot %d isn't in sync", slot)
			}
		}
		if _, unsettled := d.Slots(); moved == 0 || unsettled == 0 {
			t.Errorf("%d slots moved on, and %d aren't in sync: that shows nothing", moved,
				unsettled)
		}
	})
}

// Slots wait for the network side by side, and don't rest for it. Work on a busy node is spread out,
// however many slots are in flight.
func TestCopyingRestsForWorkAndNotForTheNetwork(t *testing.T) {
	// The small ring has too few slots.
	const step = 10 * time.Millisecond // fake time
	took, slots := timeToFill(t, step, 0)
	if took > time.Duration(slots)*step/4 {
		t.Errorf("%d slots took %d round trips, want a quarter of one each at most", slots, took/step)
	}
	if took, slots := timeToFill(t, 0, step); slots < 100 || took < time.Duration(slots)*step/5 {
		t.Errorf("%d slots took %d steps of work, want about four at a time", slots, took/step)
	}
}
