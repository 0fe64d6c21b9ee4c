//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"
)

const filteredHeader = "X-Consul-Results-Filtered-By-Acls"

// Consul has a service, a node with a session, and keys that are all named payroll, and that the clients may not read.
func TestRemoteClientsCannotTellHiddenNamesFromAbsentOnes(t *testing.T) {
	t.Parallel()
	c := newGuarded(t, "auto", Options{Nodes: 1, Replicas: 1, GatewayEnv: []string{"RINGKV_FROM_CONSUL=old/,payroll/,nothing/"}})
	consul := c.Consul.Client
	_, err := consul.Catalog().Register(&api.CatalogRegistration{Node: "payroll", Address: "127.0.0.9",
		NodeMeta: map[string]string{"team": "payroll"}, Service: &api.AgentService{Service: "payroll"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{Node: "payroll"}, nil); err != nil {
		t.Fatal(err)
	}
	putKey(t, consul.KV(), "old/payroll", "1")
	putKey(t, consul.KV(), "payroll/a", "1")
	app, gateway := c.Consul.Grant(`key_prefix "app/" { policy = "read" }`).SecretID, c.Away(t, "g1")

	for _, tt := range []struct {
		path   string
		status int
		tokens []string
	}{
		{"/v1/catalog/services?filter=ServiceName==NAME", http.StatusForbidden, []string{"", "anonymous", app}},
		{"/v1/catalog/services?node-meta=team:NAME", http.StatusForbidden, []string{"", "anonymous", app}},
		{"/v1/session/node/NAME", http.StatusOK, []string{"", "anonymous", app}},
		{"/v1/kv/old/NAME?recurse", http.StatusNotFound, []string{"", "anonymous"}},
		{"/v1/kv/NAME?recurse", http.StatusNotFound, []string{"", "anonymous"}}, // a list of both stores
	} {
		ask := func(s kvServer, name string) string {
			r := s.send(t, "GET "+strings.ReplaceAll(tt.path, "NAME", name), "")
			if s.addr == gateway && r.status != tt.status {
				t.Errorf("%s = %d %s, want %d", tt.path, r.status, r.body, tt.status)
			}
			return fmt.Sprintf("%q %q", r.body, r.header.Get(filteredHeader))
		}
		for _, token := range tt.tokens {
			client := kvServer{gateway, token}
			if hidden, absent := ask(client, "payroll"), ask(client, "nothing"); hidden != absent {
				t.Errorf("%s with the token %q is %s for a hidden name, and else %s", tt.path, token, hidden, absent)
			}
		}
	}

	for token, want := range map[string]bool{"": false, app: true} {
		var got struct{ ResultsFilteredByACLs bool }
		kvServer{gateway, token}.ok(t, "PUT /v1/txn", `[{"KV":{"Verb":"get-tree","Key":"old/pay"}}]`, &got)
		if got.ResultsFilteredByACLs != want {
			t.Errorf("a transaction with the token %q has %+v, want %t", token, got, want)
		}
	}

	// As in Consul, only a client with a token learns that a list is incomplete.
	for _, path := range []string{"/v1/catalog/services", "/v1/session/list", "/v1/kv/old/?recurse", "/v1/kv/payroll?recurse"} {
		for token, want := range map[string]string{"": "", app: "true"} {
			if got := (kvServer{gateway, token}).send(t, "GET "+path, "").header.Get(filteredHeader); got != want {
				t.Errorf("%s with the token %q has %s: %q, want %q", path, token, filteredHeader, got, want)
			}
		}
	}
}
