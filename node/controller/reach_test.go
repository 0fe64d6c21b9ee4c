package controller

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
)

// rosters returns an Options.Roster for nodes that all reach each other, but for the words of links: "a>d" is cut,
// "a?d" is not probed yet, and "a-d" says that a has never heard of d.
func rosters(t *testing.T, nodes, links string) func(context.Context, placement.Member) (membership.Roster, error) {
	has := func(word string) bool { return slices.Contains(strings.Fields(links), word) }
	return func(_ context.Context, from placement.Member) (r membership.Roster, _ error) {
		for _, to := range candidates(t, nodes) {
			if cut := has(from.ID + ">" + to.ID); !has(from.ID + "-" + to.ID) {
				r.Nodes = append(r.Nodes, membership.RosterNode{ID: to.ID, Disk: to.Disk, Silent: cut,
					Answers: !cut && !has(from.ID+"?"+to.ID)})
			}
		}
		return r, nil
	}
}

func TestANodeJoinsOnlyIfItAndTheOthersReachEachOther(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct {
		name, controller, links string
		joins                   bool
		waiting                 string
	}{
		{"all is well", "d", "", true, ""},
		{"nobody reaches it", "d", "a>d b>d c>d", false, "node d is left out: a, b, c can't reach it at d.example:5000"},
		{"one node doesn't", "a", "b>d", false, "node d is left out: b can't reach it"},
		{"it reaches nobody", "a", "d>a d>b d>c", false, "node d is left out: it can't reach a, b, c"},
		{"one has yet to probe it", "d", "c?d", false, ""},
		{"it has yet to probe one", "a", "d?c", false, ""},
		{"nobody has heard of it", "d", "a-d b-d c-d", false, ""},
		{"one has no agent", "d", "a-d", true, ""},
		{"one is cut off from all", "a", "c>a c>b c>d d>c", true, ""},
	} {
		for _, history := range [][]string{{"a b c"}, {"a b c d", "a b c"}} { // a new node, and an evicted one
			t.Run(tt.name, func(t *testing.T) {
				inBubble(t, func(w *world) {
					stored := doc(t, history...)
					value, err := stored.Encode()
					if err == nil {
						_, err = w.key.CompareAndSet(t.Context(), value, 0)
					}
					if err != nil {
						t.Fatal(err)
					}
					c, stop := w.run(func(o *Options) {
						o.ID, o.Disk, o.Roster = tt.controller, "1", rosters(t, "a b c d", tt.links)
					})
					defer stop()
					w.pass("a b c d")
					if tt.joins {
						w.want(5*turnLength, line(doc(t, append(history, "a b c d")...)))
						return
					}
					for range 5 * 60 {
						if w.wantStill(time.Second, line(stored)); c.Status().Active {
							break
						}
					}
					w.wantStill(turnLength/2, line(stored))
					if got := c.Status(); !got.Active || !says(got.Waiting, tt.waiting) {
						t.Errorf("status = %+v, want it to wait for %q", got, tt.waiting)
					}
				})
			})
		}
	}
}

func TestEveryNodeSaysWhyANodeIsLeftOut(t *testing.T) {
	for _, tt := range []struct{ self, silent, want string }{
		{"a", "d", "node d is left out: a can't reach it at d.example:5000"},
		{"d", "b", "node d is left out: it can't reach b"},
		{"a", "b", ""},
	} {
		inBubble(t, func(w *world) {
			own := doc(t, "a b c")
			value, err := own.Encode()
			if err != nil {
				t.Fatal(err)
			}
			w.key.set(value)
			snap := new(placement.Snapshot)
			for _, c := range candidates(t, "a b c d") {
				c.Silent = c.ID == tt.silent
				snap.Members = append(snap.Members, c.Member)
			}
			w.Publish(snap)
			c, stop := w.run(func(o *Options) {
				o.ID, o.Disk, o.Own = tt.self, "1", func() *placement.Document { return own }
				o.Roster = rosters(t, "a b c d", tt.self+">"+tt.silent)
			})
			defer stop()
			for range 8 { // in its own turn, and in those of the others
				time.Sleep(turnLength/2 + time.Millisecond)
				if got := c.Status(); (!got.Active && !says(got.Waiting, tt.want)) || !strings.HasPrefix(got.Waiting, tt.want) {
					t.Fatalf("status of %s = %+v, want it to wait for %q", tt.self, got, tt.want)
				}
				if got := c.Status().LeftOut; !strings.HasPrefix(got.String(), tt.want) {
					t.Fatalf("%s leaves out %#v, want %q", tt.self, got, tt.want)
				}
			}
		})
	}
}
