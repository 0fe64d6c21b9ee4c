package historyquery_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/handlers/history"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
)

// A stub is a node whose keys all have the same versions, given in seconds.
type stub struct {
	versions []int
	size     int // of each value
	down     bool
}

func (d stub) answer(keys int, q asof.Query) (*asof.Answer, error) {
	if d.down {
		return nil, errDown
	}
	a := &asof.Answer{Same: true, Since: at(1)}
	listed := q.Keys()
	for i := range keys {
		key := fmt.Sprintf("k%03d", i)
		if q.HasKeys() && !slices.Contains(listed, key) {
			continue
		}
		r := replica{}
		for _, v := range d.versions {
			r.log = append(r.log, logged{Key: key, Version: record.At(at(v)), Value: make([]byte, d.size)})
		}
		lines := r.lines(q)
		changed := len(lines) > 0 && lines[len(lines)-1].Version.After(q.From)
		if (q.Key == "" || q.Key == key) && (changed || q.Filter == "") {
			a.Lines = append(a.Lines, lines...)
		}
	}
	a.Lines = slices.DeleteFunc(a.Lines,
		func(l asof.Line) bool { return q.Place(l).Compare(q.After) <= 0 })
	if len(a.Lines) > q.Most {
		a.Lines, a.Next = a.Lines[:q.Most], new(q.Place(a.Lines[q.Most-1]))
	}
	return a, nil
}

// Each row asks three nodes which keys have changed since 100.
func TestChangedKeys(t *testing.T) {
	v, down := view(t, first(t, "abc")), stub{down: true}
	all, before := stub{versions: []int{50, 60, 110}}, stub{versions: []int{50, 60}}
	gap := stub{versions: []int{50, 110}}
	large := func(d stub) stub { d.size = 400 << 10; return d }
	for name, row := range map[string]struct {
		a, b, c    stub
		keys, most int
		want       string // the versions of each key
		lookups    int    // queries to nodes about single keys, at most
	}{
		"all agree":                     {all, all, all, 3, 100, "60 110", 0},
		"nothing changed":               {before, before, before, 3, 100, "", 0},
		"each missed another write":     {gap, before, down, 3, 100, "60 110", 9},
		"a page ends before the change": {gap, before, down, 3, 1, "60 110", 9},
		"many keys need a lookup":       {gap, before, down, 150, 1000, "60 110", 0},
		"the keys are new":              {stub{versions: []int{110}}, stub{}, down, 150, 1000, "110", 0},
		"more bytes than a page takes":  {large(gap), large(before), down, 7, 1000, "60 110", 21},
	} {
		synctest.Test(t, func(t *testing.T) {
			var lookups atomic.Int64
			n := historyquery.Nodes{Timeout: time.Minute, Random: rand.Float64,
				View: func() *placement.View { return v },
				Ask: func(_ context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
					if q.Key != "" {
						lookups.Add(1)
					}
					return map[string]stub{"a": row.a, "b": row.b, "c": row.c}[m.ID].answer(row.keys, q)
				}}
			q := asof.Query{From: record.At(at(100)), To: record.At(at(200)), Most: row.most,
				Filter: asof.Changed}
			var got []string
			for next := new(asof.Place); next != nil; {
				q.After = *next
				var lines []asof.Line
				var err error
				if lines, next, err = n.Changes(t.Context(), q); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				for _, l := range lines {
					got = append(got, fmt.Sprint(l.Version.Time().Unix()))
				}
			}
			if want := slices.Repeat(strings.Fields(row.want), row.keys); !slices.Equal(got, want) {
				t.Errorf("%s: versions %.60s, want %s for each key", name, strings.Join(got, " "), row.want)
			}
			if lookups.Load() > int64(row.lookups) {
				t.Errorf("%s: %d lookups, want %d at most", name, lookups.Load(), row.lookups)
			}
		})
	}
}

// Node b has missed the changes of every second key. Node c passes its checks, but never finishes a history query.
func TestAReplicaThatIsBehindCostsFewQueries(t *testing.T) {
	const keys, every = 300, 2
	v := view(t, first(t, "abc"))
	synctest.Test(t, func(t *testing.T) {
		var lookups atomic.Int64
		n := historyquery.Nodes{Timeout: time.Minute, View: func() *placement.View { return v },
			Random: func() float64 { return 0 }} // a and b are asked first
		n.Ask = func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
			switch m.ID {
			case "b":
				return stub{versions: []int{50, 60}}.answer(keys, q)
			case "c":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			a, err := stub{versions: []int{50, 110}}.answer(keys, q)
			if q.Filter == "" {
				lookups.Add(1)
				return a, err
			}
			a.Lines = slices.DeleteFunc(a.Lines, func(l asof.Line) bool { return (l.Key[3]-'0')%every != 0 })
			return a, err
		}
		q := asof.Query{From: record.At(at(100)), To: asof.Never, Most: 2 * keys, Filter: asof.Changed}
		began, pages := time.Now(), 0
		var got, want []string
		for lines, err := range history.Pages(t.Context(), &n, q) {
			if err != nil {
				t.Fatal(err)
			}
			pages++
			for _, l := range lines {
				got = append(got, fmt.Sprint(l.Key, "@", l.Version.Time().Unix()))
			}
		}
		for i := 0; i < keys; i += every {
			want = append(want, fmt.Sprintf("k%03d@60", i), fmt.Sprintf("k%03d@110", i))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d lines %.80s, want %d: %.80s", len(got), fmt.Sprint(got), len(want), fmt.Sprint(want))
		}
		if waited := time.Since(began); pages > 1 || lookups.Load() > 1 || waited > 0 {
			t.Errorf("%d pages and %d lookups in %v of fake time, want one of each, and no wait", pages, lookups.Load(), waited)
		}

		q.OnlyLater = true // these nodes ignore it, as those of 0.13 do
		lookups.Store(0)
		lines, _, err := n.Changes(t.Context(), q)
		if err != nil || len(lines) != len(want)/2 || lookups.Load() != 0 {
			t.Errorf("only the later lines: %d after %d lookups (%v), want %d after none", len(lines), lookups.Load(), err, len(want)/2)
		}
	})
}

func TestNoQueryWaitsForASilentNode(t *testing.T) {
	v, then := view(t, first(t, "abc")), record.At(at(100))
	for name, q := range map[string]asof.Query{
		"a read":                     {From: then, To: then, Most: 100},
		"a page of a backup":         {From: then, To: then, Most: 100, Values: true, Scan: true},
		"changes that need a lookup": {From: then, To: record.At(at(200)), Most: 100, Filter: asof.Changed},
	} {
		synctest.Test(t, func(t *testing.T) {
			for _, slow := range []string{"a", "b", "c"} {
				c := nodeclient.Cluster{View: func() *placement.View { return v }}
				c.Silent = func(node string) bool { return node == slow }
				c.Past = func(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
					switch m.ID {
					case slow:
						<-ctx.Done()
						return nil, ctx.Err()
					case map[string]string{"a": "b", "b": "c", "c": "a"}[slow]: // the other two have each missed a write
						return stub{versions: []int{50, 110}}.answer(20, q)
					}
					return stub{versions: []int{50, 60}}.answer(20, q)
				}
				n, began := historyquery.New(c, time.Minute, 0), time.Now()
				if lines, _, err := n.Changes(t.Context(), q); err != nil || len(lines) < 20 || time.Since(began) > 0 {
					t.Errorf("%s beside %s: %d lines, %v after %v of fake time", name, slow, len(lines), err, time.Since(began))
				}
			}
		})
	}
}
