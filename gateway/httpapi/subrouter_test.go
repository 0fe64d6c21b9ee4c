package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/clustertest"
)

func TestBelow(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRouter(reg, quiet())
	r.Open.Get("/metrics", Metrics(reg))
	in := r.Below("/at/", "TIME")
	in.Get("/kv/", func(w http.ResponseWriter, r *http.Request) error {
		Text(w, http.StatusOK, Base(r.Context())+" has "+r.URL.Path+" as "+r.URL.EscapedPath())
		return nil
	})
	for _, tt := range []struct {
		line string
		code int
		want string
	}{
		{"GET /at/1/kv/a", 200, "/at/1 has /kv/a as /kv/a"},
		{"GET /at/%2B1%2F/kv/a%2Fb?x", 200, "/at/%2B1%2F has /kv/a/b as /kv/a%2Fb"},
		{"GET /at//kv/../a", 200, "/at/ has /kv/../a as /kv/../a"},
		{"HEAD /at/1/kv/a", 200, ""},
		{"POST /at/1/kv/a", 405, "method_not_allowed"},
		{"GET /at/1/metrics", 404, "not_found"},
		{"GET /at/1/at/1/kv/a", 404, "not_found"},
		{"GET /at/1", 404, "not_found"},
		{"GET /at/", 404, "not_found"},
		{"GET /at", 404, "not_found"},
		{"GET /kv/a", 404, "not_found"},
		{"GET /metrics", 200, `{method="GET",outcome="ok",route="/at/TIME/kv"} 3`},
		{"GET /metrics", 200, `{method="any",outcome="not_found",route="none"} 6`},
		{"GET /metrics", 200, `{method="any",outcome="method_not_allowed",route="none"} 1`},
	} {
		if w := do(r, tt.line, nil); w.Code != tt.code || !strings.Contains(w.Body.String(), tt.want) {
			t.Errorf("%s = %d %s, want %d with %s", tt.line, w.Code, w.Body, tt.code, tt.want)
		}
	}
}

// Whoever is refused by a router is refused below it, too, whenever that was set up.
func TestClientsBelowAreTheSame(t *testing.T) {
	r := newTestRouter(t, clustertest.NewStore(t), Limits{})
	in := r.Below("/at/", "TIME")
	in.Keys("/kv/").Get("/kv/", func(http.ResponseWriter, *http.Request) error { return OK })
	r.Access = acltest.Start(t, "none", acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Read}}))
	for line, code := range map[string]int{
		"GET /at/1/kv/app/a?token=app": 200,
		"GET /at/1/kv/a?token=app":     403,
		"GET /at/1/kv/app/a":           403,
	} {
		if w := do(r, line, nil); w.Code != code {
			t.Errorf("%s = %d %s, want %d", line, w.Code, w.Body, code)
		}
	}
	fromPage := httptest.NewRequest("GET", "http://evil.example/at/1/kv/app/a?token=app", nil)
	fromPage.RemoteAddr = "127.0.0.1:1234"
	w := httptest.NewRecorder()
	if r.ServeHTTP(w, fromPage); w.Code != 403 {
		t.Errorf("a web page reads a key: %d %s", w.Code, w.Body)
	}
}
