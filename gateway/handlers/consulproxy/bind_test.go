package consulproxy

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

func TestSessionsOfRemoteClients(t *testing.T) {
	agent := consultest.StartACL(t)
	var gateway string
	consultest.Await(t, "the agent's node is healthy", func() bool {
		gateway, _ = agent.Client.Agent().NodeName()
		checks, _, _ := agent.Client.Health().Node(gateway, nil)
		return len(checks) > 0
	})
	// The leader would remove a node with serfHealth that it doesn't know from gossip, but only once a minute.
	register := func(node, address string, checks ...string) {
		r := &consul.CatalogRegistration{Node: node, Address: address}
		for _, check := range checks {
			id, status, _ := strings.Cut(check, " ")
			r.Checks = append(r.Checks, &consul.HealthCheck{CheckID: id, Name: id, Status: status})
		}
		if node == "dual-stack" {
			r.TaggedAddresses = map[string]string{"lan_ipv6": "fd00::6", "wan": "10.9.9.9"}
		}
		if _, err := agent.Client.Catalog().Register(r, nil); err != nil {
			t.Fatal(err)
		}
	}
	const alive = "serfHealth passing"
	config := consul.DefaultConfig()
	config.Address = agent.Addr
	p, err := New(config, maxBody, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer p.transport.(*http.Transport).CloseIdleConnections()
	p.LookUpWith(agent.NewClient(agent.Grant(`node_prefix "" { policy = "read" }`).SecretID))
	h := mounted(p)
	tokens := map[string]string{"": agent.Grant(`session_prefix "" { policy = "write" }`).SecretID,
		"gateway": agent.Grant(`session "` + gateway + `" { policy = "write" }`).SecretID,
		"nothing": agent.Grant(`key "a" { policy = "read" }`).SecretID}
	register("client-a", "10.0.0.1", alive, "app passing", "broken critical")
	register("twin-1", "10.0.0.2", alive)
	register("twin-2", "10.0.0.2", alive)
	register("external", "10.0.0.3")
	register("dead", "10.0.0.4", "serfHealth critical")
	register("former", "10.0.0.5", "serfHealth critical")
	register("present", "10.0.0.5", alive)
	register("dual-stack", "10.0.0.6", alive)

	probe := &consul.AgentCheckRegistration{Name: "probe", TTL: "1h", Status: consul.HealthPassing}
	if err := agent.Client.Agent().CheckRegister(probe); err != nil {
		t.Fatal(err)
	}
	consultest.Await(t, "the catalog has the probe", func() bool {
		checks, _, _ := agent.Client.Health().Node(gateway, nil)
		return len(checks) > 1
	})

	const a, unknown = "10.0.0.1", "10.0.0.99"
	for _, tt := range []struct {
		name, from, token, query, header, body string

		node, ttl, refusal string
		// survivesAgent says that the session has no check of its node's agent.
		survivesAgent bool
	}{
		{name: "no body", from: a, node: "client-a"},
		{name: "a TTL", from: a, body: `{"ttl":"30s","node":null}`, node: "client-a", ttl: "30s"},
		{name: "its own check", from: a, body: `{"NodeChecks":["serfHealth","app"]}`, node: "client-a"},
		{name: "its datacenter", from: a, query: "?dc=dc1", body: "null", node: "client-a"},
		{name: "a mapped address", from: "[::ffff:10.0.0.1]", node: "client-a"},
		{name: "IPv6", from: "[fd00::6]", node: "dual-stack"},
		{name: "a reused address", from: "10.0.0.5", node: "present"},
		{name: "a node of its choice", from: a, body: `{"node":"twin-1"}`, node: "twin-1"},
		{name: "Consul ignores a chunked body", from: a, header: "chunked", body: `{"TTL":"30s"}`, node: "client-a"},

		{name: "an unknown address", from: unknown, body: `{}`, node: gateway, ttl: unboundTTL},
		{name: "a TTL of zero", from: unknown, body: `{"ttl":"0s"}`, node: gateway, ttl: unboundTTL},
		{name: "a NAT", from: "10.9.9.9", node: gateway, ttl: unboundTTL},
		{name: "a proxy", from: a, header: "X-Forwarded-For", node: gateway, ttl: unboundTTL},
		{name: "two agents", from: "10.0.0.2", node: gateway, ttl: unboundTTL},
		{name: "no agent", from: "10.0.0.3", body: `{"Checks":[]}`, node: gateway, ttl: unboundTTL, survivesAgent: true},
		{name: "a dead agent", from: "10.0.0.4", body: `{"Checks":[]}`, node: gateway, ttl: unboundTTL, survivesAgent: true},
		{name: "no right on its node", from: a, token: "gateway", node: gateway, ttl: unboundTTL},
		{name: "a local client", from: "127.0.0.1", node: gateway},

		{name: "consul lock at an unknown address", from: unknown, body: `{"Name":"Consul lock","TTL":"15s"}`, node: gateway,
			ttl: "15s", survivesAgent: true},
		{name: "a TTL behind a proxy", from: a, header: "X-Forwarded-For", body: `{"ttl":"30s","ServiceChecks":[]}`, node: gateway,
			ttl: "30s", survivesAgent: true},
		{name: "a TTL, and no right on its node", from: a, token: "gateway", body: `{"TTL":"30s"}`, node: gateway, ttl: "30s",
			survivesAgent: true},
		{name: "a TTL and checks", from: unknown, body: `{"TTL":"30s","checks":["serfHealth"]}`, node: gateway, ttl: "30s"},
		{name: "a TTL and node checks", from: unknown, body: `{"TTL":"30s","nodechecks":["serfHealth"]}`, node: gateway, ttl: "30s"},
		{name: "a TTL and service checks", from: unknown, body: `{"TTL":"30s","servicechecks":[{"ID":"probe"}]}`, node: gateway,
			ttl: "30s"},
		{name: "a local client with a TTL", from: "127.0.0.1", body: `{"TTL":"30s"}`, node: gateway, ttl: "30s"},

		{name: "no right at all", from: a, token: "nothing", refusal: `'session:write' on "` + gateway},
		{name: "a failing check", from: a, body: `{"NodeChecks":["broken"]}`, refusal: "critical"},
		{name: "a bad TTL", from: unknown, body: `{"TTL":"soon"}`, refusal: "invalid"},
		{name: "bad JSON", from: a, body: `{"TTL"`, refusal: "decode failed"},
	} {
		var body io.Reader = strings.NewReader(tt.body)
		if tt.header == "chunked" {
			body = io.MultiReader(body)
		}
		r := httptest.NewRequestWithContext(t.Context(), "PUT", "http://localhost"+createPath+tt.query, body)
		r.RemoteAddr = tt.from + ":1234"
		r.Header.Set("X-Consul-Token", tokens[tt.token])
		if tt.header != "" {
			r.Header.Set(tt.header, a)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		var created struct{ ID string }
		if err := json.Unmarshal(w.Body.Bytes(), &created); err != nil || tt.refusal != "" {
			if tt.refusal == "" || w.Code == 200 || !strings.Contains(w.Body.String(), tt.refusal) {
				t.Errorf("%s: %d %q, want %q", tt.name, w.Code, w.Body, tt.refusal)
			}
			continue
		}
		s, _, err := agent.Client.Session().Info(created.ID, nil)
		if err != nil || s == nil || s.Node != tt.node || s.TTL != tt.ttl ||
			OutlivesClient(s) != (tt.ttl == unboundTTL) {
			t.Errorf("%s: the session is %+v (%v), want one of %s with the TTL %q", tt.name, s, err, tt.node, tt.ttl)
		} else if slices.Contains(slices.Concat(s.Checks, s.NodeChecks), serfHealth) == tt.survivesAgent {
			t.Errorf("%s: the session is %+v, want one that survives its node's agent: %t", tt.name, s, tt.survivesAgent)
		}
	}
	if p.connections.short != 0 {
		t.Errorf("%d responses were never closed", p.connections.short)
	}
}

// An agent that leaves, is force-left or is reaped loses its node in the catalog. The test removes the node itself.
func TestARemoteSessionWithATTLOutlastsTheGatewaysNode(t *testing.T) {
	agent := consultest.StartACL(t)
	var gateway string
	consultest.Await(t, "the agent's node is healthy", func() bool {
		gateway, _ = agent.Client.Agent().NodeName()
		checks, _, _ := agent.Client.Health().Node(gateway, nil)
		return len(checks) > 0
	})
	packaged, err := os.ReadFile("../../../deploy/package/policies/ringkv-gateway.hcl")
	if err != nil {
		t.Fatal(err)
	}
	config := consul.DefaultConfig()
	config.Address = agent.Addr
	p, err := New(config, maxBody, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer p.transport.(*http.Transport).CloseIdleConnections()
	p.LookUpWith(agent.NewClient(agent.Grant(string(packaged)).SecretID))
	h := mounted(p)
	create := func(rules, body string) string {
		r := httptest.NewRequestWithContext(t.Context(), "PUT", "http://localhost"+createPath, strings.NewReader(body))
		r.RemoteAddr = "10.0.0.99:1234"
		r.Header.Set("X-Consul-Token", agent.Grant(rules).SecretID)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		var created struct{ ID string }
		if err := json.Unmarshal(w.Body.Bytes(), &created); err != nil {
			t.Fatalf("create %s with %s: %d %s", body, rules, w.Code, w.Body)
		}
		return created.ID
	}
	const anyNode = `session_prefix "" { policy = "write" }`
	sessions := []struct {
		name, id string
		survives bool
	}{
		{"a TTL", create(anyNode, `{"TTL":"1h"}`), true},
		{"no TTL", create(anyNode, `{}`), false},
		{"a TTL and a check", create(anyNode, `{"TTL":"1h","Checks":["serfHealth"]}`), false},
		{"a right only on the gateway's node", create(`session "`+gateway+`" { policy = "write" }`, `{"TTL":"1h"}`), false},
	}
	p.sessionNode.answered = time.Time{} // a second registration must end no session
	create(anyNode, `{"TTL":"1h"}`)

	if _, err := agent.Client.Catalog().Deregister(&consul.CatalogDeregistration{Node: gateway}, nil); err != nil {
		t.Fatal(err)
	}
	for _, want := range sessions {
		if s, _, err := agent.Client.Session().Renew(want.id, nil); err != nil || (s != nil) != want.survives {
			t.Errorf("%s: the session is %+v (%v), want it to survive: %t", want.name, s, err, want.survives)
		}
	}
	if p.connections.short != 0 {
		t.Errorf("%d responses were never closed", p.connections.short)
	}
}

func TestACheckMayEndAnUnboundSession(t *testing.T) {
	for _, s := range []consul.SessionEntry{
		{NodeChecks: []string{serfHealth, "probe"}}, {Checks: []string{"probe"}},
		{ServiceChecks: []consul.ServiceCheck{{ID: "probe"}}},
	} {
		if s.TTL = unboundTTL; OutlivesClient(&s) {
			t.Errorf("%+v counts as a session that nothing ends", s)
		}
	}
}
