//go:build integration

package containers

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/tier"
)

// agentConfig is that of a Consul agent that speaks only TLS, wants client certificates, and denies whatever
// isn't allowed. Its operand is "server" or "client".
const agentConfig = `
data_dir = "/var/lib/consul"
disable_update_check = true
leave_on_terminate = false
log_level = "warn"
retry_join = ["machine-1"]
retry_interval = "1s"
ports { http = -1, https = 8501, dns = -1, grpc_tls = -1, serf_wan = -1 }
performance { raft_multiplier = 1 }
acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", agent = "root" } }
tls {
  defaults {
    ca_file = "/mnt/consul-agent-ca.pem"
    cert_file = "/mnt/dc1-%[1]s-consul-0.pem"
    key_file = "/mnt/dc1-%[1]s-consul-0-key.pem"
    verify_incoming = true
    verify_outgoing = true
  }
  internal_rpc { verify_server_hostname = true }
}`

// asOperator begins a script in which the consul command has a management token.
const asOperator = `export CONSUL_HTTP_ADDR=https://localhost:8501 CONSUL_HTTP_TOKEN=root \
	CONSUL_CACERT=/mnt/consul-agent-ca.pem \
	CONSUL_CLIENT_CERT=/mnt/dc1-cli-consul-0.pem CONSUL_CLIENT_KEY=/mnt/dc1-cli-consul-0-key.pem
`

// The manual's section "A secured cluster" works when it is pasted into one shell, and the units then behave as
// the manual says.
func TestSecuredClusterByPasting(t *testing.T) {
	tier.Verify(t)
	dir := t.TempDir()
	machines := startSecuredConsul(t, dir)
	first, second, third := machines[0], machines[1], machines[2]
	first.installSecuredCluster(dir)
	first.run("systemctl is-active ringkv-backup.timer")
	// The history of a new cluster begins a few seconds after its nodes have joined.
	first.await("systemctl start ringkv-backup; journalctl -u ringkv-backup | grep '3 keys of one moment'")
	first.run("systemctl is-active ringkv-backup-changes.timer")
	first.await("systemctl start ringkv-backup-changes; ls /var/backups/ringkv/changes-*.interim.log.gz")
	first.run("systemctl stop ringkv-backup.timer; test $(systemctl is-active ringkv-backup-changes.timer) = inactive")
	for _, m := range machines {
		m.run("systemctl is-enabled ringkv-node; systemctl is-enabled ringkv-gateway")
		m.wantGuarded(5000)
		m.wantGuarded(8001)
		m.fails("ringkv get app/machine-1", "anonymous token")
	}
	first.fails("CONSUL_HTTP_TOKEN=root ringkv get -gateway machine-2 app/machine-1", "ask with https")

	// A reload reads the certificates again, in the same process.
	for _, unit := range []string{"ringkv-node", "ringkv-gateway"} {
		before := second.pid(unit)
		second.run("systemctl reload " + unit)
		second.await("journalctl -u " + unit + " | grep 'SIGHUP: reloading certificates'")
		if got := second.pid(unit); got != before {
			t.Errorf("a reload changes the process of %s from %s to %s", unit, before, got)
		}
	}

	// A program that can't start makes systemctl fail.
	second.run("chgrp root /etc/ringkv/key.pem")
	for _, unit := range []string{"ringkv-node", "ringkv-gateway"} {
		second.fails("systemctl restart "+unit, unit+".service failed")
		second.await("journalctl -u " + unit + " | grep 'key.pem: permission denied'")
	}

	// One that can't use Consul starts, and says why it waits. Its port is open when systemctl returns.
	third.run("sed -i /^CONSUL_CACERT/d /etc/default/ringkv-gateway; systemctl restart ringkv-gateway; " +
		"exec 3<>/dev/tcp/127.0.0.1/8001")
	third.await("systemctl status ringkv-gateway | grep 'Status: .*CONSUL_CACERT'")
	third.fails("ringkv status", "x509: certificate signed by unknown authority")
	third.run("systemctl stop consul; systemctl restart ringkv-node; systemctl is-active ringkv-node")
}

// installSecuredCluster pastes the manual's section into a shell. The machine has dir at /mnt.
func (m machine) installSecuredCluster(dir string) {
	m.t.Helper()
	writeFile(m.t, filepath.Join(dir, "pasted"), readGuide(m.t, "installation.md", "A secured cluster").script())
	// As in a terminal, a command that reads its input takes away the lines after it.
	out := m.run(asOperator + "cp /mnt/consul-agent-ca*.pem .; cat /mnt/pasted | bash -e -o pipefail")
	for _, want := range []string{"All keys have three copies", "ago, 3 keys."} {
		if !strings.Contains(out, want) {
			m.t.Fatalf("the pasted lines don't print %q:\n%s", want, out)
		}
	}
}

// startSecuredConsul returns three machines with SSH and a Consul agent each. They have dir at /mnt, which gets
// Consul's CA and certificates.
func startSecuredConsul(t *testing.T, dir string) []machine {
	t.Helper()
	consul, err := subprocess.FindConsul()
	tier.Need(t, err)
	machines := startMachines(t, 3, dir+":/mnt:ro", consul+":/usr/local/bin/consul:ro")
	for _, args := range []string{"ca create", "cert create -server", "cert create -client", "cert create -cli"} {
		if _, err := output(dir, consul, strings.Fields("tls "+args)...); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, filepath.Join(dir, "client.hcl"), fmt.Sprintf(agentConfig, "client"))
	writeFile(t, filepath.Join(dir, "server.hcl"), fmt.Sprintf(agentConfig, "server")+"\nserver = true\nbootstrap = true")
	for i, role := range []string{"server", "client", "client"} {
		machines[i].run("systemctl start ssh; systemd-run --unit consul consul agent -config-file /mnt/" + role + ".hcl")
	}
	for _, m := range machines {
		m.await(asOperator + "consul catalog nodes | grep " + m.name)
	}
	return machines
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// wantGuarded checks that the program at a port authenticates clients, and that Consul refuses it nothing.
func (m machine) wantGuarded(port int) {
	m.t.Helper()
	response := m.run(fmt.Sprintf(
		`exec 3<>/dev/tcp/127.0.0.1/%d; printf 'GET /status HTTP/1.0\r\n\r\n' >&3; cat <&3`, port))
	_, body, _ := strings.Cut(response, "\r\n\r\n")
	var status struct {
		Access struct {
			On      bool
			Warning string
		}
		Refusals []string `json:"consul_refuses"`
	}
	err := json.Unmarshal([]byte(body), &status)
	if a := status.Access; err != nil || !a.On || a.Warning != "" || len(status.Refusals) > 0 {
		m.t.Errorf("port %d of %s isn't guarded (%v): %s", port, m.name, err, response)
	}
}

// pid returns the process of a unit, or "0" if it has none.
func (m machine) pid(unit string) string {
	m.t.Helper()
	return m.run("systemctl show --value --property MainPID " + unit)
}
