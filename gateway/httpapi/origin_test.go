package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/integration/harness/clustertest"
)

// Programs of this machine, and whoever is let in by the network, reach all keys. A page in a
// browser of this machine must not.
func TestWebPagesReachNoKeys(t *testing.T) {
	store := clustertest.NewStore(t)
	const here, away = "127.0.0.1:1234", "10.0.0.7:1234"
	for _, tt := range []struct {
		line, remote, host string
		header, text       string
		code               int
	}{
		{"PUT /kv/a", here, "localhost:8001", "", "", 200},
		{"PUT /kv/a", here, "localhost:8001", "Origin", "http://localhost:8001", 200},
		{"PUT /kv/a", here, "localhost:8001", "Origin", "http://evil.example", 403},
		{"PUT /kv/a", here, "localhost:8001", "Sec-Fetch-Site", "cross-site", 403},
		{"DELETE /kv/a", away, "10.0.0.1:8001", "Origin", "http://evil.example", 403},
		{"OPTIONS /kv/a", here, "localhost:8001", "Origin", "http://evil.example", 405},
		{"GET /kv/a", here, "127.0.0.1:8001", "", "", 200},
		{"GET /kv/a", here, "[::1]:8001", "", "", 200},
		{"GET /kv/a", here, "[::1]", "", "", 200},
		{"GET /kv/a", here, "node0:8001", "", "", 200},
		{"GET /kv/a", here, "ringkv-gateway.service.consul:8001", "", "", 200},
		{"GET /kv/a", here, "KV.example.com.:8001", "", "", 200}, // its own name
		{"GET /kv/a", here, "evil.example:8001", "", "", 403},
		{"GET /kv/a", here, "127.0.0.1.evil.example", "", "", 403},
		{"GET /kv/a", away, "other.example.com", "", "", 200}, // passed on by a load balancer
		{"GET /metrics", here, "evil.example:8001", "", "", 200},
	} {
		r := NewRouter(prometheus.NewRegistry(), quiet())
		r.Names = []string{"kv.example.com"}
		MountKV(r, authz.NewStore(store), Limits{MaxValue: 100, MaxInflight: 1 << 20})
		r.Open.Get("/metrics", Metrics(prometheus.NewRegistry()))
		put := httptest.NewRequest("PUT", "/kv/a", strings.NewReader("value"))
		put.Host = "localhost"
		r.ServeHTTP(httptest.NewRecorder(), put)

		method, path, _ := strings.Cut(tt.line, " ")
		req := httptest.NewRequest(method, path, nil)
		if method == "PUT" {
			req = httptest.NewRequest(method, path, strings.NewReader("value"))
		}
		req.RemoteAddr, req.Host = tt.remote, tt.host
		if tt.header != "" {
			req.Header.Set(tt.header, tt.text)
		}
		w := httptest.NewRecorder()
		r.ServeHTTP(w, req)
		if w.Code != tt.code {
			t.Errorf("%s from %s to %s with %s %q = %d %s, want %d",
				tt.line, tt.remote, tt.host, tt.header, tt.text, w.Code, w.Body, tt.code)
		}
		for name := range w.Header() {
			if strings.HasPrefix(name, "Access-Control-") {
				t.Errorf("%s answers with %s", tt.line, name)
			}
		}
	}
}

// A proxy on this machine is no reason to trust its clients.
func TestFromLoopback(t *testing.T) {
	const here = "127.0.0.1:1234"
	for _, tt := range []struct {
		remote, header string
		minor          int // HTTP/1.1 or 1.0
		want           bool
	}{
		{here, "Accept", 1, true},
		{"[::1]:1234", "X-Consul-Token", 1, true},
		{"10.0.0.7:1234", "Accept", 1, false},
		{here, "Forwarded", 1, false},
		{here, "X-Forwarded-For", 1, false},
		{here, "x-forwarded-proto", 1, false},
		{here, "X-Original-Forwarded-For", 1, false},
		{here, "X-Real-IP", 1, false},
		{here, "True-Client-IP", 1, false},
		{here, "Via", 1, false},
		{here, "Accept", 0, false}, // nginx, unless it is told otherwise
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr, r.ProtoMinor = tt.remote, tt.minor
		r.Header.Set(tt.header, "127.0.0.1")
		var got [2]bool
		for i, trusted := range []bool{true, false} {
			TrustLoopback(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				got[i] = FromLoopback(r)
			}), trusted).ServeHTTP(nil, r)
		}
		if got != [2]bool{tt.want, false} {
			t.Errorf("%+v: from loopback = %v, want %v, and never with -trust-loopback=false",
				tt, got, tt.want)
		}
	}
}

// A proxy may hand on the name by which its clients know it. A web page can send all of this, too.
func TestProxyThatKeepsTheHost(t *testing.T) {
	h := newTestRouter(t, clustertest.NewStore(t), Limits{})
	r := httptest.NewRequest("GET", "/kv/a", nil)
	r.RemoteAddr, r.Host = "127.0.0.1:1234", "kv.example.com"
	r.Header.Set("X-Forwarded-For", "10.0.0.7")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if p := problemIn(t, w); w.Code != 403 || !strings.Contains(p.Detail, "-trust-loopback=false") {
		t.Errorf("GET = %d %+v, want 403 and the flag that helps", w.Code, p)
	}
	w = httptest.NewRecorder()
	TrustLoopback(h, false).ServeHTTP(w, r)
	if w.Code != 404 {
		t.Errorf("GET with -trust-loopback=false = %d %s, want 404", w.Code, w.Body)
	}
}

// Behind a proxy that changes Host, the gateway's own page says what it is. A page of another site
// can't, and where the browser names that site, it counts.
func TestOwnPageBehindAProxy(t *testing.T) {
	h := newTestRouter(t, clustertest.NewStore(t), Limits{})
	const origin, own = "Origin: http://kv.example.com", "Ringkv-Page: true"
	for _, tt := range []struct {
		headers []string
		code    int
	}{
		{[]string{origin}, 403},
		{[]string{origin, own}, 200},
		{[]string{origin, own, "Sec-Fetch-Site: same-origin"}, 200},
		{[]string{origin, own, "Sec-Fetch-Site: cross-site"}, 403},
	} {
		if w := do(h, "PUT /kv/a", text("v"), tt.headers...); w.Code != tt.code {
			t.Errorf("PUT with %v = %d %s, want %d", tt.headers, w.Code, w.Body, tt.code)
		}
	}
}
