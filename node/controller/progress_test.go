package controller

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/hashring/placement"
)

// reached are the answers of nodes that have caught up with a generation.
// "b-3" has 3 slots to go, and a slot of "c^7" has promised generation 7.
func reached(generation uint64, words string) map[string]placement.Progress {
	out := map[string]placement.Progress{}
	for word := range strings.FieldsSeq(words) {
		word, promised, _ := strings.Cut(word, "^")
		id, left, _ := strings.Cut(word, "-")
		p := placement.Progress{Generation: generation, Owned: 10, Oldest: generation}
		if left != "" {
			p.Unsettled = int(left[0] - '0')
		}
		if promised != "" {
			p.Promised = uint64(promised[0] - '0')
		}
		out[id] = p
	}
	return out
}

func TestAMoveHoldsBackWhatCanWait(t *testing.T) {
	abcd := doc(t, "a b c", "a b c d")
	for _, tt := range []struct {
		name     string
		passing  string
		progress map[string]placement.Progress
		stalled  bool
		down     string // for more than a minute
		want     string
		why      string
	}{
		{name: "all have caught up", passing: "a b c d e", progress: reached(1, "a b c d"),
			want: "2: a b c d e", why: "e joined"},
		{name: "one has not", passing: "a b c d e", progress: reached(1, "a b c d-3"),
			want: "nothing",
			why:  "e joined; first these nodes have to catch up with generation 1: d"},
		{name: "one doesn't answer", passing: "a b c d e", progress: reached(1, "a c d"),
			want: "nothing", why: "generation 1: b"},
		{name: "none has seen the generation", passing: "a b c d e",
			progress: reached(0, "a b c d"), want: "nothing", why: "generation 1: a, b, c, d"},
		{name: "newcomers have nothing to catch up with", passing: "a b c d e",
			progress: reached(1, "a b c d e-9"), want: "2: a b c d e", why: "e joined"},
		{name: "it makes no progress", passing: "a b c d e", progress: reached(1, "a b c d-3"),
			stalled: true, want: "2: a b c d e", why: "e joined"},
		{name: "a weight can wait", passing: "a b*2 c d", progress: reached(1, "a b c d-3"),
			want: "nothing", why: "b changed weight or zone; first"},
		{name: "one that is down isn't waited for", passing: "a b c e",
			progress: reached(1, "a b c"), want: "2: a b c d e", why: "e joined"},
		{name: "a missing copy doesn't wait", passing: "a b c", progress: reached(1, "a b c-3"),
			down: "d", want: "2: a b c", why: "d down for too long"},
		{name: "who joins comes along", passing: "a b c e", progress: reached(1, "a b c-3"),
			down: "d", want: "2: a b c e", why: "e joined; d down for too long"},
		{name: "a wiped disk doesn't wait", passing: "a b c d/2", progress: reached(1, "a b c-3"),
			want: "2: a b c d/2", why: "another disk"},
	} {
		s := seen(t, abcd, tt.passing)
		s.progress, s.stalled, s.rebalanceAfter = tt.progress, tt.stalled, time.Minute
		for id := range strings.FieldsSeq(tt.down) {
			s.down[id] = noon.Add(-time.Hour)
		}
		d, why, _ := propose(s)
		if line(d) != tt.want || !strings.Contains(why, tt.why) {
			t.Errorf("%s: propose = %s, %q, want %s, %q", tt.name, line(d), why, tt.want, tt.why)
		}
	}
}

// A backfill that doesn't end keeps nobody out.
func TestWhoJoinsWaitsForThePast(t *testing.T) {
	s := seen(t, doc(t, "a b c", "a b c d"), "a b c d e")
	s.progress = reached(1, "a b c d")
	d := s.progress["d"]
	d.CopiesPast = true
	s.progress["d"] = d
	s.changed = s.now.Add(time.Second - backfillWait)
	if d, why, _ := propose(s); d != nil || !strings.Contains(why, "backfill history: d") {
		t.Errorf("propose = %s, %q, want that d copies history", line(d), why)
	}
	s.changed = s.now.Add(-backfillWait)
	if d, why, _ := propose(s); line(d) != "2: a b c d e" {
		t.Errorf("after an hour, propose = %s, %q, want that e joins", line(d), why)
	}
}

func TestTheLogIsTrimmedOnceAllHaveCaughtUp(t *testing.T) {
	// Every slot gets other replicas. Only the last generation is needed once they have caught up.
	for _, tt := range []struct {
		progress map[string]placement.Progress
		evicted  string // the other earlier nodes have left
		want     []uint64
	}{
		{reached(2, "g h i"), "", []uint64{2}},
		{reached(2, "g h i"), "e", []uint64{2, 1}},
		{reached(2, "g h i"), "a", []uint64{2, 1, 0}},
		{reached(2, "g h i-1"), "", []uint64{2, 1, 0}},
		{reached(2, "g h"), "", []uint64{2, 1, 0}}, // i may be down, and copies from d, e, f later
		{nil, "", []uint64{2, 1, 0}},
	} {
		moved := doc(t, "a b c", "d e f", "g h i")
		for _, e := range moved.Log {
			for _, n := range e.Nodes {
				if n.ID != tt.evicted {
					moved.Left = append(moved.Left, placement.Identity(n.ID, n.Disk))
				}
			}
		}
		s := seen(t, moved, "g h i j")
		s.progress, s.stalled = tt.progress, true
		d, why, _ := propose(s)
		if d == nil {
			t.Fatalf("propose = nothing, %q", why)
		}
		var got []uint64
		for _, e := range d.Log {
			got = append(got, e.Generation)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("with %v the log tells of %v, want %v", tt.progress, got, tt.want)
		}
	}
	// Some slots have kept their replica set since generation 0. The log has to tell of it.
	s := seen(t, doc(t, "a b c d e f", "a b c d e f g"), "a b c d e f g h")
	s.progress = reached(1, "a b c d e f g")
	if d, why, _ := propose(s); d == nil || len(d.Log) != 2 {
		t.Errorf("propose = %s, %q with a log of %d, want 2 generations", line(d), why, len(d.Log))
	}
}

func TestPace(t *testing.T) {
	var p pace
	at := func(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }
	for i, step := range []struct {
		generation uint64
		unsettled  int
		fetched    int64
		at         int
		want       bool
	}{
		{0, 9, 0, 0, false},
		{0, 9, 0, 29, false},
		{0, 9, 0, 30, true},
		{0, 8, 0, 31, false}, // a slot more
		{0, 8, 0, 61, true},
		{0, 8, 5, 62, false}, // bytes
		{0, 8, 0, 70, false}, // a restart is no progress,
		{0, 9, 5, 92, true},  // nor is a slot that has to catch up once more
		{1, 9, 5, 93, false}, // another move
		{1, 9, 5, 122, false},
		{1, 9, 5, 123, true},
	} {
		a := placement.Progress{Unsettled: step.unsettled, Fetched: step.fetched}
		nodes := map[string]placement.Progress{"a": a}
		if got := p.stalled(step.generation, nodes, at(step.at)); got != step.want {
			t.Errorf("step %d: stalled = %v, want %v", i, got, step.want)
		}
	}
}

// A mover answers for all nodes: they have caught up with the key, except for unsettled slots.
type mover struct {
	w         *world
	unsettled atomic.Int64 // of each node
	promised  atomic.Uint64
	silent    atomic.Bool
}

func (m *mover) progress(context.Context, placement.Member) (placement.Progress, error) {
	if m.silent.Load() {
		return placement.Progress{}, errors.New("no answer")
	}
	p := placement.Progress{Unsettled: int(m.unsettled.Load()), Promised: m.promised.Load()}
	if d := m.w.key.last(); d != nil {
		p.Generation = d.Generation
	}
	return p, nil
}

func (m *mover) options(o *Options) { o.Progress, o.RebalanceAfter = m.progress, time.Minute }

func TestControllerChangesOneThingAtATime(t *testing.T) {
	inBubble(t, func(w *world) {
		m := &mover{w: w}
		k, stop := w.run(m.options)
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.pass("a b c d")
		w.want(5*time.Second, "1: a b c d")
		m.unsettled.Store(5)
		w.pass("a b c d e")
		w.wantStill(20*time.Second, "1: a b c d")
		const waiting = "catch up with generation 1: a, b, c, d"
		if got := k.Status(); !got.Active || !strings.Contains(got.Waiting, waiting) {
			t.Errorf("Status = %+v, want what it waits for", got)
		}
		m.unsettled.Store(4)
		w.wantStill(20*time.Second, "1: a b c d")
		m.unsettled.Store(0)
		w.want(5*time.Second, "2: a b c d e")
		m.unsettled.Store(7) // for ever
		w.pass("a b c d e f")
		w.wantStill(stallAfter-time.Second, "2: a b c d e")
		w.want(10*time.Second, "3: a b c d e f")
		w.pass("a b c d e") // f dies in the middle of its move
		w.wantStill(59*time.Second, "3: a b c d e f")
		w.want(5*time.Second, "4: a b c d e")
		w.wantChain()
	})
}

// TestThreeNodesOfWhichOneDies: with no node to spare nothing is proposed, move or no move, until
// another comes.
func TestThreeNodesOfWhichOneDies(t *testing.T) {
	inBubble(t, func(w *world) {
		m := &mover{w: w}
		_, stop := w.run(m.options)
		defer stop()
		w.pass("a b c")
		w.want(5*time.Second, "0: a b c")
		w.pass("a b c*2")
		w.want(5*time.Second, "1: a b c*2")
		m.unsettled.Store(3)
		w.pass("a b")
		w.wantStill(10*time.Minute, "1: a b c*2")
		w.pass("a b d")
		w.want(10*time.Second, "2: a b d")
	})
}

func TestALostOrLeavingNodeIsNotTakenInAgain(t *testing.T) {
	abc := doc(t, "a b c d")
	nodes := doc(t, "a b c").Nodes
	lost, err := placement.NextLost(abc, nodes, []string{"d/1"}, "d given up for good")
	if err != nil {
		t.Fatal(err)
	}
	left, err := placement.NextLeft(abc, nodes, []string{"d/1"}, "d leaves")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		stored  *placement.Document
		passing string
		want    string
		why     string
	}{
		{lost, "a b c d", "nothing",
			"node d is left out: it was removed by force: stop it, remove its data directory"},
		{lost, "a b c d/2", "2: a b c d/2", "d joined"},
		{left, "a b c d", "nothing", ""},
		{left, "a b c d e", "2: a b c e", "e joined"},
	} {
		d, why, _ := propose(seen(t, tt.stored, tt.passing))
		if line(d) != tt.want || !says(why, tt.why) {
			t.Errorf("with %s passing after %q: propose = %s, %q, want %s, %q",
				tt.passing, tt.stored.Why, line(d), why, tt.want, tt.why)
		}
	}
}
