//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

func TestListsNeedKeyListIfConsulRequiresIt(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	consul := consultest.StartWith(t, fmt.Sprintf(`acl { enabled = true, default_policy = "deny", `+
		`enable_key_list_policy = true, tokens { initial_management = %q, default = %[1]q } }`, consultest.Root))
	env := func(programs string) []string {
		return []string{"RINGKV_TRUST=auto", "CONSUL_HTTP_TOKEN=" + consul.Grant(documentedRules(t, programs)).SecretID}
	}
	c := NewCluster(t, Options{Consul: consul, NodeEnv: env("nodes"), GatewayEnv: env("gateways")})
	const root = "X-Consul-Token: " + consultest.Root
	g1, n1 := c.Address(t, "g1"), c.Address(t, "n1")
	session, _, err := consul.Client.Session().CreateNoChecks(&api.SessionEntry{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	load.Eventually(t, patience, "a key is locked", func() error {
		if r := c.ask(t, g1, root, "PUT /v1/kv/app/name?acquire="+session); r.Text != "true" {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	reader, lister := tokenHeader(consul.Grant(readerRules)), tokenHeader(consul.Grant(`key_prefix "app/" { policy = "list" }`))
	for addr, paths := range map[string][]string{
		n1: {"/v1/kv/app/?keys", "/list/app/", "/export?prefix=app/"},
		g1: {"/v1/kv/app/?keys", "/v1/kv/app/?recurse", "/v1/kv/app/?keys&stale&per_page=1", "/as/m1/v1/kv/app/?recurse",
			"/list/app/", "/export?prefix=app/", "/watch/app/?once", "/watch/app/?once&paged", "/log/app/", "/locks"},
	} {
		for _, path := range paths {
			if r := c.ask(t, addr, lister, "GET "+path); r.Status != 200 || !strings.Contains(r.Text, "name") {
				t.Errorf("GET %s with key:list = %v", path, r)
			}
			r := c.ask(t, addr, reader, "GET "+path)
			isDenied := r.Status == 403 && strings.Contains(r.Text, "key:list")
			if isDenied == (path == "/locks") || strings.Contains(r.Text, "app/name") {
				t.Errorf("GET %s with key:read = %v", path, r)
			}
		}
	}
	c.expect(t, g1, question{reader, "GET /v1/kv/app/name", 200}, question{reader, "GET /log/app/name", 200},
		question{reader, "GET /watch/app/name?once&single", 200}, question{reader, "GET /du?prefix=app/", 403})
	tree := `[{"KV":{"Verb":"get-tree","Key":"app/"}}]`
	if r := c.client.Do(t.Context(), "PUT", g1, "/v1/txn", &tree, reader); !strings.Contains(r.Text, "app/name") {
		t.Errorf("get-tree with key:read = %v, want the key, as from Consul", r)
	}

	policy := string(read(t, "../../deploy/package/policies/ringkv-backup.hcl"))
	place, token := t.TempDir(), consul.Grant(policy).SecretID
	backUp := func(flags ...string) ([]byte, error) {
		backup := exec.CommandContext(t.Context(), program("ringkv"), append([]string{"backup", "-gateway", g1, place}, flags...)...)
		backup.Env = append(os.Environ(), "CONSUL_HTTP_TOKEN="+token)
		return backup.CombinedOutput()
	}
	if out, err := backUp(); err != nil {
		t.Errorf("a backup with its documented policy: %v: %s", err, out)
	}
	load.Eventually(t, patience, "that policy suffices for an interim file", func() error {
		if out, err := backUp("-changes-only"); err != nil || !strings.Contains(string(out), ".interim.") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}
