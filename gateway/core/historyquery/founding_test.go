package historyquery_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
)

// In each row, nodes a and b have begun in new stores, and c differs.
func TestEmptyUntil(t *testing.T) {
	began := at(1_000_000)
	for name, row := range map[string]struct {
		c       func(*asof.Answer, asof.Query)
		adopted time.Duration // after the beginning
		want    bool
	}{
		"new":          {want: true},
		"adopted":      {adopted: time.Minute},
		"expired":      {c: func(a *asof.Answer, _ asof.Query) { a.Since, a.Late = began.Add(time.Hour), nil }},
		"upgraded":     {c: func(a *asof.Answer, _ asof.Query) { a.Since = began.Add(-time.Second) }},
		"switched off": {c: func(a *asof.Answer, _ asof.Query) { a.Since = time.Time{} }},
		"catching up":  {c: func(a *asof.Answer, _ asof.Query) { a.Others = []int{7}; delete(a.Late, 7) }},
		"an earlier write on the second page": {c: func(a *asof.Answer, q asof.Query) {
			if a.Next = (&asof.Place{Key: "m"}); q.After == *a.Next {
				a.Lines, a.Next = []asof.Line{{Key: "x", Deleted: true}}, nil
			}
		}},
	} {
		v := view(t, first(t, "abc"))
		n := &historyquery.Nodes{View: func() *placement.View { return v }, Timeout: time.Minute, Random: rand.Float64,
			Ask: func(_ context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
				a := &asof.Answer{Same: true, Since: began.Add(-time.Hour), Late: map[int]time.Time{}}
				for slot := range hashring.Slots {
					a.Late[slot] = began
				}
				if m.ID == "c" && row.c != nil {
					row.c(a, q)
				}
				return a, nil
			}}
		if got := n.EmptyUntil(t.Context(), began.Add(asof.Skew+row.adopted)); got != row.want {
			t.Errorf("%s: EmptyUntil = %v, want %v", name, got, row.want)
		}
	}
}
