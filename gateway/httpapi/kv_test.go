package httpapi

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	keys "ringkv/gateway/core/kv"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/integration/harness/clustertest"
)

// newTestRouter returns the routes of /kv/. Limits that are zero are those of a small gateway.
func newTestRouter(t testing.TB, c keys.Store, limits Limits, reached ...string) *Router {
	t.Helper()
	limits.MaxValue = cmp.Or(limits.MaxValue, 1<<20)
	limits.MaxInflight = cmp.Or(limits.MaxInflight, 64<<20)
	r := NewRouter(prometheus.NewRegistry(), quiet())
	r.Limits = limitstest.Expect(t, reached...)
	MountKV(r, authz.NewStore(c), limits)
	return r
}

// countWrites counts the calls to s that write, from now on.
func countWrites(s *clustertest.Store) *atomic.Int64 {
	writes := new(atomic.Int64)
	s.Before(func(op clustertest.Op, _ string) error {
		if op != clustertest.Get {
			writes.Add(1)
		}
		return nil
	})
	return writes
}

// do serves one request: a method and a path, then headers as "Name: value", with body unless it is
// nil.
func do(h http.Handler, line string, body *string, headers ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(line, " ")
	var in io.Reader
	if body != nil {
		in = strings.NewReader(*body)
	}
	r := httptest.NewRequest(method, path, in)
	if body != nil {
		r.Header.Set("Content-Length", "set") // as a server leaves it there, its value in the field
	}
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func text(s string) *string { return &s }

func TestSeedCommands(t *testing.T) {
	store := clustertest.NewStore(t)
	h := newTestRouter(t, store, Limits{})
	const form = "Content-Type: application/x-www-form-urlencoded"
	const version = `"version":"VERSION"}` // stands for that of the key
	steps := []struct {
		line string
		body *string
		want string
	}{
		{"PUT /kv/mykey1", text("myvalue1"), `{"success":true,"key":"mykey1",` + version},
		{"GET /kv/mykey1", nil, `{"success":true,"key":"mykey1","value":"myvalue1",` + version},
		{"DELETE /kv/mykey1", nil, `{"success":true,"key":"mykey1","deleted":true}`},
		{"DELETE /kv/mykey1", nil, `{"success":true,"key":"mykey1","deleted":false}`},
		{"PUT /kv/bin", text("\xff\x00"), `{"success":true,"key":"bin",` + version},
		{"GET /kv/bin", nil,
			`{"success":true,"key":"bin","value":"/wA=","encoding":"base64",` + version},
		{"PUT /kv/empty", text(""), `{"success":true,"key":"empty",` + version},
		{"GET /kv/empty", nil, `{"success":true,"key":"empty","value":"",` + version},
		{"PUT /kv/q%22", text("<a>\"\\\n\x01é"), `{"success":true,"key":"q\"",` + version},
		{"GET /kv/q%22", nil,
			`{"success":true,"key":"q\"","value":"<a>\"\\\n\u0001é",` + version},
	}
	for _, s := range steps {
		w := do(h, s.line, s.body, form)
		key := strings.ReplaceAll(s.line[strings.LastIndex(s.line, "/")+1:], "%22", `"`)
		want := strings.Replace(s.want, "VERSION", store.Held(key).Known().String(), 1)
		if w.Code != http.StatusOK || w.Body.String() != want {
			t.Errorf("%s = %d %s, want 200 %s", s.line, w.Code, w.Body, want)
		}
		if got := w.Header().Get("Content-Type"); got != "application/json" {
			t.Errorf("%s: Content-Type %q, want application/json", s.line, got)
		}
	}
}

// zip returns a gzip file with value in it.
func zip(t *testing.T, value string) string {
	t.Helper()
	var b strings.Builder
	w := gzip.NewWriter(&b)
	_, err := io.WriteString(w, value)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// What is stored is the value, and not the form in which it came.
func TestZippedValues(t *testing.T) {
	const most = 1 << 20
	hello, full := zip(t, "hello"), strings.Repeat("v", most)
	store := clustertest.NewStore(t)
	for name, tt := range map[string]struct {
		coding, body string
		code         int
		want         string
	}{
		"gzip":                {"gzip", hello, 200, "hello"},
		"in capitals":         {"GZIP", hello, 200, "hello"},
		"its old name":        {"x-gzip", zip(t, ""), 200, ""},
		"none":                {"identity", hello, 200, hello},
		"the largest value":   {"gzip", zip(t, full), 200, full},
		"a byte more":         {"gzip", zip(t, full+"v"), 413, "-max-value"},
		"a bomb that lies":    {"gzip", zip(t, full+full) + "\x01\x00\x00\x00", 400, "gzip"},
		"cut short":           {"gzip", hello[:len(hello)-1], 400, "gzip"},
		"a wrong sum":         {"gzip", hello[:len(hello)-8] + "sum.\x05\x00\x00\x00", 400, "gzip"},
		"no gzip":             {"gzip", "hello", 400, "gzip"},
		"nothing":             {"gzip", "", 400, "gzip"},
		"brotli":              {"br", "hello", 501, "gzip"},
		"one after the other": {"gzip, gzip", zip(t, hello), 501, "gzip"},
	} {
		store.Remove("a")
		h := newTestRouter(t, store, Limits{MaxValue: most, MaxInflight: 2 * most})
		w := do(h, "PUT /kv/a", &tt.body, "Content-Encoding: "+tt.coding)
		stored := store.Held("a")
		if w.Code != tt.code || (tt.code == 200 && string(stored.Value) != tt.want) ||
			(tt.code != 200 && !strings.Contains(problemIn(t, w).Detail, tt.want)) {
			t.Errorf("%s: PUT = %d %s, stored %.20q, want %d %.20q",
				name, w.Code, w.Body, stored.Value, tt.code, tt.want)
		}
		if used := h.Values().Budget().Used(); used != 0 {
			t.Errorf("%s: %d bytes of memory count as taken behind it", name, used)
		}
	}
}

func TestErrorsOfTheCoordinator(t *testing.T) {
	var fail error
	store := clustertest.NewStore(t)
	store.Before(func(clustertest.Op, string) error { return fail })
	h := newTestRouter(t, store, Limits{})
	refused := func(sentinel error, none bool) error {
		return &coordinator.Error{Err: sentinel, NoEffect: none,
			Detail: "1 of 2 needed: node-b refused"}
	}
	tests := []struct {
		err                       error
		code                      int
		name, onWrite, retryAfter string
	}{
		{refused(coordinator.ErrNoRing, true), 503, "no_ring", "none", "1"},
		{refused(coordinator.ErrQuorumUnavailable, true), 503, "quorum_unavailable", "none", ""},
		{refused(coordinator.ErrQuorumUnavailable, false), 503, "quorum_unavailable", "unknown",
			""},
		{refused(limits.ErrOverloaded, true), 503, "overloaded", "none", "1"},
		{refused(coordinator.ErrOutcomeUnknown, false), 504, "outcome_unknown", "unknown", ""},
	}
	for _, tt := range tests {
		fail = tt.err
		for _, line := range []string{"PUT /kv/a", "DELETE /kv/a", "GET /kv/a"} {
			outcome := tt.onWrite
			var body *string
			switch line[:3] {
			case "GET":
				outcome = "none"
			case "PUT":
				body = text("v")
			}
			w := do(h, line, body)
			p := problemIn(t, w)
			if w.Code != tt.code || p.Error != tt.name || p.Outcome != outcome || p.Key != "a" ||
				!p.Retryable {
				t.Errorf("%s with %v = %d %+v, want %d %s outcome %s",
					line, tt.err, w.Code, p, tt.code, tt.name, outcome)
			}
			if got := w.Header().Get("Retry-After"); got != tt.retryAfter {
				t.Errorf("%s with %v: Retry-After %q, want %q", line, tt.err, got, tt.retryAfter)
			}
		}
	}
}

// An error that isn't the coordinator's leaves a write in doubt, and is harmless for a read.
func TestUnexplainedErrors(t *testing.T) {
	store := clustertest.NewStore(t)
	store.Before(func(clustertest.Op, string) error { return errors.New("unexplained") })
	h := newTestRouter(t, store, Limits{})
	if w := do(h, "PUT /kv/a", text("v")); w.Code != 500 || problemIn(t, w).Outcome != "unknown" {
		t.Errorf("PUT = %d %s, want 500 with outcome unknown", w.Code, w.Body)
	}
	if w := do(h, "GET /kv/a", nil); w.Code != 500 || problemIn(t, w).Outcome != "none" {
		t.Errorf("GET = %d %s, want 500 with outcome none", w.Code, w.Body)
	}
}

type problem struct {
	Success   *bool
	Key       string
	Error     string
	Title     string
	Status    int
	Detail    string
	Outcome   string
	Retryable bool
}

// problemIn returns the error in an answer, which has to be one as the contract has them.
func problemIn(t testing.TB, w *httptest.ResponseRecorder) problem {
	t.Helper()
	var p problem
	body := w.Body.Bytes()
	if err := json.Unmarshal(body, &p); err != nil {
		t.Fatalf("error body %q: %v", body, err)
	}
	if p.Success == nil || *p.Success || p.Status != w.Code || p.Title == "" || p.Detail == "" ||
		len(body) >= 1024 {
		t.Errorf("error body %q with status %d is not as it should be", body, w.Code)
	}
	if got := w.Header().Get("Content-Type"); got != "application/problem+json" {
		t.Errorf("error with Content-Type %q", got)
	}
	return p
}
