//go:build integration

package containers

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/consul/api"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	networks "github.com/testcontainers/testcontainers-go/network"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/tier"
)

const (
	asRoot     = "X-Consul-Token: root"
	consulHost = "consul-server.consul.svc"
	caFile     = "consul-agent-ca.pem"
)

const consulServerConfig = `
server = true
bootstrap_expect = %d
bind_addr = "{{ GetAllInterfaces | include \"name\" \"eth0\" | include \"flags\" \"global unicast\" | attr \"address\" }}"
client_addr = "::"
disable_update_check = true
log_level = "warn"
retry_join = ["consul-server.consul.svc"]
retry_interval = "1s"
ports { http = %d, https = %d, dns = -1, grpc_tls = -1, serf_wan = -1 }
performance { raft_multiplier = 2 }
acl { enabled = %t, default_policy = "deny", tokens { initial_management = "root", agent = "root" } }
tls {
  defaults {
    ca_file = "/mnt/consul-agent-ca.pem"
    cert_file = "/mnt/dc1-server-consul-0.pem"
    key_file = "/mnt/dc1-server-consul-0-key.pem"
    verify_outgoing = true
  }
}`

type consulSetup struct {
	servers   int
	http      bool // on port 8500
	httpsPort int  // zero without HTTPS
	acls      bool
}

// consulServers run under one name and without client agents, as Consul's chart has them.
type consulServers struct {
	consulSetup
	n   namespace
	dir string // has the configuration and the certificates
}

// startConsul starts the servers, and waits until they have a leader.
func (n namespace) startConsul(setup consulSetup) *consulServers {
	c := &consulServers{consulSetup: setup, n: n, dir: n.t.TempDir()}
	c.runCommand("tls ca create")
	c.runCommand("tls cert create -server")
	c.writeConfig()
	ports := []string{"443/tcp", "8500/tcp", "8501/tcp"}
	for _, name := range c.names() {
		n.run(name, "consul",
			testcontainers.WithCmd("agent", "-data-dir=/consul/data", "-config-file=/mnt/server.hcl"),
			testcontainers.WithExposedPorts(ports...),
			networks.WithNetwork([]string{consulHost}, n.network),
			testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
				host.PortBindings, host.Binds = onLoopback(ports...), []string{c.dir + ":/mnt:ro"}
			}))
	}
	if n.ipv6Names != nil {
		n.ipv6Names[consulHost] = n.podIP("consul-0")
	}
	c.awaitLeader()
	return c
}

func (c *consulServers) names() (names []string) {
	for i := range c.servers {
		names = append(names, fmt.Sprint("consul-", i))
	}
	return names
}

func (c *consulServers) runCommand(args string) {
	consul, err := subprocess.FindConsul()
	tier.Need(c.n.t, err)
	_, err = output(c.dir, consul, strings.Fields(args)...)
	c.n.must("run consul "+args, err)
}

func (c *consulServers) read(file string) string {
	text, err := os.ReadFile(filepath.Join(c.dir, file))
	c.n.must("read a file of Consul", err)
	return string(text)
}

func (c *consulServers) writeConfig() {
	httpPort := -1
	if c.http {
		httpPort = 8500
	}
	writeFile(c.n.t, filepath.Join(c.dir, "server.hcl"),
		fmt.Sprintf(consulServerConfig, c.servers, httpPort, cmp.Or(c.httpsPort, -1), c.acls))
	c.n.shareWithContainers(c.dir)
}

// client returns a client of the first server, with the management token.
func (c *consulServers) client() *api.Client {
	port, scheme := "8500/tcp", "http"
	if c.httpsPort != 0 {
		port, scheme = fmt.Sprint(c.httpsPort, "/tcp"), "https"
	}
	addr, err := c.n.containers["consul-0"].PortEndpoint(c.n.t.Context(), port, scheme)
	c.n.must("find Consul's port", err)
	client, err := api.NewClient(&api.Config{
		Address: addr, Token: "root", TLSConfig: api.TLSConfig{CAPem: []byte(c.read(caFile))},
	})
	c.n.must("connect to Consul", err)
	return client
}

func (c *consulServers) awaitLeader() {
	client := c.client()
	c.n.await("Consul has a leader", func() error {
		_, _, err := client.Catalog().Nodes(nil)
		if c.acls {
			_, _, aclErr := client.ACL().TokenReadSelf(nil)
			err = errors.Join(err, aclErr)
		}
		return err
	})
}

// restart restarts the servers with other ports. They keep their data.
func (c *consulServers) restart(setup consulSetup) {
	c.consulSetup = setup
	c.writeConfig()
	for _, name := range c.names() {
		c.n.Restart(name)
	}
	c.awaitLeader()
}

// connect lets the pods of another network reach the servers, and the servers those pods.
func (c *consulServers) connect(other namespace) {
	for _, name := range c.names() {
		_, err := c.n.docker.NetworkConnect(c.n.t.Context(), other.network.ID, client.NetworkConnectOptions{
			Container: c.n.id(name), EndpointConfig: &network.EndpointSettings{Aliases: []string{consulHost}},
		})
		c.n.must("connect "+name+" to a second network", err)
		c.n.t.Cleanup(func() { // Docker removes only a network without containers
			_, err := c.n.docker.NetworkDisconnect(background, other.network.ID,
				client.NetworkDisconnectOptions{Container: c.n.id(name)})
			c.n.must("disconnect "+name, err)
		})
	}
}

// secret returns the manual's Secret: the CA, and a token for each of the package's policies.
func (c *consulServers) secret() map[string]string {
	secret := map[string]string{"ca.pem": c.read(caFile)}
	if !c.acls { // Consul then ignores all tokens
		secret["node-token"], secret["gateway-token"] = "unused", "unused"
		return secret
	}
	acl := c.client().ACL()
	for _, role := range []string{"node", "gateway", "backup"} {
		rules, err := os.ReadFile(root + "/deploy/package/policies/ringkv-" + role + ".hcl")
		c.n.must("read a policy", err)
		_, _, err = acl.PolicyCreate(&api.ACLPolicy{
			Name: role, Rules: strings.ReplaceAll(string(rules), "ringkv-", "ringkv-"+c.n.name+"-"),
		}, nil)
		c.n.must("create a policy", err)
		token, _, err := acl.TokenCreate(&api.ACLToken{Policies: []*api.ACLLink{{Name: role}}}, nil)
		c.n.must("create a token", err)
		secret[role+"-token"] = token.SecretID
	}
	return secret
}

// issueCertificate returns a Secret with the keys that cert-manager writes. Consul's CA signs the certificate.
func (c *consulServers) issueCertificate(dnsName string) map[string]string {
	c.runCommand("tls cert create -client -additional-dnsname " + dnsName)
	return map[string]string{
		"ca.crt":  c.read(caFile),
		"tls.crt": c.read("dc1-client-consul-0.pem"), "tls.key": c.read("dc1-client-consul-0-key.pem"),
	}
}
