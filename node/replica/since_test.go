package replica_test

import (
	"encoding/json"
	"testing"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/tier"
	"ringkv/node/internal/replicatest"
	"ringkv/node/repair"
	"ringkv/node/replica"
	"ringkv/node/store"
)

// slotState returns how a node stands to the slot of k, as its store has it.
func slotState(s *replicatest.Cluster, id string) (state replica.State) {
	s.T.Helper()
	text := s.Nodes[id].Data.SlotState(hashring.SlotOf("k"))
	if err := json.Unmarshal(text, &state); err != nil {
		s.T.Fatal(err)
	}
	return state
}

// A replica notes since when it has been in sync without a break. Only for that time it can tell
// what keys were. A restart is no break, nor that another replica changes.
func TestSinceIsWhenAReplicaGotInSync(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c", "d")
		wantSince := func(id string, want time.Time) {
			t.Helper()
			if got := slotState(s, id).Since; got.Sub(want).Abs() > 5*time.Second {
				t.Errorf("%s is in sync since %v, want %v", id, got, want)
			}
		}
		began := time.Now().Add(-2 * asof.Skew) // the slot was empty then, too
		time.Sleep(time.Minute)
		s.Write("k", s.At(0), "v", "a", "b", "c")
		s.Kill("a")
		s.Start("a")
		time.Sleep(time.Minute)
		moved := time.Now()
		s.Move("a", "b", "d")
		time.Sleep(time.Minute)
		wantSince("a", began)
		wantSince("b", began)
		wantSince("d", moved)
		if got := slotState(s, "c"); !got.Since.IsZero() || got.Dropped.Sub(moved).Abs() > time.Minute {
			t.Errorf("c, which has dropped the slot at about %v, notes %+v", moved, got)
		}
		dropped := slotState(s, "c").Dropped

		s.Kill("b") // misses that it is no replica for a while
		s.Move("a", "c", "d")
		time.Sleep(time.Minute)
		back := time.Now()
		s.Move("a", "b", "d")
		s.Start("b")
		time.Sleep(time.Minute)
		wantSince("a", began)
		wantSince("b", back)
		wantSince("d", moved)
		if got := slotState(s, "c").Dropped; !got.After(dropped) {
			t.Errorf("c has dropped the slot again, and notes %v, as before", got)
		}
	})
}

// The states of 0.2 have no times. They begin with the next start.
func TestSinceBeginsAfterAnUpdate(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		time.Sleep(time.Minute)
		s.Kill("a")
		state := slotState(s, "a")
		state.Since = time.Time{}
		text, err := json.Marshal(state)
		if err != nil {
			t.Fatal(err)
		}
		slot := hashring.SlotOf("k")
		if err := s.Nodes["a"].Data.Apply(store.Batch{
			Slots: []store.SlotState{{Slot: slot, State: text}}}); err != nil {
			t.Fatal(err)
		}
		s.Start("a")
		started := time.Now()
		time.Sleep(time.Minute)
		if got := slotState(s, "a").Since; !got.Equal(started) {
			t.Errorf("a is in sync since %v, want %v", got, started)
		}
	})
}

// Two of three replicas know all writes together. If only one of them is left, it doesn't know what
// it has missed.
func TestSinceBeginsAnewOnTheLastReplica(t *testing.T) {
	bubble(t, func(t *testing.T) {
		s := replicatest.New(t, repair.Options{}, "a", "b", "c")
		for _, left := range [][]string{{"a", "b"}, {"a"}} {
			time.Sleep(time.Minute)
			before := slotState(s, "a").Since
			s.Move(left...)
			time.Sleep(time.Minute)
			if got := slotState(s, "a").Since; got.Equal(before) != (len(left) == 2) {
				t.Errorf("%v are left: a is in sync since %v, was since %v", left, got, before)
			}
		}
	})
}

// What was copied from others is known as long as the slot stays. After a break, the files lack what
// was deleted meanwhile.
func TestCopiesCountUntilASlotMoves(t *testing.T) {
	tier.CI(t)
	bubble(t, func(t *testing.T) {
		s, slot := replicatest.New(t, repair.Options{}, "a", "b", "c", "d"), hashring.SlotOf("k")
		time.Sleep(time.Minute) // fake time
		began := time.Now()
		since := began.Add(-time.Hour)
		recall := func(id string, was time.Time) {
			t.Helper()
			slots := map[int]time.Time{slot: was}
			if err := s.Nodes[id].Recall(t.Context(), slots, since, began); err != nil {
				t.Fatal(err)
			}
		}
		want := func(id string, want time.Time) {
			t.Helper()
			state := slotState(s, id)
			if got := state.KnownSince(); got.Sub(want).Abs() > 2*time.Minute {
				t.Errorf("%s knows the past since %v, want %v", id, got, want)
			}
		}
		recall("a", since) // was another time, so the slot has moved
		for _, id := range []string{"b", "c"} {
			state := slotState(s, id)
			recall(id, state.Since)
		}
		s.Kill("b")
		s.Start("b")
		s.Move("a", "b", "d")
		time.Sleep(time.Minute)
		want("a", began)
		want("b", since)
		want("c", time.Time{})

		s.Kill("b") // misses that it is no replica for a while
		s.Move("a", "c", "d")
		time.Sleep(time.Minute)
		s.Move("a", "b", "d")
		s.Start("b")
		time.Sleep(time.Minute)
		want("b", time.Now())
	})
}
