package historyquery_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/historyquery"
	"ringkv/hashring"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// Times of the past are seconds in these tests.
func at(seconds int) time.Time { return time.Unix(int64(seconds), 0) }

// view returns the placement doc while these nodes fail their checks.
func view(t *testing.T, doc *placement.Document, failing ...string) *placement.View {
	t.Helper()
	snap := &placement.Snapshot{Changed: at(1)}
	for _, n := range doc.Nodes {
		snap.Members = append(snap.Members, placement.Member{ID: n.ID,
			Addr: n.ID + ":1", Disk: n.Disk, Failing: slices.Contains(failing, n.ID)})
	}
	v, err := placementtest.NewView(doc, snap)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func nodes(ids string) (all []placement.Node) {
	for _, id := range ids {
		all = append(all, placement.Node{ID: string(id), Weight: 1, Disk: "disk"})
	}
	return all
}

func first(t *testing.T, ids string) *placement.Document {
	t.Helper()
	doc, err := placement.First(nodes(ids), 3, "test")
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// A fake is a node that has the key x since 50.
type fake struct {
	since   int           // from then on it has kept everything; 0 if it keeps nothing
	takes   time.Duration // until it answers
	syncs   time.Duration // until it's in sync
	damaged bool          // its line of x
	err     error
	starts  time.Duration // until there is no err; 0 for never
}

var (
	errDown = errors.New("refuses the connection")
	errBusy = fmt.Errorf("refuses: %w", limits.ErrOverloaded)
)

const hangs = time.Hour

func (f fake) answer(ctx context.Context, asked time.Time) (*asof.Answer, error) {
	poll.Pause(ctx, f.takes)
	if f.starts > 0 && time.Since(asked) >= f.starts {
		f.err = nil
	}
	if ctx.Err() != nil || f.err != nil {
		return nil, cmp.Or(ctx.Err(), f.err)
	}
	a := &asof.Answer{Same: true, Lines: []asof.Line{
		{Key: "x", Version: record.At(at(50)), Damaged: f.damaged}}}
	if f.since > 0 {
		a.Since = at(f.since)
	}
	if time.Since(asked) < f.syncs {
		a.Others = []int{hashring.SlotOf("x")}
	}
	return a, nil
}

// Each row asks three nodes what x was at 100.
func TestNodes(t *testing.T) {
	const limit = 10 * time.Second
	well, late := fake{since: 10}, fake{since: 200}
	for name, row := range map[string]struct {
		a, b, c fake
		failing string // a node that fails its check
		want    string
		within  time.Duration
	}{
		"nobody waits for a third node": {a: well, b: well, c: fake{takes: hangs},
			want: "x"},
		"unless it knows more": {a: well, b: late, c: fake{since: 10, takes: 5 * time.Second},
			want: "x", within: 5 * time.Second},
		"but not for ever": {a: well, b: late, c: fake{takes: hangs},
			want: "known since 205", within: limit},
		"and not if it's known to be down": {a: well, b: late, c: fake{err: errDown}, failing: "c",
			want: "known since 205"},
		"the node that knows more is catching up": {a: well, b: late, c: fake{since: 10, syncs: hangs},
			want: "catching up with a rebalance: try again later", within: limit},
		"two nodes are late": {a: well, b: late, c: fake{since: 300},
			want: "known since 205"},
		"two nodes keep nothing": {a: well, b: fake{}, c: fake{},
			want: "known since never"},
		"a line is damaged": {a: fake{since: 10, damaged: true}, b: fake{since: 10, damaged: true},
			c: fake{since: 10, takes: time.Second / 2}, want: "x", within: time.Second / 2},
		"a line is damaged everywhere": {a: fake{since: 10, damaged: true},
			b: fake{since: 10, damaged: true}, c: fake{takes: hangs},
			want: "x damaged", within: time.Second},
		"a slot is moving": {a: well, b: fake{since: 10, syncs: 3 * time.Second},
			c: fake{err: errDown}, want: "x", within: 5 * time.Second},
		"too few answer": {a: well, b: fake{takes: hangs}, c: fake{err: errDown},
			want: "b does not answer, c fails: refuses the connection. Start", within: limit},
		"a node restarts": {a: well, b: fake{since: 10, err: errDown, starts: time.Millisecond},
			c: fake{err: errDown}, want: "x", within: 3 * time.Second},
		"too few are up": {a: well, b: fake{err: errDown}, c: fake{err: errDown},
			want: "b fails: refuses the connection, c fails", within: 3 * time.Second},
		"two nodes are overloaded": {a: well, b: fake{err: errBusy}, c: fake{err: errBusy},
			want: "queries are waiting on b, c", within: 3 * time.Second},
		"one is overloaded, and one down": {a: well, b: fake{err: errBusy}, c: fake{err: errDown},
			want: "queries are waiting on b:", within: 3 * time.Second},
		"one is overloaded, and two down": {a: fake{err: errDown}, b: fake{err: errBusy},
			c: fake{err: errDown}, want: "Start the nodes", within: 3 * time.Second},
		"healthy nodes take too long": {a: well, b: fake{takes: hangs}, c: fake{takes: hangs},
			want: "queries are waiting on b, c", within: limit},
		"a slot doesn't stop moving": {a: well, b: fake{since: 10, syncs: hangs},
			c: fake{err: errDown}, want: "b is catching up, c fails", within: limit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v, began := view(t, first(t, "abc"), row.failing), time.Now()
				n := historyquery.Nodes{Timeout: limit, Random: rand.Float64,
					View: func() *placement.View { return v },
					Ask: func(ctx context.Context, m placement.Member, _ asof.Query) (
						*asof.Answer, error,
					) {
						return map[string]fake{"a": row.a, "b": row.b, "c": row.c}[m.ID].
							answer(ctx, began)
					}}
				then := record.At(at(100))
				got := tell(n.Changes(t.Context(), asof.Query{Key: "x", From: then, To: then}))
				if !strings.Contains(got, row.want) || (row.want == "x" && got != "x") {
					t.Errorf("Changes: %s, want %s", got, row.want)
				}
				// The node that hangs may be asked first, and the others a moment later.
				most := row.within + time.Second/10
				if took := time.Since(began); took > most {
					t.Errorf("it took %v, want %v at most", took, most)
				}
			})
		})
	}
}

// tell says in words what Changes returned.
func tell(lines []asof.Line, _ *asof.Place, err error) string {
	var old *asof.TooOld
	switch {
	case errors.As(err, &old) && old.Since.IsZero():
		return "known since never"
	case errors.As(err, &old):
		return fmt.Sprint("known since ", old.Since.Unix())
	case err != nil:
		return err.Error()
	}
	var out []string
	for _, l := range lines {
		out = append(out, l.Key)
		if l.Damaged {
			out = append(out, "damaged")
		}
	}
	return strings.Join(out, " ")
}

// A key is asked of its replicas, a folder of all nodes.
func TestNodesAsksWhoMayKnow(t *testing.T) {
	v := view(t, first(t, "abcdef"), "b")
	for key, want := range map[string]int{"x": 3, "": 6} {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Int32
			n := historyquery.Nodes{Timeout: time.Second, Random: rand.Float64,
				View: func() *placement.View { return v },
				Ask: func(ctx context.Context, m placement.Member, q asof.Query) (
					*asof.Answer, error,
				) {
					asked.Add(1)
					if key != "" && !v.ReplicaSet(v.Slot(key)).Has(m.ID+"/"+m.Disk) {
						t.Errorf("%s is asked for %s", m.ID, key)
					}
					<-ctx.Done()
					return nil, ctx.Err()
				}}
			_, _, err := n.Changes(t.Context(), asof.Query{Key: key})
			if err == nil || int(asked.Load()) != want {
				t.Errorf("%d nodes were asked for %q, want %d: %v", asked.Load(), key, want, err)
			}
		})
	}
}

// A node that wants to know more asks all others at once: without itself, each of them counts.
func TestANodeAsksTheOthers(t *testing.T) {
	v := view(t, first(t, "abc"))
	for _, key := range []string{"x", ""} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			n := historyquery.Nodes{Timeout: time.Minute, Random: rand.Float64, Self: "a",
				View: func() *placement.View { return v },
				Ask: func(ctx context.Context, m placement.Member, _ asof.Query) (*asof.Answer, error) {
					if m.ID == "a" {
						t.Error("the node asks itself")
					}
					return fake{since: 10}.answer(ctx, began)
				}}
			then := record.At(at(100))
			got := tell(n.Changes(t.Context(), asof.Query{Key: key, From: then, To: then}))
			if took := time.Since(began); got != "x" || took > 0 {
				t.Errorf("Changes of %q: %s after %v, want x at once", key, got, took)
			}
		})
	}
}

// The nodes know a later placement than the gateway, until that hears of it, too.
func TestNodesFollowsThePlacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := first(t, "abc")
		after, err := placement.Next(before, nodes("abd"), "test")
		if err != nil {
			t.Fatal(err)
		}
		var now atomic.Pointer[placement.View]
		now.Store(view(t, before))
		time.AfterFunc(3*time.Second, func() { now.Store(view(t, after)) })
		n := historyquery.Nodes{Timeout: 10 * time.Second, Random: rand.Float64,
			View: now.Load,
			Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
				a, err := fake{since: 10}.answer(ctx, time.Now())
				if err == nil {
					a.Same = q.Placement == after.Generation
				}
				return a, err
			}}
		got := tell(n.Changes(t.Context(), asof.Query{From: record.At(at(100))}))
		if got != "x" {
			t.Errorf("Changes: %s, want x", got)
		}
	})
}

func TestNodesWithoutAPlacement(t *testing.T) {
	n := historyquery.Nodes{Timeout: time.Second, Random: rand.Float64,
		View: func() *placement.View { return nil }}
	if _, _, err := n.Changes(t.Context(), asof.Query{}); !errors.Is(err, coordinator.ErrNoRing) {
		t.Errorf("Changes: %v, want %v", err, coordinator.ErrNoRing)
	}
}

// A node's coverage counts only after a margin for clock skew, which -max-clock-skew can raise but
// not lower.
func TestCoverageKeepsTheConfiguredClockSkew(t *testing.T) {
	v := view(t, first(t, "abc"))
	for maxSkew, want := range map[time.Duration]int{0: 105, time.Second: 105, time.Minute: 160} {
		n := historyquery.Nodes{Timeout: time.Minute, Random: rand.Float64, MaxSkew: maxSkew,
			View: func() *placement.View { return v },
			Ask: func(context.Context, placement.Member, asof.Query) (*asof.Answer, error) {
				return &asof.Answer{Same: true, Since: at(100)}, nil
			}}
		from := record.At(at(102))
		_, _, err := n.Changes(t.Context(), asof.Query{Key: "x", From: from, To: from})
		if old, ok := errors.AsType[*asof.TooOld](err); !ok || !old.Since.Equal(at(want)) {
			t.Errorf("MaxSkew %v: %v, want history since %v", maxSkew, err, at(want).UTC())
		}
	}
}

// A log without ?since first asks where history begins. A silent node is waited for only if much depends on it.
func TestTheStartOfALogBesideASilentNode(t *testing.T) {
	const hour, day, slowTrip = 3600, 24 * 3600, time.Second / 2
	v := view(t, first(t, "abc"))
	for name, row := range map[string]struct {
		whole, ofB int // seconds of history at a and c, and at b
		isSilent   bool
		waits      bool
	}{
		"c isn't known to be slow":          {8 * day, 7 * day, false, true},
		"b has deleted its oldest file":     {8 * day, 7 * day, true, false},
		"b has started a moment after a":    {30, 10, true, false},
		"b has dropped most of its history": {7 * day, hour, true, true},
		"b keeps no history":                {7 * day, 0, true, true},
	} {
		for _, q := range []asof.Query{{Key: "x"}, {Prefix: "x"}} {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				whole, ofB := int(began.Unix())-row.whole, 0
				if row.ofB > 0 {
					ofB = int(began.Unix()) - row.ofB
				}
				fakes := map[string]fake{"a": {since: whole}, "b": {since: ofB}, "c": {since: whole, takes: slowTrip}}
				n := historyquery.Nodes{Timeout: time.Minute, Random: rand.Float64, View: func() *placement.View { return v },
					Silent: func(node string) bool { return row.isSilent && node == "c" },
					Ask: func(ctx context.Context, m placement.Member, _ asof.Query) (*asof.Answer, error) {
						return fakes[m.ID].answer(ctx, began)
					}}
				since := ofB
				if row.waits {
					since = whole
				}
				got, want := tell(n.Changes(t.Context(), q)), fmt.Sprint("known since ", since+5)
				if took := time.Since(began); got != want || (!row.waits && took > 0) {
					t.Errorf("%s: %s after %v, want %s", name, got, took, want)
				}
			})
		}
	}
}

// The nodes a and b answer at once. A query without a time asks where a log begins.
func TestHistoryIsPartialIfAMissingNodeMayHaveMore(t *testing.T) {
	const day = 24 * 3600
	slow, down := fake{since: 6 * day, takes: hangs}, fake{err: errDown}
	for name, row := range map[string]struct {
		a, b    int    // seconds of history
		c       fake   // with seconds of history in since
		asOf    int    // seconds ago
		failing string // a node that fails its check
		before  string // the nodes of the previous placement, if there was one
		isGone  bool   // c isn't registered in Consul
		want    bool
	}{
		"c is slow":                    {a: 6 * day, b: 5 * day, c: slow, want: true},
		"c is down":                    {a: 6 * day, b: 5 * day, c: down, failing: "c", want: true},
		"c is catching up":             {a: 6 * day, b: 5 * day, c: fake{since: day, syncs: hangs}, want: true},
		"ten seconds are missing":      {a: 60, b: 50, c: slow, want: true},
		"all answer":                   {a: 6 * day, b: 5 * day, c: fake{since: day}},
		"a young cluster":              {a: 31, b: 30, c: slow},
		"c can't make up a majority":   {a: 5 * day, b: 5 * day, c: slow},
		"the former replicas are gone": {a: 60, b: 60, c: slow, before: "xyz"},
		"c is no longer registered":    {a: 6 * day, b: 5 * day, c: down, before: "acz", isGone: true, want: true},
		"c refuses connections":        {a: 7 * day, b: 5 * day, c: down, asOf: 6 * day, want: true},
		"a read that c could serve":    {a: 7 * day, b: 5 * day, c: down, failing: "c", asOf: 6 * day, want: true},
		"c could serve a later read":   {a: 6 * day, b: 5 * day, c: down, failing: "c", asOf: 7 * day, want: true},
		"a read that nobody can serve": {a: 5 * day, b: 5 * day, c: down, failing: "c", asOf: 7 * day},
	} {
		doc := first(t, "abc")
		if row.before != "" {
			var err error
			if doc, err = placement.Next(first(t, row.before), nodes("abc"), "test"); err != nil {
				t.Fatal(err)
			}
		}
		v := view(t, doc, row.failing)
		if row.isGone {
			var err error
			if v, err = placementtest.NewView(doc, &placement.Snapshot{Changed: at(1), Members: v.Members()[:2]}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			fakes := map[string]fake{"a": {since: row.a}, "b": {since: row.b}, "c": row.c}
			n := historyquery.Nodes{Timeout: time.Minute, Random: rand.Float64, View: func() *placement.View { return v },
				Silent: func(node string) bool { return fakes[node].takes > 0 },
				Ask: func(ctx context.Context, m placement.Member, _ asof.Query) (*asof.Answer, error) {
					f := fakes[m.ID]
					f.since = int(began.Unix()) - f.since
					a, err := f.answer(ctx, began)
					if err == nil && row.before != "" { // a new store claims its whole retention period
						a.Since, a.Late = a.Since.AddDate(0, 0, -7), map[int]time.Time{hashring.SlotOf("x"): a.Since}
					}
					return a, err
				}}
			q := asof.Query{Key: "x"}
			if row.asOf > 0 {
				q.From = record.At(began.Add(-time.Duration(row.asOf) * time.Second))
				q.To = q.From
			}
			_, _, err := n.Changes(t.Context(), q)
			if old, ok := errors.AsType[*asof.TooOld](err); !ok || old.Partial != row.want {
				t.Errorf("%s: %v, want partial: %t", name, err, row.want)
			}
		})
	}
}
