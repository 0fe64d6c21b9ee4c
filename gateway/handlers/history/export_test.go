package history

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

func TestExportAt(t *testing.T) {
	f := &fake{lines: aDay(), since: noon}
	r := serve(t, f)
	line := func(members string, at int) string {
		return `{"key":` + members + `,"version":"` + minute(at).String() + "\"}\n"
	}
	one, c := line(`"app/a","value":"one","type":"text/plain"`, 1), line(`"app/b/c","value_base64":"/wA="`, 2)
	for path, want := range map[string]string{
		"12:02:00Z/export": one + c + line(`"app/b/d","value":"d","expires":1740830640`, 2),
		"12:01:00Z/export": one,
		"12:00:00Z/export": "",

		"12:05:00Z/export?prefix=app/":             line(`"app/a","value":"two","flags":7`, 5) + c,
		"12:05:00Z/export?prefix=app/&after=app/a": c,
		"12:09:00Z/export?prefix=app/":             c,
		"12:09:00Z/export?after=food":              line(`"stored/again","value":"s"`, 3),
	} {
		for _, f.most = range []int{1, 0} {
			f.asked = 0
			w := ask(r, "GET /at/2025-03-01T"+path)
			if w.Code != 200 || w.Body.String() != want || w.Header().Get("Ringkv-At") == "" {
				t.Errorf("%s = %d %v\n%swant\n%s", path, w.Code, w.Header(), w.Body, want)
			}
		}
		if f.asked != 1 {
			t.Errorf("%s took %d queries, want 1", path, f.asked)
		}
	}
	for path, want := range map[string]int{"2025-03-01T11:00:00Z/export": 410, "noon/export": 400,
		"2025-03-01T12:04:00Z/export?prefix=bad": 500} {
		if w := ask(r, "GET /at/"+path); w.Code != want {
			t.Errorf("%s = %d %s, want %d", path, w.Code, w.Body, want)
		}
	}
	r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Write, "app/b/d": ""}}))
	for query, want := range map[string]int{"": 403, "app/": 403, "app/a": 200} {
		if w := ask(r, "GET /at/2025-03-01T12:02:00Z/export?token=app&prefix="+query); w.Code != want {
			t.Errorf("with a token, prefix %q = %d %s, want %d", query, w.Code, w.Body, want)
		}
	}
}

// An export that began before its time could miss a write, and have a later one.
func TestAnExportWaitsForItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := time.Now().Add(3 * time.Second)
		f := &fake{err: func(int) error {
			if !time.Now().After(at) {
				t.Errorf("the nodes were asked %v before the time", time.Until(at))
			}
			return nil
		}}
		if w := ask(serve(t, f), fmt.Sprintf("GET /at/%d/export", at.Unix())); w.Code != 200 || f.asked != 1 {
			t.Errorf("%d %s, after %d queries", w.Code, w.Body, f.asked)
		}
	})
}

func TestAnExportWaitsForAWriteThatMayLose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := time.Now()
		source := sourceFunc(func(q asof.Query) error {
			if !q.Young.IsZero() && record.At(at).After(q.Young) {
				return asof.ErrUnsettled
			}
			return nil
		})
		w := ask(serveFrom(t, source, nil), fmt.Sprintf("GET /at/%d/export", at.Unix()))
		if took := time.Since(at); w.Code != 200 || took < raceTime || took > raceTime+racePause {
			t.Errorf("%d %s, after %v", w.Code, w.Body, took)
		}
	})
}

// A sourceFunc is a history without lines.
type sourceFunc func(asof.Query) error

func (f sourceFunc) Changes(_ context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	return nil, nil, f(q)
}

func TestHistoryLeavesOutHiddenKeys(t *testing.T) {
	f := &fake{since: noon, most: 2}
	keys := []string{record.BackupKey, record.FoldersKey, ".ringkv/x", "app/a"}
	for i := range 100 {
		keys = append(keys, fmt.Sprint(record.WritersPrefix, i))
	}
	for _, key := range keys {
		f.lines = append(f.lines, asof.Line{Key: key, Version: minute(1)})
	}
	h := serve(t, f)
	const at = "/at/2025-03-01T12:05:00Z"
	names := regexp.MustCompile(`(\.ringkv|app)/[^"]*`)
	for _, path := range []string{at + "/export", at + "/v1/kv/?keys", at + "/v1/kv/?recurse", "/log/",
		"/log/?since=2025-03-01T12:00:00Z&changed"} {
		f.asked = 0
		w := ask(h, "GET "+path)
		if got := strings.Join(names.FindAllString(w.Body.String(), -1), " "); got != ".ringkv/x app/a" ||
			f.asked > 10 {
			t.Errorf("%s = %d with %q, after %d queries", path, w.Code, got, f.asked)
		}
	}
	for _, path := range []string{at + "/export?prefix=.ringkv/", "/log/.ringkv/"} {
		if n := strings.Count(ask(h, "GET "+path).Body.String(), "\n"); n != 103 {
			t.Errorf("%s has %d lines, want 103", path, n)
		}
	}
	for line, want := range map[string]int{
		"GET " + at + "/kv/.ringkv/backup": 200, "POST /undo/.ringkv/folders?to=1740830700": 403,
	} {
		if w := ask(h, line, "If-Match: *"); w.Code != want {
			t.Errorf("%s = %d %s, want %d", line, w.Code, w.Body, want)
		}
	}
}
