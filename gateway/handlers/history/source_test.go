package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/historyquery"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/handlers/apply"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// noon is when the past of the tests begins.
var noon = time.Date(2025, 3, 1, 12, 0, 0, 0, time.UTC)

// minute returns the version of a write so many minutes later.
func minute(n int) record.Version {
	v := record.At(noon.Add(time.Duration(n) * time.Minute))
	v.Writer = 7
	return v
}

// A fake is a Source over a list of lines. Real replicas can't be given such a past: versions of a fixed
// day, damaged lines, history that begins at a given time, and answers that end early.
type fake struct {
	lines []asof.Line
	most  int       // lines in an answer, even if more are asked for; 0 for no limit
	since time.Time // what was before isn't known
	asked int       // questions so far
	err   func(asked int) error

	isPartial bool // see asof.TooOld
}

// Changes implements Source. The lines come as JSON, as from nodes.
func (f *fake) Changes(_ context.Context, q asof.Query) ([]asof.Line, *asof.Place, error) {
	found, next, err := f.changes(q)
	text, _ := json.Marshal(found)
	found = nil
	return found, next, errors.Join(err, json.Unmarshal(text, &found))
}

func (f *fake) changes(q asof.Query) ([]asof.Line, *asof.Place, error) {
	f.asked++
	if f.err != nil {
		if err := f.err(f.asked); err != nil {
			return nil, nil, err
		}
	}
	if record.At(f.since).After(q.From) {
		return nil, nil, &asof.TooOld{Since: f.since, Partial: f.isPartial}
	}
	slices.SortFunc(f.lines, func(a, b asof.Line) int {
		return cmp.Or(cmp.Compare(a.Key, b.Key), a.Version.Compare(b.Version))
	})
	most := q.Most
	if f.most > 0 {
		most = min(most, f.most)
	}
	var found []asof.Line
	for i, l := range f.lines {
		replaced := i+1 < len(f.lines) && f.lines[i+1].Key == l.Key &&
			!f.lines[i+1].Version.After(q.From)
		place := asof.Place{Key: l.Key, Version: record.Later(l.Version, q.From)}
		isOtherKey := (q.Key != "" && l.Key != q.Key) || !strings.HasPrefix(l.Key, q.Prefix)
		isOnEarlierPage := place.Key < q.After.Key || (place.Key == q.After.Key && !place.Version.After(q.After.Version))
		if isOtherKey || replaced || l.Version.After(q.To) || isOnEarlierPage {
			continue
		}
		l.Size = len(l.Value)
		if !q.Values || (q.Largest > 0 && l.Size > q.Largest) {
			l.Value, l.Type, l.Flags = nil, nil, 0
		}
		if found = append(found, l); len(found) == most {
			return found, &place, nil
		}
	}
	return found, nil, nil
}

// storeOf returns real replicas on which these keys hold the newest of their lines.
func storeOf(t *testing.T, f *fake, keys ...string) *clustertest.Store {
	s := clustertest.NewStore(t)
	for _, key := range keys {
		var newest asof.Line
		for _, l := range f.lines {
			if l.Key == key && l.Version.After(newest.Version) {
				newest = l
			}
		}
		if rec := historyquery.RecordOf(newest); rec.Exists() {
			rec.Origin = rec.Known()
			s.Seed(rec)
		}
	}
	return s
}

// serve returns the routes over f, for tests that write nothing.
func serve(t *testing.T, f *fake) *httpapi.Router { return serveFrom(t, f, nil) }

func serveFrom(t *testing.T, source historyquery.Source, store kv.Store, reached ...string) *httpapi.Router {
	metrics := prometheus.NewRegistry()
	r := httpapi.NewRouter(metrics, slog.New(slog.DiscardHandler))
	r.Limits = limitstest.Expect(t, reached...)
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 8 << 20, MaxInflight: 64 << 20})
	r.Open.Get("/metrics", httpapi.Metrics(metrics))
	keys := authz.NewStore(store)
	Mount(r, keys, source, Options{Folders: apply.Mount(r, keys, nil)})
	t.Cleanup(func() {
		if w := ask(r, "GET /metrics"); !strings.Contains(w.Body.String(), "inflight_bytes 0\n") {
			t.Error("some room for values was not given back")
		}
	})
	return r
}

// ask sends a request such as "GET /log/a", with headers such as "If-Match: *".
func ask(h http.Handler, line string, headers ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(line, " ")
	r := httptest.NewRequest(method, path, nil)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}
