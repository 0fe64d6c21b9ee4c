//go:build integration && linux

package processes

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const fleetRules = `
	key_prefix "app/" { policy = "read" }
	key_prefix "app/secret/" { policy = "deny" }`

// packagedToken returns the variable with a new token that has the package's policy for "nodes" or "gateways".
func packagedToken(t *testing.T, consul *consultest.Agent, programs string) string {
	return "CONSUL_HTTP_TOKEN=" + consul.Grant(documentedRules(t, programs)).SecretID
}

func TestATokenCostsByItsRules(t *testing.T) {
	t.Parallel()
	consul := consultest.StartACL(t)
	reader, newcomer := consul.Grant(fleetRules), consul.Grant(fleetRules)
	var calls atomic.Int64
	link := newConsulLink(t, consul.Addr, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Consul-Token") == reader.SecretID || strings.Contains(r.URL.Path, reader.AccessorID) {
				calls.Add(1)
			}
			next.ServeHTTP(w, r)
		})
	})
	c := NewCluster(t, Options{Consul: consul, Nodes: 1, Replicas: 1, NodeEnv: []string{packagedToken(t, consul, "nodes")},
		GatewayEnv: []string{packagedToken(t, consul, "gateways"), "CONSUL_HTTP_ADDR=" + link.addr}})
	addr, token := c.Address(t, "g1"), tokenHeader(reader)
	var sets []string
	for i := range 1000 {
		sets = append(sets, fmt.Sprintf(`{"KV":{"Verb":"set","Key":"app/%d"}}`, i))
	}
	for some := range slices.Chunk(sets, 125) {
		body := "[" + strings.Join(some, ",") + "]"
		if r := c.client.Do(t.Context(), "PUT", addr, "/v1/txn", &body, "X-Consul-Token: "+consultest.Root); r.Status != 200 {
			t.Fatalf("store the keys: %v", r)
		}
	}

	began := time.Now()
	for i := range 1000 {
		c.expect(t, addr, question{token, fmt.Sprint("GET /v1/kv/app/", i), 200})
	}
	c.expect(t, addr, question{token, "GET /v1/kv/app/?recurse", 200}, question{token, "GET /list/app/", 200})
	t.Logf("%d calls to Consul for 1,000 reads and two lists", calls.Load())
	if renewals := int64(time.Since(began) / (20 * time.Second)); calls.Load() > 2+renewals {
		t.Errorf("want 2, and %d renewals", renewals)
	}
	if r := c.ask(t, addr, "", "GET /cluster"); r.Status != 200 || strings.Contains(r.Text, "key by key") {
		t.Errorf("with the packaged policies, the status is %v", r)
	}

	consul.Pause()
	var longest time.Duration
	readNewKeys := func() {
		began, name := time.Now(), time.Now().UnixNano()
		c.expect(t, addr, question{token, fmt.Sprint("GET /v1/kv/app/", name), 404})
		longest = max(longest, time.Since(began))
		c.expect(t, addr, question{token, fmt.Sprint("GET /v1/kv/app/secret/", name), 403},
			question{token, fmt.Sprint("PUT /v1/kv/app/", name), 403})
	}
	for time.Since(began) < 35*time.Second && tier.IncludesVerify() { // the rules expire meanwhile
		readNewKeys()
		time.Sleep(50 * time.Millisecond)
	}
	load.Eventually(t, patience, "the gateway notices the outage", func() error {
		readNewKeys()
		c.expect(t, addr, question{tokenHeader(newcomer), "GET /kv/app/1", 503})
		if r := c.ask(t, addr, "", "GET /status"); !strings.Contains(r.Text, "During the outage") {
			return fmt.Errorf("its status is %v", r)
		}
		return nil
	})
	readNewKeys()
	t.Logf("while Consul is paused, the longest read of a new key takes %v", longest)
	if limit := tier.Limit(300*time.Millisecond, patience); longest > limit {
		t.Errorf("want %v at most", limit)
	}

	// With a new token, requests to /kv/ fail at once, while one to /v1/ waits for Consul.
	var late sync.WaitGroup
	late.Go(func() { c.expect(t, addr, question{tokenHeader(newcomer), "GET /v1/kv/app/1", 200}) })
	for range 20 {
		c.expect(t, addr, question{tokenHeader(newcomer), "GET /kv/app/1", 503})
	}
	consul.Resume()
	late.Wait()

	c.Start(t, "g2", "CONSUL_HTTP_TOKEN="+consul.Grant(strings.Replace(documentedRules(t, "gateways"), `acl = "read"`, "", 1)).SecretID)
	c.WaitWhole(t)
	c.expect(t, c.Address(t, "g2"), question{token, "GET /kv/app/1", 200}, question{token, "GET /kv/app/secret/1", 403})
	if r := c.ask(t, c.Address(t, "g2"), "", "GET /cluster"); !strings.Contains(r.Text, `key by key`) || !strings.Contains(r.Text, `acl = \"read\"`) {
		t.Errorf("without acl:read, the status is %v", r)
	}
}

// g2 and n2 share a client agent, which dies. The others reach Consul's server.
func TestADeletedTokenEndsWhereTheAgentHasDied(t *testing.T) {
	t.Parallel()
	consul := consultest.StartACL(t)
	agentAddr, agent := startClientAgent(t, consul, "agent", `acl { enabled = true, tokens { agent = "`+consultest.Root+`" } }`)
	c := NewCluster(t, Options{Consul: consul, Nodes: 3, Gateways: 2, NodeEnv: []string{packagedToken(t, consul, "nodes")},
		GatewayEnv: []string{packagedToken(t, consul, "gateways")},
		ConsulAddress: func(name string) string {
			if name == "g2" || name == "n2" {
				return agentAddr
			}
			return consul.Addr
		}})
	granted := consul.Grant(fleetRules)
	token, root := tokenHeader(granted), "X-Consul-Token: "+consultest.Root
	c.expect(t, c.Address(t, "g1"), question{root, "PUT /kv/app/a", 200})
	limits := map[string]time.Duration{"g1": 30 * time.Second, "g2": time.Minute, "n2": time.Minute}
	for name := range limits {
		c.expect(t, c.Address(t, name), question{token, "GET /kv/app/a", 200})
	}
	stream, err := http.Get("http://" + c.Address(t, "g2") + "/watch/app/?token=" + granted.SecretID)
	if err != nil || stream.StatusCode != 200 {
		t.Fatalf("open a stream: %v, %v", stream, err)
	}
	defer stream.Body.Close()

	if err := agent.Kill(); err != nil {
		t.Fatal(err)
	}
	if _, err := consul.Client.ACL().TokenDelete(granted.AccessorID, nil); err != nil {
		t.Fatal(err)
	}
	deleted := time.Now()
	load.Eventually(t, patience, "no program serves the token", func() error {
		for name, limit := range limits {
			if r := c.ask(t, c.Address(t, name), token, "GET /kv/app/a"); r.Status == 403 || r.Status == 503 {
				took := time.Since(deleted)
				t.Logf("after %v, %s responds %v", took, name, r)
				if took > tier.Limit(limit, patience) {
					t.Errorf("want %v at most", limit)
				}
				delete(limits, name)
			}
		}
		if len(limits) > 0 {
			return fmt.Errorf("these still do: %v", limits)
		}
		return nil
	})
	c.expect(t, c.Address(t, "g1"), question{root, "PUT /kv/app/later", 200}, question{"", "GET /readyz", 200})
	c.expect(t, c.Address(t, "g2"), question{"", "GET /readyz", 503})
	defer time.AfterFunc(patience, func() { _ = stream.Body.Close() }).Stop()
	text, _ := io.ReadAll(stream.Body) // a stream breaks off after an error
	if !strings.Contains(string(text), "not_ready") || strings.Contains(string(text), "app/later") {
		t.Errorf("the open stream has got %s", text)
	}
}

// Consul's default policy is "allow" unless an operator sets another.
func TestACLsThatAllowByDefaultAdmitNoRemoteClientWithoutAToken(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	consul := consultest.StartACLWith(t, `acl { default_policy = "allow" }`)
	c := NewCluster(t, Options{Consul: consul, Nodes: 1, Replicas: 1})
	const remote = " | X-Forwarded-For: 192.0.2.7"
	for _, name := range []string{"g1", "n1"} {
		c.expect(t, c.Address(t, name), []question{
			{"", "PUT /v1/kv/app/pw", 200},
			{"", "GET /v1/kv/app/pw?raw" + remote, 403},
			{"", "GET /v1/kv/?recurse" + remote, 403},
			{"X-Consul-Token: anonymous", "DELETE /kv/app/pw" + remote, 403},
			{tokenHeader(consul.Grant(fleetRules)), "GET /v1/kv/app/pw?raw" + remote, 200},
		}...)
	}
}
