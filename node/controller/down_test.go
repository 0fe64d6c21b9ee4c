package controller

import (
	"strings"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

func TestNodesThatAreDownForLong(t *testing.T) {
	five := doc(t, "a b c d e")
	for _, tt := range []struct {
		name    string
		stored  string // what generation 0 lists
		passing string
		down    map[string]float64 // seconds
		want    string
		why     string
	}{
		{name: "not long enough", passing: "a b c d", down: map[string]float64{"e": 59},
			want: "nothing"},
		{name: "long enough", passing: "a b c d", down: map[string]float64{"e": 60},
			want: "1: a b c d", why: "e down for too long"},
		{name: "two at once", passing: "a b c", down: map[string]float64{"d": 61, "e": 70},
			want: "1: a b c", why: "d, e down"},
		{name: "one of two", passing: "a b c", down: map[string]float64{"d": 61, "e": 20},
			want: "1: a b c e", why: "d down"},
		{name: "fewer than copies would be left", stored: "a b c",
			passing: "a b", down: map[string]float64{"c": 3600}, want: "nothing"},
		{name: "too few pass", passing: "a b", down: map[string]float64{"c": 90, "d": 90, "e": 90},
			want: "nothing"},
		{name: "another takes its place", stored: "a b c", passing: "a b x",
			down: map[string]float64{"c": 90}, want: "1: a b x", why: "x joined; c down"},
		{name: "back on another disk", passing: "a b c d e/2",
			want: "1: a b c d e/2", why: "another disk"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			stored := five
			if tt.stored != "" {
				stored = doc(t, tt.stored)
			}
			s := seen(t, stored, tt.passing)
			s.rebalanceAfter = time.Minute
			for id, seconds := range tt.down {
				s.down[id] = before(seconds)
			}
			d, why, _ := propose(s)
			if line(d) != tt.want || (d != nil && !strings.Contains(d.Why, tt.why)) {
				t.Errorf("propose = %s, %q, want %s, %q", line(d), why, tt.want, tt.why)
			}
			s.rebalanceAfter = 0
			if d, _, _ := propose(s); d != nil && strings.Contains(d.Why, "down") {
				t.Errorf("propose = %s without -rebalance-after", line(d))
			}
		})
	}
}

// Consul may call a dead node passing, if its agent has lost its token. But if only this node can't
// reach it, others would take it in again.
func TestANodeThatPassesIsDownIfNobodyReachesIt(t *testing.T) {
	for name, tt := range map[string]struct {
		silent map[string][]string // who gives which node no answer
		want   string
	}{
		"nobody was asked": {nil, "1: a b c d"},
		"nobody reaches it": {map[string][]string{"a": {"e"}, "b": {"e"}, "c": {"d", "e"}},
			"1: a b c d"},
		"one may reach it": {map[string][]string{"a": {"e"}, "b": nil}, "nothing"},
	} {
		s := seen(t, doc(t, "a b c d e"), "a b c d")
		s.rebalanceAfter, s.disputed = time.Minute, []string{"e/1"}
		s.down["e"] = before(60)
		for id, silent := range tt.silent {
			if s.progress == nil {
				s.progress = map[string]placement.Progress{}
			}
			s.progress[id] = placement.Progress{Silent: silent}
		}
		if d, why, _ := propose(s); line(d) != tt.want {
			t.Errorf("%s: propose = %s, %q, want %s", name, line(d), why, tt.want)
		}
	}
}

// Another team's check says nothing about the data of a node, but a new node has to pass first.
func TestNodesThatFailTheirChecksStayAndDoNotJoin(t *testing.T) {
	s := seen(t, doc(t, "a b c"), "a b c d")
	for i := range s.present {
		s.present[i].Failing = true
	}
	s.rebalanceAfter = time.Second
	if d, why, _ := propose(s); d != nil {
		t.Errorf("propose = %s, %q, want nothing", line(d), why)
	}
	s.present[3].Failing = false
	if d, _, _ := propose(s); line(d) != "1: a b c d" {
		t.Errorf("propose = %s once d passes, want it to join", line(d))
	}
}

// Nodes that start together begin a cluster together, however late Consul checks some of them.
func TestTheFirstPlacementWaitsForNodesThatAreStarting(t *testing.T) {
	for age, want := range map[float64]string{3: "nothing", 11: "0: a b"} {
		s := seen(t, nil, "a b c")
		s.changed, s.present[2].since, s.present[2].Failing = before(3), before(age), true
		if d, why, _ := propose(s); line(d) != want {
			t.Errorf("c fails for %v s: propose = %s, %q, want %s", age, line(d), why, want)
		}
	}
}

func TestTrackerKnowsSinceWhenNodesAreDown(t *testing.T) {
	snap := func(words string) *placement.Snapshot {
		s := &placement.Snapshot{}
		for w := range strings.FieldsSeq(words) {
			s.Members = append(s.Members, member(t, w))
		}
		return s
	}
	var tr tracker
	at := func(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }
	for _, step := range []struct {
		at      int
		passing string
	}{{0, "a b"}, {10, "a"}, {20, "a"}, {30, "a b/2"}, {40, "a b"}, {50, "a"}} {
		tr.update(snap(step.passing), at(step.at))
		tr.down(doc(t, "a b"), at(step.at))
		tr.down(doc(t, "a b/2"), at(step.at))
	}
	for _, tt := range []struct {
		node string
		want time.Time
	}{
		{"b/1", at(50)}, // it came back in between
		{"b/2", at(40)},
		{"z/1", at(60)}, // never seen passing, and listed only now
	} {
		if got := tr.down(doc(t, "a "+tt.node), at(60))[tt.node[:1]]; !got.Equal(tt.want) {
			t.Errorf("%s is down since %v, want %v", tt.node, got, tt.want)
		}
	}
	if since, down := tr.down(doc(t, "a b"), at(60))["a"]; down {
		t.Errorf("a passes, and is down since %v", since)
	}
}

// TestANodeThatAnotherOneTookInIsNotDown: this node hears late from Consul that d passes. Another
// node has taken d in meanwhile.
func TestANodeThatAnotherOneTookInIsNotDown(t *testing.T) {
	inBubble(t, func(w *world) {
		_, stop := w.run(func(o *Options) { o.RebalanceAfter = time.Minute })
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		time.Sleep(time.Hour)
		value, err := doc(t, "a b c", "a b c d").Encode()
		if err != nil {
			t.Fatal(err)
		}
		if written, err := w.key.CompareAndSet(t.Context(), value, 1); err != nil || !written {
			t.Fatal("the other node can't write", err)
		}
		w.wantStill(50*time.Second, "1: a b c d")
		w.want(15*time.Second, "2: a b c") // if d never passes
	})
}
