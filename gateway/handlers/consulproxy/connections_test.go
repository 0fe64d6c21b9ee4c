package consulproxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits/limitstest"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/tier"
)

const connectionRefusal = "HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\n\r\n" +
	"Your IP is issuing too many concurrent connections, please rate limit your calls\n"

// A fakeAgent serves over pipes, and limits its connections as Consul does. All its data has the index 1, and
// 2 once changed is closed.
type fakeAgent struct {
	limit   int64
	changed chan struct{}

	open, refused, waiting atomic.Int64
	conns                  chan net.Conn
	closed                 chan struct{}
}

func (a *fakeAgent) Addr() net.Addr { return &net.TCPAddr{} }
func (a *fakeAgent) Close() error   { close(a.closed); return nil }

func (a *fakeAgent) Accept() (net.Conn, error) {
	select {
	case conn := <-a.conns:
		return conn, nil
	case <-a.closed:
		return nil, net.ErrClosed
	}
}

func (a *fakeAgent) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	if a.open.Add(1) > a.limit {
		a.open.Add(-1)
		a.refused.Add(1)
		go func() { _, _ = io.WriteString(far, connectionRefusal); far.Close() }()
	} else {
		a.conns <- far
	}
	return near, nil
}

func (a *fakeAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	query := r.URL.Query()
	switch wait, _ := time.ParseDuration(query.Get("wait")); {
	case r.URL.Path == selfPath:
		body = fmt.Appendf(nil, `{"DebugConfig":{"HTTPMaxConnsPerClient":%d}}`, a.limit)
	case r.URL.Path == "/v1/slow":
		time.Sleep(3 * time.Second)
	case r.URL.Path == "/v1/agent/monitor":
		w.(http.Flusher).Flush()
		<-a.changed
	case query.Get("index") == "1" || query.Get("hash") == "1":
		a.waiting.Add(1)
		defer a.waiting.Add(-1)
		select {
		case <-a.changed:
		case <-time.After(wait):
		case <-r.Context().Done():
		}
	}
	header, version := "X-Consul-Index", "1"
	if strings.HasPrefix(r.URL.Path, "/v1/agent/service/") {
		header = "X-Consul-ContentHash"
	}
	select {
	case <-a.changed:
		version = "2"
	default:
	}
	w.Header().Set(header, version)
	_, _ = w.Write(append(body, version...))
}

// withFakeAgent returns a proxy to an agent with a limit on connections. The named limits must be reached.
func withFakeAgent(t *testing.T, limit int64, reached ...string) (*Proxy, *fakeAgent) {
	t.Helper()
	a := &fakeAgent{limit: limit, changed: make(chan struct{}), conns: make(chan net.Conn), closed: make(chan struct{})}
	server := &http.Server{Handler: a, ConnState: func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			a.open.Add(-1)
		}
	}}
	go server.Serve(a)
	p, err := New(&consul.Config{Address: "agent"}, maxBody, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	set := limitstest.Expect(t, reached...)
	p.DeclareLimits(set)
	p.transport = newTransport(&http.Transport{DialContext: a.dial})
	own, err := consul.NewClient(&consul.Config{Address: "agent",
		HttpClient: &http.Client{Transport: &http.Transport{DialContext: a.dial, DisableKeepAlives: true}}})
	if err != nil {
		t.Fatal(err)
	}
	p.LookUpWith(own)
	t.Cleanup(func() {
		synctest.Wait()
		server.Close()
		if recent := set.Recent(); len(recent) != len(reached) {
			t.Errorf("the limits %v were reached, want only %v", recent, reached)
		}
		if c := p.connections; c.short != 0 || len(c.waits) != 0 {
			t.Errorf("%d short requests and %d blocking queries still count", c.short, len(c.waits))
		}
	})
	return p, a
}

// A sendFunc is send or sendRemote.
type sendFunc func(h http.Handler, line, body string, header ...string) *httptest.ResponseRecorder

// watch starts n clients that wait for the agent's change. The function that it returns makes that change, and checks
// that all hear of it within a time.
func watch(t *testing.T, h http.Handler, a *fakeAgent, n int, send sendFunc, path string) (change func(time.Duration)) {
	var clients sync.WaitGroup
	for range n {
		clients.Go(func() {
			if w := send(h, "GET "+path+"&wait=5m", ""); w.Code != 200 || w.Body.String() != "2" {
				t.Errorf("GET %s = %d %q, want the change", path, w.Code, w.Body)
			}
		})
	}
	synctest.Wait()
	return func(within time.Duration) {
		t.Helper()
		began := time.Now()
		close(a.changed)
		if clients.Wait(); time.Since(began) > within {
			t.Errorf("the last client hears of the change after %v, want %v", time.Since(began), within)
		}
	}
}

func wantAtOnce(t *testing.T, h http.Handler, send sendFunc, line string) {
	t.Helper()
	began := time.Now()
	if w := send(h, line, "body"); w.Code != 200 || time.Since(began) > 0 {
		t.Errorf("%s = %d %q after %v, want 200 at once", line, w.Code, w.Body, time.Since(began))
	}
}

func TestShortRequestsNeverWaitBehindBlockingQueries(t *testing.T) {
	tier.CI(t)
	const service, full = "/v1/health/service/a?index=1", "consul_connections"
	for _, tt := range []struct {
		name           string
		limit          int64
		queries        int
		send           sendFunc
		path           string
		waiting        int64
		reached        []string
		hearOfItWithin time.Duration
	}{
		{"a template", 200, 150, send, service, 150, nil, 0},
		{"more than the agent accepts", 200, 300, send, service, 152, []string{full}, pollInterval},
		{"by hash", 200, 200, send, "/v1/agent/service/a?hash=1", 152, []string{full}, pollInterval},
		{"a raised limit", 1000, 300, send, service, 300, nil, 0},
		{"a lowered limit", 60, 100, send, service, 12, []string{full}, pollInterval},
		{"remote", 200, 100, sendRemote, "/v1/session/info/a?index=1", 16, []string{"session_queries"}, pollInterval},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, a := withFakeAgent(t, tt.limit, tt.reached...)
				h := mounted(p)
				change := watch(t, h, a, tt.queries, tt.send, tt.path)
				time.Sleep(5 * pollInterval / 2)
				wantAtOnce(t, h, send, "PUT /v1/agent/check/pass/a?index=1x")
				wantAtOnce(t, h, send, "GET /v1/catalog/nodes?index=0")
				wantAtOnce(t, h, sendRemote, "PUT /v1/session/renew/a")
				wantAtOnce(t, h, sendRemote, "GET /v1/session/list")
				if a.waiting.Load() != tt.waiting || a.refused.Load() > 0 {
					t.Errorf("the agent holds %d queries and has refused %d connections, want %d and none",
						a.waiting.Load(), a.refused.Load(), tt.waiting)
				}
				change(tt.hearOfItWithin)
			})
		})
	}
}

// Blocking queries make room before the agent has to refuse anybody, and return afterwards.
func TestBurstOfShortRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a := withFakeAgent(t, 200, "consul_connections")
		h := mounted(p)
		change := watch(t, h, a, 150, send, "/v1/catalog/nodes?index=1")
		var burst sync.WaitGroup
		for range maxRequests {
			burst.Go(func() {
				if w := send(h, "GET /v1/slow", ""); w.Code != 200 {
					t.Errorf("a short request = %d %q", w.Code, w.Body)
				}
			})
			synctest.Wait()
		}
		if free := a.limit - a.open.Load(); free < othersConnections || a.refused.Load() > 0 {
			t.Errorf("%d connections are left for others, and %d were refused", free, a.refused.Load())
		}
		burst.Wait()
		time.Sleep(3 * pollInterval / 2)
		if a.waiting.Load() != 150 {
			t.Errorf("after the burst, the agent holds %d queries, want all", a.waiting.Load())
		}
		change(0)
	})
}

func TestOtherProgramsHaveTakenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a := withFakeAgent(t, 200, "consul_connections")
		h := mounted(p)
		change := watch(t, h, a, 100, send, "/v1/catalog/nodes?index=1")
		a.open.Add(100)
		if w := send(h, "PUT /v1/agent/check/update/a", "body"); w.Code != 200 || w.Body.String() != "body1" {
			t.Errorf("a write = %d %q, want it to arrive with its body", w.Code, w.Body)
		}
		a.open.Add(-100)
		time.Sleep(limitMemory + 3*pollInterval/2)
		if a.waiting.Load() != 100 {
			t.Errorf("once the others are gone, the agent holds %d queries, want all", a.waiting.Load())
		}
		change(0)
	})
}

func TestPollingLastsAsLongAsTheClientWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 10, "consul_connections")
		for _, wait := range []time.Duration{100 * time.Millisecond, 4500 * time.Millisecond} {
			began := time.Now()
			resp, err := p.Send(httptest.NewRequest("GET", fmt.Sprint("/v1/kv/a?index=1&wait=", wait), nil))
			if err != nil {
				t.Fatal(err)
			}
			if discard(resp); resp.StatusCode != 200 || time.Since(began) != wait {
				t.Errorf("a query = %d after %v, want 200 after %v", resp.StatusCode, time.Since(began), wait)
			}
		}
	})
}

func TestStreamsHoldNoPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a := withFakeAgent(t, 200)
		h := mounted(p)
		change := watch(t, h, a, maxRequests, send, "/v1/agent/monitor?loglevel=info")
		wantAtOnce(t, h, send, "PUT /v1/agent/check/pass/a")
		change(0)
	})
}

func TestAgentRefusesAllConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := withFakeAgent(t, 0, "consul_connections")
		began := time.Now()
		w := send(mounted(p), "PUT /v1/x", "body")
		if w.Code != 500 || !strings.Contains(w.Body.String(), "http_max_conns") || time.Since(began) != stallTime {
			t.Errorf("a write = %d %q after %v, want the limit's name after %v", w.Code, w.Body, time.Since(began),
				stallTime)
		}
		_, err := p.Send(httptest.NewRequest("PUT", "/v1/kv/a", nil))
		if err == nil || httpapi.ProblemOf(err).Unknown || httpapi.ProblemOf(err).Outcome != httpapi.Overloaded {
			t.Errorf("Send = %#v, want overloaded, and no effect", err)
		}
	})
}

// The agent's refusal may come before the request is written, while it is written, or afterwards.
func TestRefusalIsRecognizedWheneverItComes(t *testing.T) {
	const warning = "HTTP/1.1 429 Too Many Requests\r\nContent-Length: 7\r\n\r\nwarning"
	for _, tt := range []struct {
		name, response string
		read           int64 // bytes of the request that the agent reads first; all if negative
		want           error
	}{
		{"before", connectionRefusal, 0, errRefused},
		{"during", connectionRefusal, 10_000, errRefused},
		{"after", connectionRefusal, -1, errRefused},
		{"another 429", warning, -1, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				if tt.read < 0 {
					r, _ := http.ReadRequest(bufio.NewReader(far))
					_, _ = io.Copy(io.Discard, r.Body)
				}
				_, _ = io.CopyN(io.Discard, far, tt.read)
				_, _ = io.WriteString(far, tt.response)
				far.Close()
			}()
			transport := newTransport(&http.Transport{
				DialContext: func(context.Context, string, string) (net.Conn, error) { return near, nil }})
			// This lets the transport read what the agent has sent, before it writes.
			ctx := httptrace.WithClientTrace(t.Context(),
				&httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { synctest.Wait() }})
			body := strings.NewReader(strings.Repeat("v", 1<<20))
			r, _ := http.NewRequestWithContext(ctx, "PUT", "http://agent/", body)
			resp, err := transport.RoundTrip(r)
			if err == nil {
				discard(resp)
			}
			if !errors.Is(err, tt.want) {
				t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
			}
		})
	}
}

// The fakes above rest on two facts: how a real agent names its limit, and how it refuses a connection.
func TestRealAgentsLimit(t *testing.T) {
	const limit = 20
	agent := consultest.StartWith(t, fmt.Sprintf("limits { http_max_conns_per_client = %d }", limit))
	c := newConnections()
	consultest.Await(t, "the agent names its limit", func() bool {
		c.asked = time.Time{}
		c.learnLimit(t.Context(), agent.Client)
		return c.accepted == limit
	})
	transport := newTransport(new(http.Transport))
	defer transport.CloseIdleConnections()
	consultest.Await(t, "the agent refuses a connection", func() bool {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", "http://"+agent.Addr+"/v1/status/leader", nil)
		resp, err := transport.RoundTrip(r)
		if err == nil { // the unread response keeps its connection
			t.Cleanup(func() { resp.Body.Close() })
		}
		return errors.Is(err, errRefused)
	})
}
