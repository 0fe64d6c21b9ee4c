package status

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
)

// moving returns a view of a chain of generations, each a list of nodes, of which passing pass.
func moving(t *testing.T, passing string, lists ...string) *placement.View {
	t.Helper()
	var doc *placement.Document
	for _, l := range lists {
		var nodes []placement.Node
		for id := range strings.FieldsSeq(l) {
			nodes = append(nodes, placement.Node{ID: id, Weight: 1, Disk: "1"})
		}
		var err error
		if doc == nil {
			doc, err = placement.First(nodes, 3, "first nodes")
		} else {
			doc, err = placement.Next(doc, nodes, "nodes are now "+l)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	snap := &placement.Snapshot{}
	for id := range strings.FieldsSeq(passing) {
		snap.Members = append(snap.Members, placement.Member{
			ID: id, Weight: 1, Addr: id + ":1", Disk: "1", Replicas: 3,
		})
	}
	view, err := placementtest.NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	return view
}

func TestMoveOf(t *testing.T) {
	const all = hashring.Slots
	changed := moving(t, "d e f", "a b c", "d e f")
	twice := moving(t, "g h i", "a b c", "d e f", "g h i")
	away := moving(t, "d e", "a b c", "d e f")
	replaced := moving(t, "a b d", "a b c", "a b d")
	type progress = map[string]placement.Progress
	settled := placement.Progress{Generation: 1, Oldest: 1}
	unsettled := func(n int) placement.Progress {
		return placement.Progress{Generation: 1, Unsettled: n, Oldest: 1}
	}
	for _, tt := range []struct {
		name  string
		view  *placement.View
		nodes progress
		want  string
	}{
		{"all hold everything", changed,
			progress{"d": settled, "e": settled, "f": settled}, "nothing"},
		{"none has begun", changed,
			progress{"d": {}, "e": {}, "f": {}}, fmt.Sprintf("0 to 1: %d of %d, 0.000, [d e f]", 0, 3*all)},
		{"one has a quarter to go", changed,
			progress{"d": settled, "e": settled, "f": unsettled(all / 4)},
			fmt.Sprintf("0 to 1: %d of %d, 0.916, [f]", 3*all-all/4, 3*all)},
		{"one doesn't answer", changed,
			progress{"d": settled, "f": settled}, fmt.Sprintf("0 to 1: %d of %d, 0.666, [e]", 2*all, 3*all)},
		{"one that is down isn't counted", away,
			progress{"d": settled, "e": unsettled(all / 2)}, fmt.Sprintf("0 to 1: %d of %d, 0.750, [e]", all+all/2, 2*all)},
		{"all that pass hold everything", away, progress{"d": settled, "e": settled}, "nothing"},
		{"the one before isn't done either", twice,
			progress{
				"g": {Generation: 2, Oldest: 2},
				"h": {Generation: 2, Oldest: 1, Unsettled: all / 128},
				"i": {Generation: 2, Oldest: 2},
			}, fmt.Sprintf("0 to 2: %d of %d, 0.997, [h]", 3*all-all/128, 3*all)},
		{"none has taken it yet, and all hold what was before", twice,
			progress{"g": settled, "h": settled, "i": settled},
			fmt.Sprintf("1 to 2: %d of %d, 0.000, [g h i]", 0, 3*all)},
		{"copies that stay are no progress", replaced, progress{"a": settled, "b": settled, "d": unsettled(all * 3 / 4)},
			fmt.Sprintf("0 to 1: %d of %d, 0.250, [d]", all/4, all)},
		{"copies that stay are behind", replaced, progress{"a": unsettled(all / 4), "b": settled, "d": settled},
			fmt.Sprintf("0 to 1: %d of %d, 0.800, [a]", all, all+all/4)},
		{"more than there is", changed,
			progress{"d": settled, "e": settled, "f": unsettled(9999)},
			fmt.Sprintf("0 to 1: %d of %d, 0.666, [f]", 2*all, 3*all)},
	} {
		got := "nothing"
		if m, _ := sumProgress(tt.view, tt.nodes); m != nil {
			got = fmt.Sprintf("%d to %d: %d of %d, %.3f, %v",
				m.From, m.To, m.Settled, m.Slots, m.Progress, m.Waiting)
			if !strings.HasPrefix(m.Why, "nodes are now") {
				t.Errorf("%s: why is %q, want the placement's", tt.name, m.Why)
			}
		}
		if got != tt.want {
			t.Errorf("%s: sumProgress = %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestTheSlowestNodeDecidesTheTimeLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const all = hashring.Slots
		view := moving(t, "a d e", "a b c", "a d e")
		var lacking map[string]int
		m := NewRebalance(func(_ context.Context, n placement.Member) (placement.Progress, error) {
			return placement.Progress{Generation: 1, Oldest: 1, Unsettled: lacking[n.ID]}, nil
		})
		for _, tt := range []struct {
			d, e int
			want time.Duration
		}{{all, all, 0}, {all / 2, all, 0}, {all / 8, all / 2, time.Minute}} {
			lacking = map[string]int{"d": tt.d, "e": tt.e}
			if got := m.Get(t.Context(), view).Left; got.Round(time.Second) != tt.want {
				t.Errorf("the nodes lack %v: %v left, want %v", lacking, got, tt.want)
			}
			time.Sleep(time.Minute)
		}
	})
}

// While the nodes are asked for another view, who waits for its turn gives up with its client.
func TestWhoWaitsForTheMoveGivesUpWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		m := NewRebalance(func(context.Context, placement.Member) (placement.Progress, error) {
			<-release
			return placement.Progress{}, nil
		})
		var first sync.WaitGroup
		first.Go(func() { m.Get(t.Context(), moving(t, "d e f", "a b c", "d e f")) })
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		got := m.Get(ctx, moving(t, "d e f", "a b c", "d e f"))
		if took := time.Since(began); got != nil || took != time.Second {
			t.Errorf("move = %+v after %v, want none after 1s", got, took)
		}
		close(release)
		first.Wait()
	})
}

// However many ask for the ring, the nodes are asked once a second, and a node that hangs is waited
// for no longer than the timeout.
func TestNodesAreAskedOnceASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view := moving(t, "d e f", "a b c", "d e f")
		var asked atomic.Int64
		m := NewRebalance(func(ctx context.Context, n placement.Member) (placement.Progress, error) {
			asked.Add(1)
			if n.ID == "e" {
				<-ctx.Done()
				return placement.Progress{}, ctx.Err()
			}
			return placement.Progress{Generation: 1, Oldest: 1}, nil
		})
		began := time.Now()
		var askers sync.WaitGroup
		for range 50 {
			askers.Go(func() {
				if got := m.Get(t.Context(), view); got == nil || fmt.Sprint(got.Waiting) != "[e]" {
					t.Errorf("move = %+v, want one that waits for e", got)
				}
			})
		}
		askers.Wait()
		if took := time.Since(began); took != nodeQueryTimeout || asked.Load() != 3 {
			t.Errorf("50 at once took %v and %d questions, want %v and 3",
				took, asked.Load(), nodeQueryTimeout)
		}
		time.Sleep(resultTTL)
		m.Get(t.Context(), view)
		if asked.Load() != 6 {
			t.Errorf("%d questions after a second more, want 6", asked.Load())
		}
		if got := m.Get(t.Context(), moving(t, "a b c", "a b c")); got != nil || asked.Load() != 6 {
			t.Errorf("move of a placement that never changed = %+v after %d questions, want none, "+
				"and nobody asked", got, asked.Load())
		}
	})
}

func TestPrefillCountsAsProgress(t *testing.T) {
	settled := placement.Progress{Generation: 1, Oldest: 1}
	move, _ := sumProgress(moving(t, "a b d", "a b c", "a b d"), map[string]placement.Progress{"a": settled, "b": settled,
		"d": {Generation: 1, Oldest: 1, Unsettled: hashring.Slots, Prefilled: hashring.Slots / 4}})
	if move == nil || move.Progress != 0.25 {
		t.Errorf("the move is %+v, want a quarter done", move)
	}
}
