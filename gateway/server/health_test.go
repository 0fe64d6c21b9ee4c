package server

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/peerauth"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/program"
	"ringkv/gateway/server/internal/status"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

func TestRoutesThatShowTheGateway(t *testing.T) {
	var full atomic.Bool
	var links *wire.Server
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.Path && full.Load() {
			w.Header().Set("Ringkv-Versions", "11-12")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"detail": "any words", "cause": "full"}`)
		} else if r.URL.Path == wire.Path {
			links.ServeHTTP(w, r)
		}
	}))
	addr := node.Listener.Addr().String()
	links = wire.NewServer(wire.ServerOptions{Node: addr}, nil)
	defer links.Close()
	node.Start()
	defer node.Close()
	quiet := slog.New(slog.DiscardHandler)
	source, err := membership.FromList([]string{addr}, membership.Options{Replicas: 1,
		Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{id: "gw-1", Program: &program.Program{Replicas: 1, Service: "ringkv-node",
		Started: time.Now(), Source: source},
		rebalance: status.NewRebalance(nil), cfg: config{version: "dev"}} // a list never changes, so that nobody is asked
	newPool := func() {
		g.Pool = wire.NewPool(wire.PoolOptions{DialTimeout: time.Minute})
		t.Cleanup(g.Pool.Close)
	}
	newPool()
	h := httpapi.NewRouter(prometheus.NewRegistry(), quiet)
	g.mountStatus(h)
	type answer struct {
		code int
		body string // a part of it
	}
	check := func(state string, want map[string]answer) {
		t.Helper()
		for path, a := range want {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if w.Code != a.code || !strings.Contains(w.Body.String(), a.body) {
				t.Errorf("%s: GET %s = %d %s, want %d with %s",
					state, path, w.Code, w.Body, a.code, a.body)
			}
		}
	}
	check("without a ring", map[string]answer{
		"/ring":              {503, `"no_ring"`},
		"/ring/owners?key=a": {503, `"no_ring"`},
		"/ring/owners":       {400, "/ring/owners?key="},
		"/livez":             {200, "ok\n"},
		"/readyz":            {503, "waiting for "},
		"/health-check":      {503, "waiting for "},
		"/status":            {200, `"ring": null`},
	})
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- source.Run(ctx) }()
	for deadline := time.Now().Add(10 * time.Second); source.Waits() != ""; {
		if time.Now().After(deadline) {
			t.Fatal("no ring: " + source.Waits())
		}
		time.Sleep(time.Millisecond)
	}
	check("with a ring", map[string]answer{
		"/ring":                  {200, `"address": "` + addr + `",` + "\n" + `      "zone": ""`},
		"/ring?away":             {200, `"away": []`},
		"/ring?lost":             {200, `"lost": []`},
		"/ring?move":             {200, `"move": null`},
		"/ring/owners?key=a%2Fb": {200, `"key": "a/b"`},
		"/readyz":                {200, "ok\n"},
		"/health-check":          {200, "status: ready\ngateway: gw-1  version: dev\nring: nodes=1 of 1"},
		"/status":                {200, `"passing": 1`},
	})
	full.Store(true)
	newPool()
	for deadline := time.Now().Add(10 * time.Second); g.whyNotReady(ctx) == ""; {
		if time.Now().After(deadline) {
			t.Fatal("it is ready, though its node refuses it")
		}
	}
	check("refused", map[string]answer{
		"/readyz":       {503, "their limit of gateways (see ringkv status): " + addr},
		"/health-check": {503, "nodes refuse this gateway"},
	})
	full.Store(false)
	newPool()
	g.Draining.Store(true)
	check("at its end", map[string]answer{
		"/readyz":       {503, "this gateway is shutting down\n"},
		"/health-check": {503, "this gateway is shutting down\nstatus: draining\n"},
	})
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}

	// Nodes that have a key refuse a gateway until Consul lists its own.
	g.Draining.Store(false)
	source.Members = new(poll.Latest[placement.Snapshot])
	source.Members.Publish(&placement.Snapshot{Members: []placement.Member{{Key: "its key"}}})
	listed := func(context.Context) ([]peerauth.Entry, bool, error) {
		return []peerauth.Entry{{Key: "own key"}}, true, nil
	}
	g.Callers = peerauth.New(peerauth.Options{Own: "own key", Log: quiet, List: listed})
	check("before Consul lists it", map[string]answer{
		"/readyz":       {503, "service:write on ringkv-gateway"},
		"/health-check": {503, "service:write on ringkv-gateway"},
	})
	source.Members.Publish(&placement.Snapshot{Members: []placement.Member{{Key: "its key"}, {}}})
	check("with a node that has no key", map[string]answer{"/readyz": {200, "ok\n"}})
	source.Members.Publish(&placement.Snapshot{Members: []placement.Member{{Key: "its key"}}})
	ctx, stop = context.WithCancel(t.Context())
	go func() { done <- g.Callers.Run(ctx) }()
	if err := g.Callers.AwaitOwn(ctx); err != nil {
		t.Error(err)
	}
	check("once Consul lists it", map[string]answer{"/readyz": {200, "ok\n"}})
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
