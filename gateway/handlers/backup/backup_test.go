package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func newStore(t *testing.T, records ...record.Record) *clustertest.Store {
	s := clustertest.NewStore(t)
	s.Seed(records...)
	return s
}

// numbered returns n copies of a record, with format and their number as their keys.
func numbered(format string, n int, rec record.Record) (records []record.Record) {
	for i := range n {
		rec.Key = fmt.Sprintf(format, i)
		records = append(records, rec)
	}
	return records
}

// newRouter serves f with values of up to 1 MB.
// The test has to reach the named limits.
func newRouter(t *testing.T, f kv.Store, reached ...string) http.Handler {
	metrics := prometheus.NewRegistry()
	r := httpapi.NewRouter(metrics, slog.New(slog.DiscardHandler))
	r.Limits = limitstest.Expect(t, reached...)
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 5 << 20})
	Mount(r, authz.NewStore(f), authz.Sums{})
	r.Open.Get("/metrics", httpapi.Metrics(metrics))
	t.Cleanup(func() {
		if _, text := serve(r, "GET /metrics", ""); !strings.Contains(text, "inflight_bytes 0\n") {
			t.Error("some room for values was not given back")
		}
	})
	return r
}

// serve sends a request such as "GET /export", and returns the status and the body of the answer.
func serve(h http.Handler, line, body string) (int, string) {
	method, path, _ := strings.Cut(line, " ")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w.Code, w.Body.String()
}

// Every record comes back as it was: from a page of a list, from a read, in small and large pages.
func TestExportAndImport(t *testing.T) {
	tier.CI(t)
	records := []record.Record{
		{Key: " "}, {Key: "/"}, {Key: "//x"}, {Key: ".env", Value: []byte("A=1\r\n")},
		{Key: "a//b", Value: []byte("1")}, {Key: "a/b", Value: []byte("\x00\xff")},
		{Key: "a/../b"}, {Key: "a\nb"}, {Key: strings.Repeat("é", 512), Flags: math.MaxUint64},
		{Key: "t", Value: []byte("{}"), Type: "application/json", Expires: 1 << 40},
	}
	for i := range 2500 {
		records = append(records, record.Record{Key: fmt.Sprintf("many/%d", i),
			Value: bytes.Repeat([]byte{'v'}, i%7)})
	}
	for i := range 10 {
		records = append(records, record.Record{Key: fmt.Sprintf("large/%d", i),
			Value: bytes.Repeat([]byte{byte(i)}, 1<<20)})
	}
	from, to := newStore(t, records...), newStore(t)
	code, lines := serve(newRouter(t, from), "GET /export", "")
	if n := strings.Count(lines, "\n"); code != http.StatusOK || n != len(records) {
		t.Fatalf("GET /export = %d with %d lines, want %d", code, n, len(records))
	}
	h := newRouter(t, to)
	for line := range strings.Lines(lines) {
		if code, text := serve(h, "POST /import", line); code != http.StatusOK {
			t.Fatalf("import %.60s = %d %s", line, code, text)
		}
	}
	for _, want := range records {
		got := to.Held(want.Key)
		got.Version, got.Origin, got.Ballot, got.Derived = want.Version, want.Origin, want.Ballot, false
		if len(got.Value)+len(want.Value) == 0 {
			got.Value = want.Value
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("%.40q is %.80v after an import, want %.80v", want.Key, got, want)
		}
	}
}

func TestExportOfSomeKeys(t *testing.T) {
	h := newRouter(t, newStore(t, record.Record{Key: "a/1"}, record.Record{Key: "a/ 2"},
		record.Record{Key: "b&c"}))
	for query, want := range map[string]string{
		"": `"a/ 2" "a/1" "b&c"`, "?prefix=a/": `"a/ 2" "a/1"`, "?after=a%2F+2": `"a/1" "b&c"`,
		"?prefix=b%26&after=a": `"b&c"`, "?prefix=c": "",
	} {
		code, text := serve(h, "GET /export"+query, "")
		var keys []string
		for line := range strings.Lines(text) {
			key, _, _ := strings.Cut(strings.TrimPrefix(line, `{"key":`), `,"value"`)
			keys = append(keys, key)
		}
		got := strings.Join(keys, " ")
		if code != http.StatusOK || got != want {
			t.Errorf("GET /export%s = %d %s, want %s", query, code, got, want)
		}
	}
}

// A client that hears nothing for two minutes takes the gateway for dead.
func TestSizesOfALargeStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStore(t, numbered("a/%d", 500, record.Record{Value: make([]byte, 5)})...)
		f.OmitValues()
		f.Before(func(clustertest.Op, string) error {
			time.Sleep(20 * time.Second)
			return nil
		})
		h := newRouter(t, f)
		w := &listener{ResponseRecorder: httptest.NewRecorder(), heard: time.Now()}
		h.ServeHTTP(w, httptest.NewRequest("GET", "/du", nil))
		w.Flush()
		var a usage.Folder
		if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil || a.Keys != 500 {
			t.Errorf("GET /du = %q, %v", w.Body, err)
		}
		if w.longest > time.Minute {
			t.Errorf("GET /du says nothing for %v", w.longest)
		}
	})
}

// A listener knows for how long it has heard nothing.
type listener struct {
	*httptest.ResponseRecorder
	size    int // of what it has heard
	heard   time.Time
	longest time.Duration
}

func (l *listener) Flush() {
	if l.Body.Len() > l.size {
		l.longest = max(l.longest, time.Since(l.heard))
		l.size, l.heard = l.Body.Len(), time.Now()
	}
}

func TestImport(t *testing.T) {
	const a, b = `{"key":"a","value":"new"}` + "\n", `{"key":"b","value":""}`
	long := strings.Repeat("k", 1025)
	for _, tt := range []struct {
		name, query, lines string
		code               int
		want               []string // parts of the answer
		value              string   // of a, which was "old"
	}{
		{"a key that is there", "", a + "\n" + b, 200, []string{`"stored":1,"kept":1,"expired":0}`},
			"old"},
		{"replace", "?replace", a + b, 200, []string{`"stored":2,"kept":0,"expired":0}`}, "new"},
		{"don't replace", "?replace=false", a, 200, []string{`"stored":0,"kept":1`}, "old"},
		{"perhaps replace", "?replace=maybe", a, 400, []string{`replace is true or false`}, "old"},
		{"expired", "", `{"key":"c","value":"","expires":7}`, 200,
			[]string{`"stored":0,"kept":0,"expired":1}`},
			"old"},
		{"a bad line", "", a + b + "\n{\"key\"\n" + b, 400, []string{`"error":"bad_request"`,
			`"retryable":false,"line":3,"stored":1,"kept":1,"expired":0}`}, "old"},
		{"a long key", "", b + "\n" + `{"key":"` + long + `","value":""}`, 414, []string{`1024 bytes`,
			`"line":2,"stored":1`}, "old"},
		{"no UTF-8", "", `{"key_base64":"/w==","value":""}`, 400, []string{`UTF-8`}, "old"},
		{"a bad type", "", `{"key":"c","value":"","type":"a\nb"}`, 400, []string{`control`}, "old"},
		{"a large value", "", `{"key":"c","value":"` + strings.Repeat("v", 1<<20+1) + `"}`, 413,
			[]string{`the value has 1048577 bytes`}, "old"},
		{"too much", "", strings.Repeat(" ", 3<<20), 413, []string{`send fewer lines`}, "old"},
		{"shadowed", "?replace&was-shadowed=a&made=2001-01-01T00:00:00Z", a, 501, []string{`clients saw another`, `"key":"a"`}, "old"},
		{"shadowed, and wanted", "?replace&was-shadowed=a&include-shadowed", a, 200, []string{`"stored":1`}, "new"},
		{"overloaded", "?replace", a + `{"key":"busy","value":""}`, 503,
			[]string{`"retryable":true,"line":2`}, "new"},
	} {
		f := newStore(t, record.Record{Key: "a", Value: []byte("old")})
		f.Before(func(_ clustertest.Op, key string) error {
			if key != "busy" {
				return nil
			}
			return &coordinator.Error{Err: limits.ErrOverloaded, NoEffect: true}
		})
		code, text := serve(newRouter(t, f), "POST /import"+tt.query, tt.lines)
		for _, part := range tt.want {
			if code != tt.code || !strings.Contains(text, part) {
				t.Errorf("%s: %d %s, want %d with %s", tt.name, code, text, tt.code, part)
			}
		}
		if got := string(f.Held("a").Value); got != tt.value {
			t.Errorf("%s: a is %q, want %q", tt.name, got, tt.value)
		}
	}
}

// Somebody may write a key after the import has looked at it.
func TestImportDoesNotOverwriteAConcurrentWrite(t *testing.T) {
	f := newStore(t, record.Record{Key: "a"})
	f.Before(func(op clustertest.Op, key string) error {
		if op == clustertest.Change && key != "a" {
			f.Seed(record.Record{Key: key, Value: []byte("theirs")})
		}
		return nil
	})
	h := newRouter(t, f)
	serve(h, "POST /import", `{"key":"a","value":""}`+"\n"+`{"key":"b","value":"ours"}`)
	if got := string(f.Held("b").Value); got != "theirs" {
		t.Errorf("b is %q, want theirs", got)
	}
}

// Nobody may take half of a list for the whole.
func TestExportThatFails(t *testing.T) {
	tier.CI(t)
	f := newStore(t, numbered("%04d", 3000, record.Record{Value: []byte("v"), Type: strings.Repeat("t", 100)})...)
	f.Seed(record.Record{Key: "0", Value: make([]byte, maxBufferedExport+1)}) // so the export is sent while it is read
	var goodPages atomic.Int64
	f.Before(func(op clustertest.Op, _ string) error {
		if op == clustertest.List && goodPages.Add(-1) < 0 {
			return &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true}
		}
		return nil
	})
	h := newRouter(t, f)
	if code, text := serve(h, "GET /export", ""); code != 503 || !strings.Contains(text, "quorum") {
		t.Errorf("with an error at once: %d %s, want 503", code, text)
	}
	goodPages.Store(4) // one shows that it is long, and one that there is no history
	server := httptest.NewServer(h)
	defer server.Close()
	resp, err := http.Get(server.URL + "/export")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if len(text) == 0 || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("with an error later: %d bytes, %v, want some and a connection that breaks", len(text),
			err)
	}
	old := httptest.NewRequest("GET", "/export", nil)
	old.Proto, old.ProtoMinor = "HTTP/1.0", 0
	w := httptest.NewRecorder()
	if h.ServeHTTP(w, old); w.Code != 505 {
		t.Errorf("over HTTP/1.0, which can't tell: %d, want 505", w.Code)
	}
	if !strings.Contains(w.Body.String(), "clients would count as local") {
		t.Errorf("the advice to use HTTP/1.1 lacks its warning: %s", w.Body)
	}
	old.Header.Set("Ringkv-End-Marker", "true")
	goodPages.Store(100)
	w = httptest.NewRecorder()
	if h.ServeHTTP(w, old); !strings.HasSuffix(w.Body.String(), "}\n{\"end\":true}\n") || w.Header().Get("Ringkv-End-Marker") == "" {
		t.Errorf("over HTTP/1.0 with an end marker: %d %v, and no marker", w.Code, w.Header())
	}
}

func TestSizesOfFolders(t *testing.T) {
	f := newStore(t)
	for key, size := range map[string]int{"app": 1, "app/x": 2, "app/a/1": 3, "app/a/b/2": 4,
		"app/a//": 5, "app/b/1": 6, "apple/1": 7, "app/z": 8, "app/\n/1": 9} {
		f.Seed(record.Record{Key: key, Value: bytes.Repeat([]byte{'v'}, size)})
	}
	h := newRouter(t, f)
	for query, want := range map[string]string{
		"prefix=app/": `{"name":"app/\n/","keys":1,"bytes":9}
{"name":"app/a/","keys":3,"bytes":12}
{"name":"app/b/","keys":1,"bytes":6}
{"name":"app/","keys":2,"bytes":10}
`,
		"": `{"name":"app/","keys":7,"bytes":37}
{"name":"apple/","keys":1,"bytes":7}
{"name":"","keys":1,"bytes":1}
`,
		"prefix=nothing": "",
	} {
		if code, text := serve(h, "GET /du?"+query, ""); code != 200 || text != want {
			t.Errorf("%s: %d\n%s\nwant\n%s", query, code, text, want)
		}
	}
}

func TestWebPagesAreRefused(t *testing.T) {
	h := newRouter(t, newStore(t))
	for _, line := range []string{"GET /export", "POST /import"} {
		method, path, _ := strings.Cut(line, " ")
		r := httptest.NewRequest(method, path, strings.NewReader(`{"key":"a","value":""}`))
		r.RemoteAddr, r.Host = "127.0.0.1:1", "evil.example"
		w := httptest.NewRecorder()
		if h.ServeHTTP(w, r); w.Code != http.StatusForbidden {
			t.Errorf("%s from a page = %d, want 403", line, w.Code)
		}
	}
}

// A session belongs to one cluster's Consul, so an export has the value of a locked key, and no lock.
func TestAnExportHasNoLocks(t *testing.T) {
	plain := record.Record{Key: "leader", Value: []byte("a"), Origin: record.Version{HLC: 1, Writer: 1}}
	locked := plain
	locked.Lock = &record.Lock{Session: "some-session", Index: 1}
	_, want := serve(newRouter(t, newStore(t, plain)), "GET /export", "")
	code, got := serve(newRouter(t, newStore(t, locked)), "GET /export", "")
	if code != http.StatusOK || got != want || !strings.Contains(got, `"leader"`) {
		t.Errorf("GET /export = %d %s, want %s", code, got, want)
	}
}

// The line of the value takes all of -max-inflight, so the pages of the export's own snapshot have to give way.
func TestALongExportHasAValueThatTakesAllMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStore(t, append(numbered("k%04d", kv.PageSize+1, record.Record{Value: []byte("v")}),
			record.Record{Key: "a", Value: make([]byte, 1<<20)})...)
		r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: copies << 20})
		Mount(r, authz.NewStore(f), authz.Sums{})
		if code, body := serve(r, "GET /export", ""); code != http.StatusOK || strings.Count(body, "\n") != kv.PageSize+2 {
			t.Errorf("the export is %d %.200s", code, body)
		}
	})
}

func TestALongExportIsReadIntoMemoryDuringAnUpgrade(t *testing.T) {
	f := newStore(t, append(numbered("k%04d", 10, record.Record{Value: make([]byte, maxBufferedExport/8), Type: "a/b"}),
		record.Record{Key: "empty"})...)
	r := newRouter(t, f)
	_, want := serve(r, "GET /export?after=e", "")
	f.Cluster.BeginUpgrade()
	if code, got := serve(r, "GET /export?after=e", ""); code != http.StatusOK || got != want || strings.Count(got, "\n") != 11 {
		t.Errorf("the export is %d %.200s", code, got)
	}
}

// releasedOwners has all keys in Consul from its second answer on.
type releasedOwners struct {
	httpapi.Owners
	isReleased atomic.Bool
}

func (o *releasedOwners) InConsul(context.Context, string) ([]string, error) {
	if o.isReleased.Swap(true) {
		return []string{""}, nil
	}
	return nil, nil
}

// Pages that are read after the release lack their keys.
func TestAShortExportFailsAtARelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRouter(t, newStore(t, record.Record{Key: "k", Value: []byte("v")}))
		r.(*httpapi.Router).Owners = new(releasedOwners)
		time.Sleep(time.Second) // so that one round suffices
		if code, body := serve(r, "GET /export", ""); code != http.StatusServiceUnavailable || !strings.Contains(body, "have moved") {
			t.Errorf("the export is %d %s", code, body)
		}
	})
}
