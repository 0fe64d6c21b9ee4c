//go:build integration && linux

package processes

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// cutFromPeers drops the Raft and gossip packets of a server until the test ends.
func (s *consulServers) cutFromPeers(i int) {
	for _, protocol := range []string{"tcp", "udp"} {
		for _, direction := range []string{"-s", "-d"} {
			rule := fmt.Sprintf("OUTPUT -w 60 -p %s %s %s -m multiport --ports 8300,8301 -j DROP", protocol, direction, serverIP(i))
			command(s.t, "iptables", strings.Fields("-A "+rule)...)
			s.t.Cleanup(func() { command(s.t, "iptables", strings.Fields("-D "+rule)...) })
		}
	}
}

// All programs reach Consul's servers by one name, with or without TLS. The server that they use is cut off from its
// peers, but still answers them. The test is not parallel, since another one has servers at the same addresses.
func TestProgramsLeaveAConsulServerWithoutALeader(t *testing.T) {
	tier.Verify(t)
	servers := startSecureServers(t)
	addresses := []string{"https://" + serversName + ":8501", serversName + ":8500"}
	c := NewCluster(t, Options{Gateways: 2, Away: true, NodeEnv: servers.env("nodes"), GatewayEnv: servers.env("gateways"),
		ConsulAddress: func(name string) string { return addresses[name[1]%2] }})
	tokens := servers.tokens("app", appRules+`session_prefix "" { policy = "write" }`, 3)
	c.awaitLocks(t, tokens[0])
	var used int
	load.Eventually(t, patience, "a gateway passes its check", func() error {
		entries, _, err := servers.client(0).Health().Service("ringkv-gateway", "", true, nil)
		if err != nil || len(entries) == 0 {
			return fmt.Errorf("the gateways are %v, %v", entries, err)
		}
		used = slices.Index([]string{serverIP(0), serverIP(1), serverIP(2)}, entries[0].Node.Address)
		return nil
	})

	began := time.Now()
	expectInTime := func(what string) {
		t.Helper()
		took := time.Since(began).Round(100 * time.Millisecond)
		t.Logf("%s after %v", what, took)
		if took > tier.Limit(30*time.Second, patience) {
			t.Error("that is too long")
		}
	}
	servers.cutFromPeers(used)
	load.Eventually(t, patience, "the server has lost its leader", func() error {
		leader, err := servers.client(used).Status().Leader()
		if err == nil && leader != "" {
			err = fmt.Errorf("it follows %s", leader)
		}
		return err
	})
	expectInTime("the server has no leader")
	c.awaitLocks(t, tokens[1]) // it takes an access check, the proxy, and the gateway's own client
	expectInTime("a new token gets a lock at each gateway")
	servers.awaitPassing(used, "ringkv-node", 3)
	servers.awaitPassing(used, "ringkv-gateway", 2)
	c.WaitWhole(t)
	expectInTime("all programs are registered with other servers, and ready")

	// After a restart, the server has never had a leader, and can't resolve any token.
	if err := servers.running[used].Kill(); err != nil {
		t.Fatal(err)
	}
	servers.start(used)
	load.Eventually(t, patience, "the server answers", func() error {
		_, err := servers.client(used).Status().Leader()
		return err
	})
	began = time.Now()
	for _, name := range []string{"g3", "g4"} {
		c.Start(t, name)
	}
	c.WaitWhole(t)
	c.awaitLocks(t, tokens[2])
	expectInTime("new gateways are ready, and grant a lock")
	for _, name := range append(c.Nodes(), c.Gateways()...) {
		log := string(read(t, filepath.Join(c.dir, name+".log")))
		if strings.Contains(log, "Permission denied") || strings.Contains(log, "ACL not found") {
			t.Errorf("%s blames its token:\n%s", name, log)
		}
	}
}
