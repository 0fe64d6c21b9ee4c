package peerauth_test

import (
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/peerauth"
	"ringkv/integration/harness/consultest"
)

// TestRightsThatAListNeeds: without them Consul leaves gateways out, and says so.
func TestRightsThatAListNeeds(t *testing.T) {
	agent := consultest.StartACL(t)
	for id, service := range map[string]string{"n": "ringkv-node", "g": "ringkv-gateway"} {
		if err := agent.Client.Agent().ServiceRegister(&api.AgentServiceRegistration{ID: id,
			Name: service, Meta: map[string]string{"key": "key of " + id}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := agent.Client.Agent().ServiceRegister(
		&api.AgentServiceRegistration{ID: "keyless", Name: "other-gateway"}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		service, key string
		want         bool
	}{{"ringkv-gateway", "key of g", true}, {"ringkv-gateway", "key of n", false},
		{"other-gateway", "key of g", false}} {
		found, err := peerauth.FindInConsul(agent.Client, c.service)(t.Context(), c.key)
		if err != nil || found != c.want {
			t.Errorf("%+v: found: %v, %v", c, found, err)
		}
	}
	const node = `service "ringkv-node" { policy = "write" } node_prefix "" { policy = "read" } `
	for rules, want := range map[string]struct {
		programs int
		whole    bool
	}{
		node: {1, false},
		node + `service "ringkv-gateway" { policy = "read" }`: {2, true},
	} {
		client := agent.NewClient(agent.Grant(rules).SecretID)
		list := peerauth.FromConsul(client, "ringkv-gateway", "ringkv-node")
		all, whole, err := list(t.Context())
		if err != nil || len(all) != want.programs || whole != want.whole {
			t.Errorf("with %s: %+v, whole: %v, %v, want %+v", rules, all, whole, err, want)
		}
		if last := all[len(all)-1]; last != (peerauth.Entry{Key: "key of n"}) {
			t.Errorf("the node is %+v", last)
		}
	}
}
