package httpapi

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/integration/harness/clustertest"
)

// newConsul returns one that knows the token "app", which may write app/ and read doc/.
func newConsul() *acltest.Consul {
	return acltest.NewConsul(map[string]acltest.Rules{
		"app": {"app/": consulacl.Write, "doc/": consulacl.Read}})
}

func TestRightsOfRequestsForKeys(t *testing.T) {
	r := newTestRouter(t, clustertest.NewStore(t), Limits{})
	r.Access = acltest.Start(t, "none", newConsul())
	left := func(http.ResponseWriter, *http.Request) error { return nil }
	r.Operators().Handle("POST", "/leave", left)
	const app = "X-Consul-Token: app"
	for _, tt := range []struct {
		line, header string
		code         int
		detail       string // a part of the answer
	}{
		{"PUT /kv/app/a", app, 200, ""},
		{"GET /kv/app/a", app, 200, ""},
		{"GET /kv/app/a", "Authorization: Bearer app", 200, ""},
		{"GET /kv/app/a", "Authorization: bearer  app ", 200, ""},
		{"GET /kv/app/a?token=app", "", 200, ""},
		{"GET /kv/app/a?%74oken=%61pp", "", 200, ""},
		{"GET /kv/app/a?token=", app, 200, ""},
		{"GET /kv/app/a?token=x", app, 403, "doesn't know this token"}, // as Consul: the query wins
		{"GET /kv/app/a?token=%00", app, 400, "character"},
		{"GET /kv/app/a?token=%20", app, 403, "needs a Consul token"},
		{"GET /kv/app/a", "Authorization: Basic app", 403, "needs a Consul token with key:read on"},
		{"GET /kv/app/a", "", 403, `"needs":"key:read on this key"`},
		{"GET /kv/app/a", "X-Consul-Token: " + strings.Repeat("x", 10<<10), 403, "doesn't know"},
		{"GET /kv/doc/a", app, 404, ""},
		{"PUT /kv/doc/a", app, 403, `key \"doc/a\" { policy = \"write\" }`},
		{"DELETE /kv/doc/a", app, 403, `"key":"doc/a"`},
		{"GET /kv/a", app, 403, "the token lacks key:read on this key"},
		{"HEAD /kv/a", app, 403, ""},
		{"GET /kv/a?raw", app, 403, ""},
		{"GET /kv/a?stale", app, 403, ""},
		{"GET /kv/a", app + "\nIf-None-Match: *", 403, ""},
		{"GET /kv/app%2Fa", app, 200, ""},
		{"GET /kv/app/../a", app, 400, "bad_key"},
		{"GET /kv/app", app, 403, ""},
		{"PUT /kv/app/a?recurse", app, 501, ""},
		{"POST /leave", app, 403, "key:write on ringkv/placement"},
		{"POST /leave", "", 403, "CONSUL_HTTP_TOKEN"},
		{"POST /leave", "X-Consul-Token: x", 403, "doesn't know this token"},
		{"GET /kv/app/a", app + "\nOrigin: http://evil.example\nX-Forwarded-For: 127.0.0.1", 200, ""},
	} {
		var body *string
		if strings.HasPrefix(tt.line, "PUT") {
			body = text("v")
		}
		var headers []string
		if tt.header != "" {
			headers = strings.Split(tt.header, "\n")
		}
		w := do(r, tt.line, body, headers...)
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.detail) {
			t.Errorf("%s with %.50s = %d %s, want %d with %s", tt.line, tt.header, w.Code, w.Body, tt.code,
				tt.detail)
		}
		if strings.Contains(w.Body.String(), strings.Repeat("x", 100)) {
			t.Errorf("%s repeats the token", tt.line)
		}
	}
	if w := do(r, "PUT /kv/a", text("v"), app); w.Header().Get("Connection") != "close" {
		t.Error("the body of a refused PUT is waited for")
	}
}

func TestWhoNeedsNoToken(t *testing.T) {
	for _, tt := range []struct {
		trust, from, host, header string
		code                      int
		detail                    string
	}{
		{"any", "10.0.0.7:1", "x", "", 404, ""},
		{"loopback", "127.0.0.1:1", "localhost:8001", "", 404, ""},
		{"loopback", "[::1]:1", "[::1]:8001", "", 404, ""},
		{"loopback", "127.0.0.1:1", "localhost", "X-Forwarded-For", 403, "through a proxy"},
		{"loopback", "[::1]:1", "localhost", "X-Forwarded-For", 403, "send it to the server directly"},
		{"loopback", "127.0.0.1:1", "evil.example", "", 403, "web page"},
		{"loopback", "127.0.0.1:1", "proxy.example", "X-Forwarded-For", 403, "needs a Consul token"},
		{"loopback", "127.0.0.1:1", "evil.example", "X-Forwarded-For Accept-Language", 403, "could have made up"},
		{"any", "127.0.0.1:1", "evil.example", "X-Forwarded-For", 403, "could have made up"},
		{"loopback", "10.0.0.7:1", "x", "", 403, "needs a Consul token"},
		{"loopback", "10.0.0.7:1", "localhost", "X-Forwarded-For", 403, "needs a Consul token"},
		{"10.0.0.0/8", "10.0.0.7:1", "10.0.0.1:8001", "", 404, ""},
		{"10.0.0.0/8", "10.0.0.7:1", "10.0.0.1:8001", "X-Forwarded-For", 404, ""},
		{"10.0.0.0/8", "10.0.0.7:1", "ringkv.prod.svc:8001", "", 404, ""}, // as in Kubernetes
		{"10.0.0.0/8", "10.0.0.7:1", "kv.example:8001", "Accept-Language", 404, ""},
		{"10.0.0.0/8", "10.0.0.7:1", "10.0.0.1:8001", "Accept-Language", 404, ""},
		{"10.0.0.0/8", "10.0.0.7:1", "evil.example:8001", "Accept-Language", 403, "-host-names"},
		{"10.0.0.0/8", "127.0.0.1:1", "localhost", "", 403, "needs a Consul token"},
		{"none", "127.0.0.1:1", "localhost", "", 403, "needs a Consul token"},
	} {
		r := newTestRouter(t, clustertest.NewStore(t), Limits{})
		r.Names = []string{"kv.example"}
		r.Access = acltest.Start(t, tt.trust, newConsul())
		req := httptest.NewRequest("GET", "/kv/a", nil)
		req.RemoteAddr, req.Host = tt.from, tt.host
		for header := range strings.FieldsSeq(tt.header) {
			req.Header.Set(header, "127.0.0.1")
		}
		w := httptest.NewRecorder()
		TrustLoopback(r, tt.trust != "10.0.0.0/8").ServeHTTP(w, req)
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.detail) {
			t.Errorf("%+v: %d %s", tt, w.Code, w.Body)
		}
	}
}

// Others can read a token on its way, unless it comes by TLS.
func TestTokensComeByTLS(t *testing.T) {
	r := newTestRouter(t, clustertest.NewStore(t), Limits{})
	r.Access = acltest.Start(t, "none", newConsul())
	r.HTTPS = true
	for from, code := range map[string]int{"10.0.0.7:1": 403, "127.0.0.1:1": 404} {
		req := httptest.NewRequest("GET", "/kv/app/a", nil)
		req.RemoteAddr, req.Host = from, "localhost"
		req.Header.Set("X-Consul-Token", "app")
		w := httptest.NewRecorder()
		if r.ServeHTTP(w, req); w.Code != code {
			t.Errorf("from %s: %d %s, want %d", from, w.Code, w.Body, code)
		}
	}
	if w := do(r, "GET https://x/kv/app/a", nil, "X-Consul-Token: app"); w.Code != 404 {
		t.Errorf("by TLS: %d %s, want 404", w.Code, w.Body)
	}
}

// Consul's clients don't retry, so their requests wait for Consul. Others hear at once that it is away.
func TestOnlyConsulsRoutesWaitForConsul(t *testing.T) {
	r := newTestRouter(t, clustertest.NewStore(t), Limits{})
	synctest.Test(t, func(t *testing.T) {
		c := newConsul()
		r.Access, r.StallTimeout = acltest.Start(t, "none", c), ConsulPatience
		synctest.Wait()
		c.End()
		for path, waits := range map[string]bool{"/v1/kv/app/a": true, "/v1/txn": true, "/kv/v1/a": false} {
			began := time.Now()
			client, err := r.Client(httptest.NewRequest("GET", path+"?token=app", nil))
			if err == nil {
				err = client.Valid(t.Context())
			}
			if took := time.Since(began); !errors.Is(err, consulacl.ErrNotKnown) || (took > 0) != waits {
				t.Errorf("%s: %v after %v, want a wait: %v", path, err, took, waits)
			}
		}
	})
}

func TestConsulDoesNotSay(t *testing.T) {
	r := newTestRouter(t, clustertest.NewStore(t), Limits{})
	c := newConsul()
	r.Access = acltest.Start(t, "none", c)
	do(r, "GET /kv/app/a", nil, "X-Consul-Token: app")
	c.End()
	if w := do(r, "GET /kv/app/b", nil, "X-Consul-Token: app"); w.Code != 404 {
		t.Errorf("while Consul is away, a known token gets %d %s", w.Code, w.Body)
	}
	w := do(r, "GET /kv/app/b", nil, "X-Consul-Token: new")
	if w.Code != 503 || w.Header().Get("Retry-After") != "1" ||
		!strings.Contains(w.Body.String(), `"error":"not_ready"`) {
		t.Errorf("while Consul is away: %d %v %s", w.Code, w.Header(), w.Body)
	}
}
