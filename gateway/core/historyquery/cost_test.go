//go:build !smallring

package historyquery

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A trouble is the state of a large cluster. Its nodes reply one by one, zone after zone.
type trouble struct {
	down    string // the zone that is down
	moving  bool   // a quarter of the nodes are new, and catch up after two seconds
	tooOld  bool   // no node covers the query
	damaged bool   // one line is damaged on all replicas
	behind  bool   // zone a has missed all changes
}

var troubles = map[string]trouble{
	"late replies":             {},
	"zone down":                {down: "a"},
	"rebalance":                {moving: true},
	"too old":                  {tooOld: true},
	"too old with a zone down": {tooOld: true, down: "c"},
	"too old in a rebalance":   {tooOld: true, moving: true},
	"damaged line":             {damaged: true},
	"zone behind":              {behind: true},
}

const changedKeys = 500

// answers returns what each node says before it has caught up.
func (tr trouble) answers(view *placement.View) map[string]*asof.Answer {
	answers := map[string]*asof.Answer{}
	for _, m := range view.Members() {
		answers[m.ID] = &asof.Answer{Same: true, Since: time.Unix(10, 0)}
		if tr.tooOld {
			answers[m.ID].Since = time.Unix(200, 0)
		}
	}
	for slot := range hashring.Slots {
		for _, id := range view.ReplicaSet(slot).Nodes {
			if previous := view.PreviousSet(slot); previous != nil && !previous.Has(id) {
				answers[id].Others = append(answers[id].Others, slot)
			}
		}
	}
	for i := range changedKeys {
		l := asof.Line{Key: fmt.Sprintf("%04d", i), Version: record.At(time.Unix(300, 0)), Damaged: tr.damaged && i == 0}
		for _, id := range view.ReplicaSet(hashring.SlotOf(l.Key)).Nodes {
			if !tr.behind || id[0] != 'a' {
				answers[id].Lines = append(answers[id].Lines, l)
			}
		}
	}
	return answers
}

// query returns a function that asks a cluster for its changes, and counts how often that looks at a slot.
func (tr trouble) query(t *testing.T, size int) func() (looks int) {
	sizes := []int{size}
	if tr.moving {
		sizes = []int{max(3, size*3/4), max(4, size)}
	}
	view := placementtest.ZonedView(t, tr.down, sizes...)
	answers, delays := tr.answers(view), map[string]time.Duration{}
	for i, m := range view.Members() {
		delays[m.ID] = time.Duration(100+i) * 2 * time.Millisecond
	}
	q := asof.Query{From: record.At(time.Unix(100, 0)), To: record.At(time.Unix(400, 0)), Filter: asof.Changed,
		Placement: view.Generation()}
	return func() (looks int) {
		began := time.Now()
		n := Nodes{View: func() *placement.View { return view }, Random: func() float64 { return 0.5 }}
		n.Ask = func(ctx context.Context, m placement.Member, _ asof.Query) (*asof.Answer, error) {
			if poll.Pause(ctx, delays[m.ID]); m.ID[:1] == tr.down {
				return nil, errors.New("refuses the connection")
			}
			a := *answers[m.ID]
			if time.Since(began) > 2*time.Second {
				a.Others = nil
			}
			return &a, nil
		}
		r := newRound(view, q, "", view.Nodes())
		r.Replicas = func(slot int) []string { looks++; return view.ReplicaSet(slot).Nodes }
		p, err := n.queryQuorum(t.Context(), r)
		if _, tooOld := errors.AsType[*asof.TooOld](err); tooOld != tr.tooOld || (!tooOld && len(p.lines) != changedKeys) {
			t.Errorf("%d lines and the error %v", len(p.lines), err)
		}
		return looks
	}
}

func TestLateRepliesDoNotMakeAQueryDearer(t *testing.T) {
	for name, tr := range troubles {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const most = 6 * hashring.Slots
				if looks := tr.query(t, 100)(); looks > most {
					t.Errorf("%d looks at slots, want at most %d", looks, most)
				}
			})
		})
	}
}
