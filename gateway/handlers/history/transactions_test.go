package history

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/historyquery"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// The transaction of these tests sets a to "new" and deletes b, at minute 5.
var (
	commitVersion = minute(5)
	decisionKey   = record.DecisionKey(commitVersion)
	decisionValue = record.EncodeChanges([]record.Record{
		{Key: "a", Value: []byte("new")}, {Key: "b", Deleted: true}})
)

// pendingKeys returns keys that were written at minute 1, and are pending. Nodes show the lock of the
// pending line at its Origin, too.
func pendingKeys(more ...asof.Line) *fake {
	f := &fake{since: noon, lines: more}
	for _, key := range []string{"a", "b"} {
		l := asof.Line{Key: key, Version: minute(1), Value: []byte("old"),
			Lock: &record.Lock{Pending: commitVersion}}
		f.lines = append(f.lines, l)
		l.Origin, l.Version = l.Version, record.BallotOf(commitVersion)
		f.lines = append(f.lines, l)
	}
	return f
}

func withVerdict(f *fake, verdict record.Verdict, lookups *int) *Transactions {
	return &Transactions{Source: f, Outcome: func(_ context.Context, id record.Version) (
		_ record.Verdict, changes map[string]record.Record, err error,
	) {
		if *lookups++; verdict == record.Committed {
			changes, err = record.DecodeChanges(id, decisionValue)
		}
		return verdict, changes, err
	}}
}

func TestPendingLinesFollowTheirDecision(t *testing.T) {
	commit := asof.Line{Key: decisionKey, Version: commitVersion, Value: decisionValue}
	abort := asof.Line{Key: decisionKey, Version: minute(6), Origin: record.BallotOf(commitVersion),
		Deleted: true}
	restored := asof.Line{Key: decisionKey, Version: minute(7), Origin: commitVersion, Value: decisionValue}
	deleted := asof.Line{Key: decisionKey, Version: minute(8), Origin: commitVersion, Deleted: true}
	lateAbort := abort
	lateAbort.Version = minute(9)
	stored := []asof.Line{{Key: "a", Version: commitVersion, Value: []byte("new")},
		{Key: "b", Version: commitVersion, Deleted: true}}
	for name, tt := range map[string]struct {
		verdict   record.Verdict
		lines     []asof.Line
		committed bool
	}{
		"committed":                  {record.Committed, nil, true},
		"committed and half stored":  {record.Committed, stored[:1], true},
		"aborted":                    {record.Aborted, []asof.Line{commit, abort}, false},
		"finished":                   {record.Finished, []asof.Line{commit}, true},
		"forgotten":                  {record.Forgotten, []asof.Line{commit, deleted}, true},
		"never decided":              {record.Forgotten, nil, false},
		"only a minority committed":  {record.Forgotten, []asof.Line{commit, abort}, false},
		"only a minority aborted":    {record.Forgotten, []asof.Line{abort, restored, deleted}, true},
		"aborted after its deletion": {record.Forgotten, []asof.Line{commit, deleted, lateAbort}, true},
	} {
		for most := range 4 {
			f, lookups := pendingKeys(slices.Clone(tt.lines)...), 0
			f.most = most
			r := serveFrom(t, withVerdict(f, tt.verdict, &lookups), nil)
			log, changed, after := "a put 1, b put 1", "", "old old"
			if tt.committed {
				log, after = "a put 1, a put 5, b put 1, b delete 5", "new"
				changed = log
			}
			for query, want := range map[string]string{"": log, "?changed&since=" + minute(2).String(): changed} {
				if got := summary(t, ask(r, "GET /log/"+query).Body.Bytes()); got != want {
					t.Errorf("%s, pages of %d: /log/%s = %s, want %s", name, most, query, got, want)
				}
			}
			for at, want := range map[record.Version]string{minute(4): "old old",
				record.BallotOf(commitVersion): "old old", commitVersion: after, minute(20): after} {
				var got []string
				for _, part := range strings.Split(ask(r, "GET /at/"+at.String()+"/export").Body.String(),
					`"value":"`)[1:] {
					got = append(got, part[:3])
				}
				if strings.Join(got, " ") != want {
					t.Errorf("%s, pages of %d: the export at %v has %q, want %s", name, most, at, got, want)
				}
			}
			if lookups != 1 {
				t.Errorf("%s, pages of %d: %d lookups, want 1", name, most, lookups)
			}
		}
	}
	f, lookups := pendingKeys(stored...), 0
	if ask(serveFrom(t, withVerdict(f, record.Committed, &lookups), nil), "GET /log/"); lookups > 0 {
		t.Error("the outcome is looked up, although both keys have a line at the commit version")
	}
}

// No key has a line at the commit version, so each new value can only come from the decision.
func TestAnErasureInADecisionAffectsOnlyItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole := record.EncodeChanges([]record.Record{{Key: "a", Value: []byte("secret")}, {Key: "b", Value: []byte("new")}})
		decided := func(value []byte) []asof.Line {
			return pendingKeys(asof.Line{Key: decisionKey, Version: commitVersion, Value: value}).lines
		}
		time.Sleep(time.Until(noon.Add(time.Hour)))
		f := &fake{since: noon, lines: decided(whole)}
		r := serveFrom(t, withVerdict(f, record.Finished, new(int)), nil)
		expect := func(path string, status int, text string) {
			t.Helper()
			if w := ask(r, "GET "+path); w.Code != status || !strings.Contains(w.Body.String(), text) {
				t.Errorf("GET %s = %d %s, want %d with %s", path, w.Code, w.Body, status, text)
			}
		}
		after := "/at/" + minute(7).String()
		expect(after+"/kv/a", 200, `"secret"`) // this caches the decision

		f.lines = decided(record.EraseChange(whole, "a"))
		time.Sleep(record.DecisionCacheAge)
		expect(after+"/kv/a", 410, "value_dropped")
		expect(after+"/export", 410, "value_dropped")
		expect(after+"/kv/b", 200, `"new"`)
		expect("/log/a?values=99", 200, `"dropped":true`)
		if got, want := summary(t, ask(r, "GET /log/").Body.Bytes()), "a put 1, a put 5, b put 1, b put 5"; got != want {
			t.Errorf("the log is %s, want %s", got, want)
		}

		f.lines = decided(record.EraseChange(record.EraseChange(whole, "a"), "b"))
		time.Sleep(record.DecisionCacheAge)
		expect(after+"/kv/a", 410, "value_dropped")
		expect(after+"/kv/b", 410, "value_dropped")
	})
}

func TestAnOutcomeIsNeverGuessed(t *testing.T) {
	for want, f := range map[int]*fake{
		410: {since: minute(6).Time()},
		500: {since: noon, lines: []asof.Line{{Key: decisionKey, Version: commitVersion, Damaged: true},
			{Key: decisionKey, Version: minute(6), Origin: commitVersion, Deleted: true}}},
	} {
		f.lines = pendingKeys(f.lines...).lines
		r := serveFrom(t, withVerdict(f, record.Forgotten, new(int)), nil)
		w := ask(r, "GET /at/"+minute(7).String()+"/kv/a")
		if w.Code != want || !strings.Contains(w.Body.String(), "transaction") {
			t.Errorf("got %d %s, want %d", w.Code, w.Body, want)
		}
	}
}

func TestNewValuesKeepPagesAndTheCacheBounded(t *testing.T) {
	const keys = 40
	f, large := &fake{since: noon}, make([]byte, historyquery.MaxLookupBytes/2)
	for i := range keys {
		f.lines = append(f.lines, asof.Line{Key: fmt.Sprint(100 + i), Version: record.BallotOf(minute(i)),
			Deleted: true, Lock: &record.Lock{Pending: minute(i)}})
	}
	source := &Transactions{Source: f, Outcome: func(_ context.Context, id record.Version) (
		record.Verdict, map[string]record.Record, error,
	) {
		key := fmt.Sprint(100 + int(id.Time().Sub(noon).Minutes()))
		return record.Committed, map[string]record.Record{key: {Key: key, Version: id, Value: large}}, nil
	}}
	for largest, want := range map[int]int{0: keys * len(large), 10: 0} {
		q := asof.Query{From: minute(keys), To: minute(keys), Values: true, Largest: largest, Most: 100}
		sizes, values := 0, 0
		for next := new(asof.Place); next != nil; {
			var lines []asof.Line
			var err error
			q.After = *next
			lines, next, err = source.Changes(t.Context(), q)
			if err != nil || historyquery.SizeOf(lines) > 2*historyquery.MaxLookupBytes || source.bytes > maxCachedBytes {
				t.Fatalf("a page has %d bytes, and the cache %d: %v", historyquery.SizeOf(lines), source.bytes, err)
			}
			for _, l := range lines {
				sizes, values = sizes+l.Size, values+len(l.Value)
			}
		}
		if sizes != keys*len(large) || values != want {
			t.Errorf("largest=%d: sizes add up to %d, and values to %d", largest, sizes, values)
		}
	}
}

// A node that has missed a decision, and has its tombstone, repeats that at the decision's version.
func TestADecisionOutranksItsTombstone(t *testing.T) {
	for _, missed := range []string{"a", "b"} {
		u := asof.Union{Query: asof.Query{Key: decisionKey, From: commitVersion, To: asof.Never},
			Replicas: func(int) []string { return []string{"a", "b"} }, Answers: map[string]*asof.Answer{}}
		for _, node := range []string{"a", "b"} {
			u.Answers[node] = &asof.Answer{Same: true, Since: noon,
				Lines: []asof.Line{{Key: decisionKey, Version: commitVersion, Deleted: node == missed}}}
		}
		if lines, _ := u.Merge(); len(lines) != 1 || lines[0].Deleted {
			t.Errorf("%s has missed it: got %+v", missed, lines)
		}
	}
}
