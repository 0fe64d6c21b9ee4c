package controller

import (
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestRaise(t *testing.T) {
	const all = "a:5 b:5 c:5 d:5 e:5"
	stored := doc(t, "a b c d", "a b c d e")
	progress := func(id string, p placement.Progress) func(*state) {
		return func(s *state) { s.progress[id] = p }
	}
	filled := func(percent int64) func(*state) {
		return func(s *state) {
			for _, n := range stored.Nodes {
				s.rooms[n.ID] = placement.Room{Used: percent << 30, Free: (100 - percent) << 30}
			}
		}
	}
	for _, tt := range []struct {
		name, passing string
		change        func(*state)
		want          int // replicas of the proposal; 0 for no proposal
		why           string
	}{
		{"all ask", all, filled(50), 5, "all nodes ask for 5 replicas"},
		{"one doesn't", "a:5 b:5 c:5 d:5 e", nil, 0, ""},
		{"one doesn't say", "a:5 b:5 c:5 d:5 e:0", nil, 0, ""},
		{"a typo on the controller", "a:15 b c d e", nil, 0, ""},
		{"a typo beside a raise", "a:15 b:5 c:5 d:5 e:5", nil, 5, "5 replicas"},
		{"more replicas than nodes", "a:6 b:6 c:6 d:6 e:6", nil, 0, ""},
		{"one is down", "a:5 b:5 c:5 d:5", nil, 0, ""},
		{"one has just started", all + "+1", nil, 0, ""},
		{"one fails a check", all, func(s *state) { s.present[4].Failing = true }, 0, ""},
		{"a join comes first", all + " f:5", nil, 3, "f joined"},
		{"and a new disk", "a:5 b:5 c:5 d:5 e/2:5", nil, 3, "another disk"},
		{"and an eviction, for which three nodes suffice", "a:5 b:5 c:5 d:5",
			func(s *state) { s.down["e"] = before(61) }, 3, "e down for too long"},
		{"an earlier move goes on", all, progress("e", placement.Progress{Generation: 1, Unsettled: 1}), 0,
			"catch up with generation 1: e"},
		{"or is stuck", all, func(s *state) { s.stalled = true; delete(s.progress, "e") }, 0, "catch up"},
		{"history is backfilled", all, progress("e", placement.Progress{Generation: 1, CopiesPast: true}), 0,
			"backfill history: e"},
		{"no room", all, filled(60), 0, "no room for that move: a lacks"},
		{"unknown room", all, func(s *state) { s.roomUnknown = []string{"c"} }, 0, "how much room they have: c"},
	} {
		s := seen(t, stored, tt.passing)
		s.replicas, s.rebalanceAfter, s.changed = s.present[0].Replicas, time.Minute, before(10)
		s.progress, s.rooms = reached(1, "a b c d e"), map[string]placement.Room{}
		if tt.change != nil {
			tt.change(s)
		}
		got := 0
		next, why, _ := propose(s)
		if next != nil {
			got = next.Replicas
		}
		if got != tt.want || !says(why, tt.why) {
			t.Errorf("%s: propose = %d replicas, %q; want %d, %q", tt.name, got, why, tt.want, tt.why)
		}
		if got > 3 && (line(next) != "2: a b c d e" || next.Log[0].Replicas != 3) {
			t.Errorf("%s: the raise is %s, after %+v", tt.name, line(next), next.Log[0])
		}
	}
}

func TestTheNumberOfReplicasNeverFalls(t *testing.T) {
	raised := docOf(t, 5, "a b c d e")
	s := seen(t, raised, "a:5 b:5 c:5 d:5 e:5 f:3")
	s.replicas = 5
	if next, why, _ := propose(s); next != nil || !says(why, "f is left out: -replicas is 3 there and 5") {
		t.Errorf("with a new node that asks for fewer: propose = %s, %q", line(next), why)
	}
	s.stored, s.present = nil, candidates(t, "a:5 b:5 c:5 d:5 f:3")
	if _, next, err := s.remove([]string{"e"}); err != nil || line(next) != "1: a b c d" || next.Replicas != 5 {
		t.Errorf("a removal after Consul has lost the placement = %s, %v", line(next), err)
	}
	s = seen(t, raised, "a b c d e")
	if next, why, _ := propose(s); next != nil || !says(why, "start this node with -replicas 5") {
		t.Errorf("after all flags were lowered: propose = %s, %q", line(next), why)
	}
}

func TestFirstNodesBeginWithTheLowestNumberOfReplicas(t *testing.T) {
	s := seen(t, nil, "a:15 b c")
	s.replicas = 15
	if next, why, _ := propose(s); line(next) != "0: a b c" || next.Replicas != 3 {
		t.Errorf("propose = %+v, %q", next, why)
	}
}
