package inprocess_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestAGatewayOf012HaltsAnUpgradeWhileItRuns(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{NodeArgs: []string{"-trust", "any"}}, func(t *testing.T, c *inprocess.Cluster) {
		const cause = "a release before 0.13 runs on "
		node, gateway := c.Address(t, "n1"), c.Address(t, "g1")
		awaitInSync(t, c, node)
		dialAs012(t, c, "n1")
		if r := c.Client.Do(t.Context(), "GET", node, "/in-sync", nil); r.Status != 503 || !strings.Contains(r.Text, cause) {
			t.Errorf("/in-sync = %v, want 503, since %s...", r, cause)
		}
		awaitText(t, c, "g1", "/", "n1 is not ready, because "+cause)
		if !strings.Contains(c.Log(t, "n1"), wire.UpgradePaths) {
			t.Error("the node's log doesn't name the ways to upgrade")
		}
		useKeys(t, c, after(time.Second))

		// The gateway has been killed, and Consul keeps its registration.
		consul := c.ConsulClient(t, inprocess.ConsulAddress).Agent()
		register := func(status string) {
			err := consul.ServiceRegister(&api.AgentServiceRegistration{ID: "old", Name: "ringkv-gateway",
				Meta: map[string]string{"wire": "11"}, Check: &api.AgentServiceCheck{CheckID: "old:ttl", TTL: "1h"}})
			if err == nil {
				err = consul.UpdateTTL("old:ttl", "", status)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		register(api.HealthPassing)
		awaitText(t, c, "g1", "/", cause+"gateway old")
		register(api.HealthCritical)
		awaitInSync(t, c, node)
		time.Sleep(10 * time.Second) // the status is cached
		if r := c.Client.Do(t.Context(), "GET", gateway, "/", nil); strings.Contains(r.Text, cause) {
			t.Errorf("the status blames a program that has ended: %s", r.Text)
		}
	})
}

// dialAs012 sends a node the handshake of 0.12, and expects its rejection.
func dialAs012(t *testing.T, c *inprocess.Cluster, id string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+c.Address(t, id)+wire.Path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"ringkv"}, "Ringkv-Versions": {"3-11"}, "Ringkv-Node": {id},
		"Ringkv-Replicas": {"3"}, "Ringkv-Cluster": {"ringkv-node"}, "Ringkv-Max-Value": {"1"}}
	resp, err := (&http.Transport{DialContext: c.DialContext, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusUpgradeRequired {
		t.Errorf("the handshake gets %s, want 426", resp.Status)
	}
}
