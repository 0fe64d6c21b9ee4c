package historyquery_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// generations returns views of clusters whose nodes come and go.
func generations(t *testing.T, rng *rand.Rand, ids string, replicas int) []*placement.View {
	t.Helper()
	doc, err := placement.First(nodes(ids[:1+rng.IntN(len(ids))]), replicas, "test")
	if err != nil {
		t.Fatal(err)
	}
	all := []*placement.View{view(t, doc)}
	for len(all) < 6 {
		now := doc.Nodes
		one := placement.Node{ID: string(ids[rng.IntN(len(ids))]), Weight: 1, Disk: "disk"}
		if i := slices.Index(now, one); i < 0 {
			now = append(slices.Clone(now), one)
		} else if now = slices.Delete(slices.Clone(now), i, i+1); len(now) == 0 {
			continue
		}
		if doc, err = placement.Next(doc, now, "test"); err != nil {
			t.Fatal(err)
		}
		all = append(all, view(t, doc))
	}
	return all
}

// Whatever happens to three to six nodes, what they say of the past is complete, or an error.
func TestThePastIsCompleteOrAnError(t *testing.T) {
	tier.CI(t)
	rng := rand.New(rand.NewPCG(1, 2))
	clusters := [][]*placement.View{
		generations(t, rng, "abc", 3), generations(t, rng, "abcd", 3),
		generations(t, rng, "abcde", 3), generations(t, rng, "abcdef", 3),
		generations(t, rng, "abcd", 2), generations(t, rng, "abcdef", 5),
	}
	seen := map[string]int{}
	for seed := range uint64(48) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(rand.New(rand.NewPCG(seed, 3)), clusters[seed%uint64(len(clusters))])
			for range 150 {
				w.step()
				if w.rng.IntN(8) > 0 {
					continue
				}
				outcome, wrong := w.ask(t.Context())
				if seen[outcome]++; wrong != "" {
					t.Fatalf("seed %d: %s", seed, wrong)
				}
			}
		})
	}
	if seen[complete] < 100 || seen[later] < 100 {
		t.Errorf("%v: that shows nothing", seen)
	}
}

// Outcomes of a question.
const (
	complete = "complete"
	later    = "complete from a later time on"
	refused  = "refused"
)

// ask asks what some keys were, and compares that with what was written.
func (w *world) ask(ctx context.Context) (outcome, wrong string) {
	ago := func(most time.Duration) time.Time {
		return w.now.Add(-time.Duration(w.rng.Float64() * float64(most)))
	}
	from := ago(w.now.Sub(at(1e9)))
	q := asof.Query{From: record.At(from), To: record.At(from), Most: 1 + w.rng.IntN(4)}
	if w.rng.IntN(2) == 0 {
		q.To = record.At(ago(w.now.Sub(from)))
		if w.rng.IntN(3) > 0 {
			q.Filter = asof.Changed
		}
	}
	switch w.rng.IntN(3) {
	case 0:
		q.Key = keys[w.rng.IntN(len(keys))]
	case 1:
		q.Prefix = "f/"
	}
	gateway := w.latest()
	if w.rng.IntN(6) == 0 && len(w.views) > 1 {
		gateway = w.views[len(w.views)-2]
	}
	well := gateway == w.latest() && w.away == nil
	for _, n := range w.all() {
		n.takes, n.err = time.Duration(w.rng.IntN(50))*time.Millisecond, nil
		n.old = w.rng.IntN(5) == 0
		well = well && n.view == gateway
		for _, r := range n.replicas {
			well = well && r.inSync
		}
	}
	if n := w.all()[w.rng.IntN(len(w.nodes))]; w.rng.IntN(3) == 0 {
		n.takes, n.err, well = hangs*time.Duration(w.rng.IntN(2)), errDown, false
	}
	s := historyquery.Nodes{Timeout: 10 * time.Second, Random: rand.Float64,
		View: func() *placement.View { return gateway },
		Ask: func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			return w.nodes[m.ID].answer(ctx, q)
		}}
	start, want, got := q, w.answered(q), []asof.Line(nil)
	for outcome = complete; ; {
		lines, next, err := s.Changes(ctx, q)
		old, isOld := errors.AsType[*asof.TooOld](err)
		switch {
		case err != nil && !well:
			return refused, ""
		case isOld && outcome == complete:
			outcome = later
			q.From = record.At(old.Since)
			q.To = record.Later(q.To, q.From)
			start, want = q, w.answered(q)
			continue
		case err != nil:
			return "", err.Error()
		}
		if got = append(got, lines...); next == nil {
			return outcome, w.compare(start, got, want)
		}
		q.After, well = *next, false
		w.step() // much may happen until the next page
	}
}

// answered returns the writes that the answer to q must have: for each key the newest up to From,
// and all up to To.
func (w *world) answered(q asof.Query) (all []asof.Line) {
	for _, key := range keys {
		if (q.Key != "" && q.Key != key) || !strings.HasPrefix(key, q.Prefix) {
			continue
		}
		var base asof.Line
		for _, o := range w.writes[key] {
			switch {
			case !o.answered || o.Version.After(q.To):
			case o.Version.After(q.From):
				all = append(all, o.Line)
			case o.Version.After(base.Version):
				base = o.Line
			}
		}
		if !base.Version.IsZero() {
			all = append(all, base)
		}
	}
	return all
}

// compare says what is wrong with an answer, by the promise.
func (w *world) compare(q asof.Query, got, want []asof.Line) string {
	base := map[string]asof.Line{}
	for i, l := range got {
		if i > 0 && q.Place(got[i-1]).Compare(q.Place(l)) >= 0 {
			return fmt.Sprintf("%v stands behind %v", l, got[i-1])
		}
		if !l.Version.After(q.From) {
			base[l.Key] = l
		}
		known := func(o *write) bool {
			return o.Version == l.Version && o.Deleted == l.Deleted && o.Size == l.Size
		}
		if l.Version.After(q.To) || !slices.ContainsFunc(w.writes[l.Key], known) {
			return fmt.Sprintf("nobody wrote %v", l)
		}
	}
	for _, l := range want {
		isChange := func(o asof.Line) bool { return o.Key == l.Key && o.Version.After(q.From) }
		if q.Filter == asof.Changed && !isChange(l) && !slices.ContainsFunc(got, isChange) {
			continue
		}
		isThere := func(o asof.Line) bool { return o.Key == l.Key && o.Version == l.Version }
		isDeleted := func(o *write) bool { // and the tombstone may be gone
			return o.Deleted && !l.Version.After(o.Version) && !o.Version.After(q.From)
		}
		after := base[l.Key].Version
		if !slices.ContainsFunc(got, isThere) && !after.After(l.Version) &&
			(!after.IsZero() || !slices.ContainsFunc(w.writes[l.Key], isDeleted)) {
			return fmt.Sprintf("%v is missing in %v", l, got)
		}
	}
	return ""
}
