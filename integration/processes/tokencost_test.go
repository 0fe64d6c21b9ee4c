//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// countCalls returns the address of a proxy to Consul, which counts the calls that carry a token.
func countCalls(t *testing.T, consul *consultest.Agent, token string, calls *atomic.Int64) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: consul.Addr})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Consul-Token") == token {
			calls.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// A client like Vault has one prefix rule, and sends keys that the gateway has never seen.
func TestATokenCostsByItsRules(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	consul := consultest.StartACL(t)
	const rules = `key_prefix "vault/" { policy = "write" }`
	vault, newcomer := consul.Grant(rules), consul.Grant(rules)
	var calls atomic.Int64
	const root = "CONSUL_HTTP_TOKEN=" + consultest.Root
	proxy := countCalls(t, consul, vault.SecretID, &calls)
	c := NewCluster(t, Options{Consul: consul, Nodes: 1, Replicas: 1, NodeEnv: []string{root},
		GatewayEnv: []string{root, "RINGKV_TRUST=none", "CONSUL_HTTP_ADDR=" + proxy}})
	addr, token := c.Address(t, "g1"), tokenHeader(vault)
	session, _, err := consul.Client.Session().CreateNoChecks(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	useNewKey := func(i int) {
		t.Helper()
		folder := fmt.Sprintf("vault/logical/%d/", i)
		c.expect(t, addr, question{token, "GET /v1/kv/" + folder + "secret", 404})
		fenced := fmt.Sprintf(`[{"KV":{"Verb":"check-session","Key":"vault/core/lock","Session":%q}},`+
			`{"KV":{"Verb":"set","Key":"%ssecret"}}]`, session, folder)
		if r := c.client.Do(t.Context(), "PUT", addr, "/v1/txn", &fenced, token); r.Status != 200 {
			t.Fatalf("a fenced write in %s = %v", folder, r)
		}
		c.expect(t, addr, question{token, "GET /v1/kv/" + folder + "?keys&separator=/", 200})
	}

	began := time.Now()
	c.expect(t, addr, question{token, "PUT /v1/kv/vault/core/lock?acquire=" + session, 200})
	for i := range 500 {
		useNewKey(i)
	}
	t.Logf("%d calls to Consul for 500 new keys", calls.Load())
	// However many keys are used, the agent gets a call every 3 seconds, and the servers two at most every 30.
	took := time.Since(began)
	if renewals := int64(took/(3*time.Second) + 2*(took/(30*time.Second))); calls.Load() > 10+renewals {
		t.Errorf("want 10 at most, and %d renewals", renewals)
	}
	c.expect(t, addr, question{token, "GET /v1/kv/vault", 403})

	consul.Pause()
	load.Eventually(t, patience, "the gateway notices the outage", func() error {
		c.expect(t, addr, question{token, "GET /kv/other", 503})
		if r := c.ask(t, addr, "", "GET /status"); !strings.Contains(r.Text, "During the outage") {
			return fmt.Errorf("its status is %v", r)
		}
		return nil
	})
	useNewKey(500)

	// With a token that has no decision, requests to /kv/ fail at once, while one to /v1/ waits for Consul.
	var late sync.WaitGroup
	late.Go(func() { c.expect(t, addr, question{tokenHeader(newcomer), "GET /v1/kv/vault/core/lock", 200}) })
	for range 20 {
		c.expect(t, addr, question{tokenHeader(newcomer), "GET /kv/vault/core/lock", 503})
	}
	consul.Resume()
	late.Wait()
}
