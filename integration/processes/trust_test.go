//go:build integration

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ringkv/hashring/membership/consultest"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// expectProxyAdvice is for a cluster with ACLs and -trust loopback. Its status warns of local proxies, and both of
// the settings that it advises end that for a gateway.
func (c *Cluster) expectProxyAdvice(t *testing.T, app string) {
	c.Start(t, "g3", "RINGKV_TRUST=auto")
	c.Start(t, "g4", "RINGKV_TRUST_LOOPBACK=true")
	c.WaitWhole(t)
	for gateway, who := range map[string]string{"g1": "this gateway, n1, n2, n3", "g3": "n1, n2, n3", "g4": "n1, n2, n3"} {
		load.Eventually(t, patience, "the status of "+gateway+" warns, and exits with 0", func() error {
			out, err := c.ringkv(t, gateway, "status")
			if err == nil && !strings.Contains(out, "loopback needs no token at "+who+", so a proxy") {
				err = fmt.Errorf("it doesn't name %s:\n%s", who, out)
			}
			return err
		})
	}
	// These are also the requests of a proxy that adds no header.
	c.expect(t, c.Address(t, "g3"), []question{
		{"", "GET /kv/app/x", 403},
		{"", "PUT /kv/app/x", 403},
		{"", "GET /export", 403},
		{"", "GET /watch/app/", 403},
		{app, "PUT /kv/app/x", 200},
		{"", "GET /readyz", 200},
	}...)
	c.expect(t, c.Address(t, "g4"), question{"", "PUT /kv/app/x", 200})
}

// An adoption ends enable_key_list_policy for its folder, and adopt says so. With -trust auto, it ends no other protection.
func TestAdoptWarnsOfTheKeyListPolicy(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	consul := consultest.StartWith(t, fmt.Sprintf(`acl { enabled = true, default_policy = "deny", `+
		`enable_key_list_policy = true, tokens { initial_management = %q, default = %[1]q } }`, consultest.Root))
	const auto = "RINGKV_TRUST=auto"
	c := NewCluster(t, Options{Consul: consul, NodeEnv: []string{auto}, GatewayEnv: []string{auto, "RINGKV_FROM_CONSUL=app/"}})
	load.Eventually(t, patience, "/status warns", func() error {
		if r := c.ask(t, c.Address(t, "g1"), "", "GET /status"); !strings.Contains(r.Text, "enable_key_list_policy") {
			return fmt.Errorf("it is %s", r.Text)
		}
		return nil
	})
	adopt := exec.CommandContext(t.Context(), program("ringkv"), "adopt", "-gateway", c.Address(t, "g1"), "app/")
	adopt.Env = append(os.Environ(), "CONSUL_HTTP_TOKEN="+consultest.Root)
	out, err := adopt.CombinedOutput()
	if strings.Count(string(out), "enable_key_list_policy") != 1 || strings.Contains(string(out), "-trust") {
		t.Errorf("adopt prints %s (%v), want one warning of the policy, and none of -trust", out, err)
	}
}
