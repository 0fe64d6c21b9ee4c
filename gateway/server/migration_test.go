package server

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/internal/ownership"
	"ringkv/gateway/program"
	"ringkv/gateway/settings"
)

// longestPause is the longest time between two queries of watchForOldMovers.
const longestPause = 10 * time.Minute

// A gatewayList is what Consul answers when it is asked for the gateways.
type gatewayList struct {
	gateways       []*api.ServiceEntry
	fails          bool
	filteredByACLs bool
}

// A mockCatalog is the transport of a Consul client. It answers without a network, so that it works in fake time.
type mockCatalog struct {
	mu      sync.Mutex
	list    gatewayList
	queries int
}

func (c *mockCatalog) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queries++
	w, query := httptest.NewRecorder(), r.URL.Query()
	switch {
	case c.list.fails:
		http.Error(w, "No cluster leader", http.StatusInternalServerError)
	case r.URL.Path != "/v1/health/service/ringkv-gateway" || query.Get("filter") != `"owners" not in Service.Meta`:
		http.Error(w, "the mock doesn't know this query", http.StatusBadRequest)
	default:
		w.Header().Set("X-Consul-LastContact", "0") // without it, the client ignores the header about ACLs
		if c.list.filteredByACLs {
			w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
		}
		_ = json.NewEncoder(w).Encode(slices.DeleteFunc(slices.Clone(c.list.gateways), func(e *api.ServiceEntry) bool {
			_, hasOwners := e.Service.Meta["owners"]
			return hasOwners || query.Has("passing") && e.Checks.AggregatedStatus() != api.HealthPassing
		}))
	}
	return w.Result(), nil
}

// serveFor answers with list while some fake time passes, and returns the number of queries in that time.
func (c *mockCatalog) serveFor(d time.Duration, list gatewayList) (queries int) {
	c.mu.Lock()
	c.list, c.queries = list, 0
	c.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.queries
}

// registeredGateway returns a registration whose checks pass, except those that are named.
func registeredGateway(id string, meta map[string]string, failing ...string) *api.ServiceEntry {
	e := &api.ServiceEntry{Service: &api.AgentService{ID: id, Meta: meta}}
	for _, name := range []string{"http", "ttl"} {
		check := &api.HealthCheck{CheckID: id + ":" + name, Status: api.HealthPassing}
		if slices.Contains(failing, name) {
			check.Status = api.HealthCritical
		}
		e.Checks = append(e.Checks, check)
	}
	return e
}

// withMockCatalog runs test in fake time, with a gateway whose Consul answers with list at first.
func withMockCatalog(t *testing.T, list gatewayList, test func(*testing.T, *gateway, *mockCatalog)) {
	catalog := &mockCatalog{list: list}
	client, err := api.NewClient(&api.Config{Address: "consul.invalid", HttpClient: &http.Client{Transport: catalog}})
	if err != nil {
		t.Fatal(err)
	}
	// A program listens for signals, which it can't do in fake time.
	p, err := program.New(t.Context(), settings.Flags{Addr: "127.0.0.1:0", Replicas: 1, Service: "ringkv-node"},
		slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p.Consul = &settings.Consul{Client: client}
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			var err error
			if p.End(&err); err != nil {
				t.Errorf("the gateway has failed: %v", err)
			}
		}()
		test(t, &gateway{Program: p, cfg: config{fromConsul: ownership.Folders{"app/"}}}, catalog)
	})
}

func TestMoversOutlastLeasesOnlyOnceConsulListsNoOldGateway(t *testing.T) {
	recent := registeredGateway("recent", map[string]string{program.OwnersMeta: "hash"})
	old, unhealthy := registeredGateway("old", nil), registeredGateway("unhealthy", nil, "http")
	ended := registeredGateway("ended", nil, "http", "ttl")
	for name, doubtful := range map[string]gatewayList{
		"an old gateway runs":            {gateways: []*api.ServiceEntry{recent, ended, old}},
		"an old gateway fails one check": {gateways: []*api.ServiceEntry{recent, unhealthy}},
		"Consul fails":                   {fails: true},
		"ACLs hide gateways":             {filteredByACLs: true},
	} {
		t.Run(name, func(t *testing.T) {
			withMockCatalog(t, doubtful, func(t *testing.T, g *gateway, catalog *mockCatalog) {
				allRecent := g.watchForOldMovers()
				// Once the backoff has grown, the mean pause is half of the longest, which makes 288 queries a day.
				if n := catalog.serveFor(24*time.Hour, doubtful); allRecent() || n < 144 || n > 1000 {
					t.Fatalf("after a day and %d queries, the result is %t. Want 144 to 1000, and false", n, allRecent())
				}
				upgraded := gatewayList{gateways: []*api.ServiceEntry{recent, ended}}
				if n := catalog.serveFor(longestPause, upgraded); !allRecent() || n != 1 {
					t.Fatalf("after %d queries without an old gateway, the result is %t. Want 1, and true", n, allRecent())
				}
				if n := catalog.serveFor(2*longestPause, doubtful); !allRecent() || n != 0 {
					t.Errorf("after %d more queries, the result is %t. Want 0, and true", n, allRecent())
				}
			})
		})
	}
}

func TestAGatewayEndsWhileItWatchesForOldMovers(t *testing.T) {
	withMockCatalog(t, gatewayList{fails: true}, func(_ *testing.T, g *gateway, _ *mockCatalog) {
		g.watchForOldMovers()
		synctest.Wait()
	})
}

func TestWithoutFromConsulAGatewayDoesNotAskForOldMovers(t *testing.T) {
	withMockCatalog(t, gatewayList{}, func(t *testing.T, g *gateway, catalog *mockCatalog) {
		g.cfg.fromConsul = nil
		allRecent := g.watchForOldMovers()
		if synctest.Wait(); catalog.queries != 0 || allRecent() {
			t.Errorf("after %d queries, the result is %t. Want 0, and false", catalog.queries, allRecent())
		}
	})
}
