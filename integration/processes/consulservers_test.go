//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// These names and addresses exist only in the test's own network and mounts.
const (
	serversName  = "consul-servers.test"
	balancerAddr = "127.0.5.9:8501"
)

// consulServers are three servers with ACLs and TLS, and without client agents. One name has all their addresses, and
// HAProxy balances TCP connections between them.
type consulServers struct {
	t       *testing.T
	dir     string
	running [3]*subprocess.Process
}

func serverIP(i int) string { return fmt.Sprint("127.0.5.", i+1) }

func startSecureServers(t *testing.T) *consulServers {
	needLinks(t)
	consul, missing := subprocess.FindConsul()
	tier.Need(t, missing, tier.Installed("haproxy", "haproxy"))
	s := &consulServers{t: t, dir: t.TempDir()}
	for _, args := range []string{"tls ca create", "tls cert create -server"} {
		cmd := exec.Command(consul, strings.Fields(args)...)
		cmd.Dir = s.dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("consul %s: %v: %s", args, err, out)
		}
	}
	hosts := string(read(t, "/etc/hosts")) + "\n"
	balancer := "listen consul\nmode tcp\nbind " + balancerAddr + "\ntimeout connect 1s\ntimeout client 11m\ntimeout server 11m\n"
	for i := range s.running {
		hosts += serverIP(i) + " " + serversName + "\n"
		balancer += fmt.Sprintf("server s%d %s:8501 check inter 1s\n", i, serverIP(i))
		s.start(i)
	}
	if err := syscall.Mount(s.write("hosts", hosts), "/etc/hosts", "", syscall.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount("/etc/hosts", syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	s.awaitHealth()
	s.run(subprocess.Command{Name: "haproxy", Path: "haproxy", Args: []string{"-db", "-f", s.write("haproxy.cfg", balancer)},
		Log: filepath.Join(s.dir, "haproxy.log")})
	return s
}

func (s *consulServers) write(name, text string) (path string) {
	path = filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
	return path
}

func (s *consulServers) run(command subprocess.Command) *subprocess.Process {
	p, err := subprocess.Start(command)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			s.t.Error(err)
		}
	})
	return p
}

func (s *consulServers) start(i int) {
	command, err := subprocess.Consul{Name: fmt.Sprint("server-", i), Dir: s.dir, Ports: [3]int{8500, 8300, 8301}, Args: []string{
		"-bind=" + serverIP(i), "-client=" + serverIP(i), "-https-port=8501", "-bootstrap-expect=3",
		"-retry-join=" + serverIP((i+1)%3), "-retry-interval=1s", fmt.Sprintf(`-hcl=
			autopilot { server_stabilization_time = "1s" }
			acl { enabled = true, default_policy = "deny", tokens { initial_management = %[1]q, agent = %[1]q } }
			tls { https { cert_file = "%[2]s.pem", key_file = "%[2]s-key.pem" } }`,
			consultest.Root, filepath.Join(s.dir, "dc1-server-consul-0")),
	}}.Command()
	if err != nil {
		s.t.Fatal(err)
	}
	s.running[i] = s.run(command)
}

// client returns a client of one server, which may do everything.
func (s *consulServers) client(i int) *api.Client {
	config := api.DefaultNonPooledConfig()
	config.Address, config.Token = serverIP(i)+":8500", consultest.Root
	client, err := api.NewClient(config)
	if err != nil {
		s.t.Fatal(err)
	}
	return client
}

// awaitHealth waits until any server may fail.
func (s *consulServers) awaitHealth() {
	for i := range s.running {
		load.Eventually(s.t, patience, "all Consul servers are healthy", func() error {
			health, err := s.client(i).Operator().AutopilotServerHealth(nil)
			if err == nil && health.FailureTolerance == 0 {
				err = fmt.Errorf("%+v", health)
			}
			return err
		})
	}
}

// fail ends a server as the failure of its machine does: no connection gets a reset.
func (s *consulServers) fail(i int) (repair func()) {
	silence := cutOff(s.t, "-s "+serverIP(i)+" -j DROP")
	if err := s.running[i].Kill(); err != nil {
		s.t.Fatal(err)
	}
	return func() {
		silence.heal(s.t)
		s.start(i)
		s.awaitHealth()
	}
}

// tokens returns n tokens with the same rules.
func (s *consulServers) tokens(policy, rules string, n int) (secrets []string) {
	acl := s.client(0).ACL()
	if _, _, err := acl.PolicyCreate(&api.ACLPolicy{Name: policy, Rules: rules}, nil); err != nil {
		s.t.Fatal(err)
	}
	for range n {
		token, _, err := acl.TokenCreate(&api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{Name: policy}}}, nil)
		if err != nil {
			s.t.Fatal(err)
		}
		secrets = append(secrets, token.SecretID)
	}
	return secrets
}

// env returns the variables of "nodes" or "gateways", but for Consul's address.
func (s *consulServers) env(programs string) []string {
	return []string{"CONSUL_CACERT=" + filepath.Join(s.dir, "consul-agent-ca.pem"), "CONSUL_TLS_SERVER_NAME=server.dc1.consul",
		"CONSUL_HTTP_TOKEN=" + s.tokens(programs, documentedRules(s.t, programs), 1)[0]}
}
