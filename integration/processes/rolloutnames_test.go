//go:build integration && linux

package processes

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/rollout"
	"ringkv/integration/harness/tier"
)

// A token learns the names of a rollout's machines only as far as Consul's catalog would tell it.
func TestRolloutNamesMachinesByConsulsACLs(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := newGuarded(t, "none", Options{Nodes: 1, Replicas: 1})
	const service = "web.eu/1"
	for _, name := range []string{"m1", "m2", "m3"} {
		if _, err := c.Consul.Client.Catalog().Register(&api.CatalogRegistration{Node: name, Address: "127.0.0.1",
			Service: &api.AgentService{Service: service}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	const readService, readNodes = `service_prefix "web" { policy = "read" }`, `node_prefix "" { policy = "read" }`
	grant := func(rules string) string { return tokenHeader(c.Consul.Grant(appRules + "\n" + rules)) }
	send := func(token, method, path, body string, result any) {
		t.Helper()
		r := c.client.Do(t.Context(), method, c.Address(t, "g1"), path, &body, token)
		if err := json.Unmarshal([]byte(r.Text), result); err != nil || r.Status != 200 {
			t.Fatalf("%s %s = %v", method, path, r)
		}
	}
	driver := grant("")
	var begun rollout.Status
	send(driver, "POST", "/rollouts/app/", `{"service":"`+service+`","machines":["m1","m2","m3"],"waves":[2,1],`+
		`"change":{"keys":[{"key":"app/a","value":"new"}]}}`, &begun)
	for rules, want := range map[string][]string{
		readService:                    nil,
		readNodes:                      nil,
		readService + "\n" + readNodes: {"m1", "m2"},
		readService + "\n" + `node "m2" { policy = "read" }`: {"m2"},
	} {
		send(driver, "PUT", "/rollouts/app/?id="+begun.ID, `{"reached":2}`, &begun)
		var all []rollout.Status
		send(grant(rules), "GET", "/rollouts?machines", "", &all)
		if len(all) != 1 || !slices.Equal(all[0].ReachedMachines, want) {
			t.Errorf("with %s, the rollouts are %+v, want the machines %q", rules, all, want)
		}
	}
}
