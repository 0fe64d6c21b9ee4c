//go:build integration

package containers

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"
	"github.com/moby/moby/api/types/container"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/exec"
	networks "github.com/testcontainers/testcontainers-go/network"

	"ringkv/deploy/process"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// The chart's pods keep their keys through an update and a reinstallation, beside a Consul with ACLs and TLS and
// without client agents. The test takes the steps of Kubernetes' controllers, so it says nothing about those.
func TestPodsOfTheChart(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := namespace{Cluster: connect(t), name: "staging"}
	n.createNetwork()
	n.secrets = map[string]map[string]string{"ringkv-consul": n.consulSecret(n.startConsulServers())}
	chart := readWorkloads(t, root+"/deploy/helm/rendered/secured.yaml")
	nodes, gateways, backup := podsOf(chart["StatefulSet"]), podsOf(chart["Deployment"]), podsOf(chart["CronJob"])[0]
	all := slices.Concat(gateways, nodes)

	t.Log("install")
	n.create(all...)
	n.awaitReady(all...)
	if r := n.client.Put(t.Context(), n.Address(t, gateways[0].name), "anonymous", "x"); r.Status != 403 {
		t.Errorf("PUT without a token = %v, want 403", r)
	}

	t.Log("update")
	for i, p := range slices.Backward(all) {
		n.terminate(p)
		other := n.Address(t, gateways[(i+1)%len(gateways)].name)
		if r := n.client.Do(t.Context(), "PUT", other, "/kv/"+p.name, &p.name, asRoot); r.Status != 200 {
			t.Fatalf("PUT while %s is replaced = %v, want 200", p.name, r)
		}
		n.create(p)
		n.awaitReady(p)
	}

	t.Log("back up")
	n.create(backup)
	if log, want := n.awaitSuccess(backup), fmt.Sprint(len(all), " keys"); !strings.Contains(log, want) {
		t.Errorf("the backup job doesn't report %s: %s", want, log)
	}

	t.Log("uninstall")
	n.terminate(all...)

	t.Log("reinstall")
	slices.Reverse(all) // the pods get each other's addresses
	n.create(all...)
	n.awaitReady(all...)
	n.awaitStatus(gateways[0], "All keys have three copies", "Last backup", nodes[2].zone)
	for _, p := range all {
		r := n.client.Do(t.Context(), "GET", n.Address(t, gateways[0].name), "/kv/"+p.name, nil, asRoot)
		if r.Value != p.name {
			t.Errorf("GET %s = %v, want the key's name", p.name, r)
		}
	}
}

// awaitStatus runs the manual's `ringkv status` in a gateway's pod until it prints all phrases.
func (n namespace) awaitStatus(gateway pod, phrases ...string) {
	n.t.Helper()
	load.Eventually(n.t, podTimeout, "ringkv status", func() error {
		_, out, err := n.containers[gateway.name].Exec(n.t.Context(),
			strings.Fields("ringkv status -gateway localhost"), exec.Multiplexed())
		n.must("run ringkv status", err)
		text, err := io.ReadAll(out)
		for _, phrase := range phrases {
			if !strings.Contains(string(text), phrase) {
				return fmt.Errorf("%q is missing in:\n%s", phrase, text)
			}
		}
		return err
	})
}

const asRoot = "X-Consul-Token: root"

const consulServerConfig = `
server = true
bootstrap_expect = 3
client_addr = "0.0.0.0"
disable_update_check = true
log_level = "warn"
retry_join = ["consul-server.consul.svc"]
retry_interval = "1s"
ports { http = -1, https = 8501, dns = -1, grpc_tls = -1, serf_wan = -1 }
performance { raft_multiplier = 2 }
acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", agent = "root" } }
tls {
  defaults {
    ca_file = "/mnt/consul-agent-ca.pem"
    cert_file = "/mnt/dc1-server-consul-0.pem"
    key_file = "/mnt/dc1-server-consul-0-key.pem"
    verify_outgoing = true
  }
}`

// startConsulServers starts three servers under one name, as a headless Service has them, and returns their CA.
func (n namespace) startConsulServers() (ca []byte) {
	consul, err := process.FindConsul()
	tier.Need(n.t, err)
	dir := n.t.TempDir()
	for _, args := range []string{"tls ca create", "tls cert create -server"} {
		_, err := output(dir, consul, strings.Fields(args)...)
		n.must("create Consul's certificates", err)
	}
	writeFile(n.t, filepath.Join(dir, "server.hcl"), consulServerConfig)
	n.shareWithContainers(dir)
	for i := range 3 {
		n.run(fmt.Sprint("consul-", i), "consul",
			testcontainers.WithCmd("agent", "-data-dir=/consul/data", "-config-file=/mnt/server.hcl"),
			testcontainers.WithExposedPorts("8501/tcp"),
			networks.WithNetwork([]string{"consul-server.consul.svc"}, n.network),
			testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
				host.PortBindings, host.Binds = onLoopback("8501/tcp"), []string{dir + ":/mnt:ro"}
			}))
	}
	ca, err = os.ReadFile(filepath.Join(dir, "consul-agent-ca.pem"))
	n.must("read Consul's CA", err)
	return ca
}

// consulSecret returns the manual's Secret: the CA, and a token for each of the package's policies.
func (n namespace) consulSecret(ca []byte) map[string]string {
	addr, err := n.containers["consul-0"].PortEndpoint(n.t.Context(), "8501/tcp", "https")
	n.must("find Consul's port", err)
	consul, err := api.NewClient(&api.Config{Address: addr, Token: "root", TLSConfig: api.TLSConfig{CAPem: ca}})
	n.must("connect to Consul", err)
	load.Eventually(n.t, podTimeout, "Consul has ACLs", func() error {
		_, _, err := consul.ACL().TokenReadSelf(nil)
		return err
	})
	secret := map[string]string{"ca.pem": string(ca)}
	for _, role := range []string{"node", "gateway", "backup"} {
		rules, err := os.ReadFile(root + "/deploy/package/policies/ringkv-" + role + ".hcl")
		n.must("read a policy", err)
		_, _, err = consul.ACL().PolicyCreate(&api.ACLPolicy{
			Name: role, Rules: strings.ReplaceAll(string(rules), "ringkv-", "ringkv-"+n.name+"-"),
		}, nil)
		n.must("create a policy", err)
		token, _, err := consul.ACL().TokenCreate(&api.ACLToken{Policies: []*api.ACLLink{{Name: role}}}, nil)
		n.must("create a token", err)
		secret[role+"-token"] = token.SecretID
	}
	return secret
}
