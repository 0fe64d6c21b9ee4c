package consulproxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/integration/harness/consultest"
)

const maxBody = 1000

// through returns a router with nothing but a proxy to the agent at address.
func through(t *testing.T, address string) *httpapi.Router {
	t.Helper()
	config := consul.DefaultConfig()
	config.Address = address
	p, err := New(config, maxBody, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.transport.(*http.Transport).CloseIdleConnections)
	return mounted(p)
}

func mounted(h http.Handler) *httpapi.Router {
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	r.Get("/ring", func(http.ResponseWriter, *http.Request) error { return httpapi.NoRing })
	Mount(r, h)
	return r
}

func send(h http.Handler, line, body string, header ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(line, " ")
	ctx, cancel := context.WithCancel(context.Background()) // as a server does
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	r.RemoteAddr, r.Host = "127.0.0.1:1234", "localhost:8001"
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// An agent that has ACLs gives requests without a token its own. That must not reach anybody.
func TestTokens(t *testing.T) {
	var got http.Header
	agent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got = r.Header
	}))
	defer agent.Close()
	t.Setenv("CONSUL_HTTP_TOKEN", "the-gateways-own")
	t.Setenv("CONSUL_HTTP_AUTH", "the:gateways")
	h := through(t, agent.URL)
	for _, tt := range []struct{ header, value, want string }{
		{"Accept", "*/*", "anonymous"},
		{"X-Consul-Token", "mine", "mine"},
		{"X-Consul-Token", "", "anonymous"},
		{"Authorization", "bearer mine", "mine"},
		{"Authorization", "Bearer \u00a0", "anonymous"}, // Consul finds an empty token here
		{"Authorization", "Basic abc", "anonymous"},
		{"Connection", "X-Consul-Token", "anonymous"}, // names a header that a proxy leaves out
	} {
		got = nil
		send(h, "GET /v1/agent/self", "", tt.header, tt.value)
		if token := got.Get("X-Consul-Token"); token != tt.want {
			t.Errorf("with %s: %s, Consul gets the token %q, want %q",
				tt.header, tt.value, token, tt.want)
		}
	}
}

// What is written to Consul's own KV store is lost to ringkv's users.
func TestNothingSlipsIntoConsulsKV(t *testing.T) {
	h := mounted(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTeapot)
	}))
	for path, want := range map[string]int{
		"/v1/agent/self": 418, "/v1/kvs": 418, "/v1/txns": 418, "/ui": 418, "/ui/dc1/kv": 418,
		"/v1/health/service/a%2Fb": 418,
		"/v1/kv/a":                 400, "/v1/txn": 400, // if ringkv's own routes are missing
		"/v1/%6bv/a": 400, "/v1/%6Bv": 400, "/%761/kv/a": 400, "/v1/%74xn": 400, "/v1/txn/": 400,
		"/v1/kv%2Fa": 400, "/v1%2Fkv/a": 400, "/v1/%2Fkv/a": 400, "/v1/%2e/kv/a": 400,
		"/v1/agent/%2e%2e/kv/a": 400, "/v1/%6bv/a/%2e%2e/%2e%2e/agent": 400,
		"//v1/kv/a": 307, "/v1//kv/a": 307, "/v1/agent/../kv/a": 307, "/ui/../v1/kv/a": 307,
		"/": 404, "/uis": 404, "/v1": 404, "/kv/a": 404, "/v1/../ring": 404,
	} {
		w := send(h, "PUT http://localhost"+path, "value")
		if w.Code != want {
			t.Errorf("PUT %s = %d %s, want %d", path, w.Code, w.Body, want)
		}
		if to := w.Header().Get("Location"); want == 307 && to != "/v1/kv/a" {
			t.Errorf("PUT %s leads to %s, want /v1/kv/a", path, to)
		}
	}
}

func TestRefusals(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	h := through(t, agent.URL)
	want := func(what string, w *httptest.ResponseRecorder, code int, text string) {
		t.Helper()
		kind := w.Header().Get("Content-Type")
		if w.Code != code || !strings.Contains(w.Body.String(), text) ||
			(code != 200 && kind != "text/plain; charset=utf-8") {
			t.Errorf("%s = %d %s %q, want %d %q", what, w.Code, kind, w.Body, code, text)
		}
	}
	want("a PUT", send(h, "PUT /v1/x", strings.Repeat("v", maxBody)), 200, "")
	want("a large PUT", send(h, "PUT /v1/x", strings.Repeat("v", maxBody+1)), 413, "too large")
	r := httptest.NewRequest("GET", "/v1/agent/members", nil)
	r.RemoteAddr = "10.0.0.7:1234"
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	want("a request from elsewhere", w, 403, "ask a Consul agent")
	want("a request through a proxy", send(h, "GET /v1/x", "", "X-Forwarded-For", "10.0.0.7"), 403,
		"ask a Consul agent")
	if w := send(h, "PUT /v1/x", "", "Origin", "http://evil.example"); w.Code != 403 {
		t.Errorf("a web page of another site gets %d, want 403", w.Code)
	}
	for _, line := range []string{
		"GET /v1/snapshot?stale", "PUT /v1/snapshot", "GET /v1/%73napshot",
	} {
		want(line, send(h, line, ""), 501, "ringkv backup")
		want(line, send(h, line, ""), 501, agent.URL)
	}
	want("without Consul", send(mounted(nil), "GET /ui/", ""), 501, "-nodes")
	agent.Close()
	want("with a dead agent", send(h, "GET /v1/x", ""), 500, "set CONSUL_HTTP_ADDR")
}

// While all permits are taken, another request waits for stallTime, and is then refused. A session is renewed at once.
func TestRequestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 200, "consul_requests")
		p.local.TryAcquire(maxRequests)
		began := time.Now()
		w := send(mounted(p), "GET /v1/x", "")
		if w.Code != 500 || !strings.Contains(w.Body.String(), "too many") || time.Since(began) != stallTime {
			t.Errorf("one more = %d %s after %v, want 500 after %v", w.Code, w.Body, time.Since(began), stallTime)
		}
		wantAtOnce(t, mounted(p), send, "PUT /v1/session/renew/a")
	})
}

func TestLargeBodiesArriveWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 200)
		p.maxBody = 2 * maxBuffered
		for size, code := range map[int]int{maxBuffered: 200, 2 * maxBuffered: 200, 2*maxBuffered + 1: 413} {
			w := send(mounted(p), "PUT /v1/x", strings.Repeat("v", size))
			if w.Code != code || (code == 200 && w.Body.Len() != size+1) {
				t.Errorf("%d bytes: %d with %d bytes, want %d", size, w.Code, w.Body.Len(), code)
			}
		}
	})
}

func TestAgentAtAUnixSocketOrBehindAPrefix(t *testing.T) {
	show := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.URL.EscapedPath()+"?"+r.URL.RawQuery)
	})
	t.Chdir(t.TempDir()) // the path of a socket must be short
	const socket = "./consul.sock"
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	agent := httptest.NewUnstartedServer(show)
	agent.Listener = l
	agent.Start()
	defer agent.Close()
	plain := httptest.NewServer(show)
	defer plain.Close()
	for address, want := range map[string]string{
		"unix://" + socket:    "/v1/a%2Fb?c;d",
		plain.URL + "/consul": "/consul/v1/a%2Fb?c;d",
	} {
		if w := send(through(t, address), "GET /v1/a%2Fb?c;d", ""); w.Body.String() != want {
			t.Errorf("the agent at %s sees %q, want %q", address, w.Body, want)
		}
	}
}

// lateWriter takes down by when the answer has to be out.
type lateWriter struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *lateWriter) SetWriteDeadline(t time.Time) error { w.deadline = t; return nil }

func TestTimeForAnswersBeginsWithThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := New(consul.DefaultConfig(), maxBody, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		p.transport = roundTrip(func(r *http.Request) (*http.Response, error) {
			time.Sleep(10 * time.Minute)
			return &http.Response{StatusCode: 200, Body: http.NoBody, Request: r}, nil
		})
		r := httptest.NewRequestWithContext(t.Context(), "GET",
			"/v1/catalog/nodes?index=7&wait=10m", nil)
		r.RemoteAddr, r.Host = "[::1]:1234", "localhost"
		w := &lateWriter{ResponseRecorder: httptest.NewRecorder()}
		mounted(p).ServeHTTP(w, r)
		if left := time.Until(w.deadline); w.Code != 200 || left != 30*time.Second {
			t.Errorf("after 10 minutes: %d with %v left, want 200 with 30s", w.Code, left)
		}
	})
}

func TestTheAgentNamesItsRateLimit(t *testing.T) {
	for limits, want := range map[string]consulapi.RateLimit{
		"limits {}": {},
		"limits { rpc_rate = 50, rpc_max_burst = 70 }": {PerSecond: 50, Burst: 70},
	} {
		p := &Proxy{own: consultest.StartWith(t, limits).Client}
		if got := p.RateLimit(t.Context()); got != want {
			t.Errorf("with %s, RateLimit = %+v, want %+v", limits, got, want)
		}
	}
}

func TestRealConsul(t *testing.T) {
	agent := consultest.StartACL(t)
	h := through(t, agent.Addr)
	w := send(h, "GET /ui/", "")
	if w.Code != 200 || !strings.Contains(w.Body.String(), "<title>Consul") {
		t.Errorf("GET /ui/ = %d %.100q, want Consul's UI", w.Code, w.Body)
	}
	if w := send(h, "GET /ui", ""); w.Code/100 != 3 || w.Header().Get("Location") != "/ui/" {
		t.Errorf("GET /ui = %d %v, want a redirect to /ui/", w.Code, w.Header())
	}
	for token, want := range map[string]int{"": 403, consultest.Root: 200} {
		w := send(h, "GET /v1/agent/self", "", "X-Consul-Token", token)
		if w.Code != want {
			t.Errorf("GET /v1/agent/self with token %q = %d %.100q, want %d",
				token, w.Code, w.Body, want)
		}
	}
}

// Whoever is refused with a body still to send gets the whole answer.
func TestRefusalsAreWhole(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := httpapi.NewServer(mounted(nil), slog.New(slog.DiscardHandler))
	go httpapi.ServeWithin(server, l, httpapi.Capacity{Conns: 10, Files: limits.MaxFiles()})
	defer server.Close()
	for path, want := range map[string]int{"/v1/%6Bv/a": 400, "/v1/session/create": 501} {
		r, err := http.NewRequest("PUT", "http://"+l.Addr().String()+path, strings.NewReader("1"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != want || len(body) == 0 {
			t.Errorf("PUT %s = %d %q, %v, want a whole %d", path, resp.StatusCode, body, err, want)
		}
	}
}
