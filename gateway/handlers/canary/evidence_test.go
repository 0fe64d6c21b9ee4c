package canary

import (
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/rollout"
)

// The plan changes a and b, and deletes d. A script has the queries of each phase so far: a capital letter is a watch,
// and a small one a plain read. L lists the folder, and X is a key outside of the plan.
func TestEvidence(t *testing.T) {
	const enough, some = "nothing", "some read"
	p := &plan{keys: []string{"a", "b", "d"}, deleted: rollout.KeySet{1 << 2}}
	for name, c := range map[string]struct{ script, lacks string }{
		"no client":                               {"", some},
		"a watcher":                               {"A,A,A", enough},
		"it exits":                                {"A,A,", "a"},
		"it crashes at each start":                {"A,aA,a", "a"},
		"it was starting at first":                {"a,A,a", "a"},
		"a check reads in its place":              {"Aa,a", "a"},
		"another client watches another key":      {"AX,AX,X", "a"},
		"or another planned key":                  {"AB,AB,A", "b"},
		"or the folder":                           {"AL,AL,L", "a"},
		"the folder's watcher exits":              {"ABL,ABL,AB", "a"},
		"a poller":                                {"ab,ab,ab", enough},
		"it has yet to get to a key":              {"abx,ax", "b"},
		"it exits beside a watcher":               {"aX,aX,X", "a"},
		"a client lists once at its start":        {"lX,X,X", enough},
		"a watcher's handler reads a further key": {"Ab,Ab,A", enough},
		"nobody reads the planned keys":           {"X,X,X", enough},
		"that client crashes all the same":        {"X,X,x", some},
		"a deleted key is no longer watched":      {"DX,DX,X", enough},
		"its only client exits":                   {"D,D,d", some},
	} {
		var e evidence
		phases := strings.Split(c.script, ",")
		for i, queries := range phases {
			for query := range strings.SplitSeq(queries, "") {
				v, q := View{name: strings.Trim(strings.ToLower(query), "l")}, Query{}
				if v.isPrefix = v.name == ""; query < "a" {
					q.Pause = func(time.Duration) {}
				}
				e[i] = e[i].union(v.readsOf(q, v.plannedKeys(p, q)))
			}
		}
		got := enough
		if key, lacks := e.lacks(phase(len(phases)-1), p.deleted); key != noKey {
			got = p.keys[key]
		} else if lacks {
			got = some
		}
		if got != c.lacks {
			t.Errorf("%s: %q lacks %s, want %s", name, c.script, got, c.lacks)
		}
	}
}
