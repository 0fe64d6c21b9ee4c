//go:build integration && linux

package processes

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The first node and gateway reach Consul's servers by name, the second ones through a balancer, and the third ones
// without TLS. Each server fails in turn.
func TestConsulWithoutClientAgents(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	servers := startSecureServers(t)
	addresses := []string{"https://" + serversName + ":8501", "https://" + balancerAddr, serversName + ":8500"}
	c := NewCluster(t, Options{Gateways: 3, Away: true, NodeEnv: servers.env("nodes"), GatewayEnv: servers.env("gateways"),
		ConsulAddress: func(name string) string { return addresses[name[1]-'1'] }})
	tokens := servers.tokens("app", appRules+`session_prefix "" { policy = "write" }`, 4)
	for i := range servers.running {
		c.awaitLocks(t, tokens[3])
		stop := c.useKnownToken(t, tokens[3])
		repair := servers.fail(i)
		took := c.awaitLocks(t, tokens[i])
		if t.Logf("server %d has failed: a new token gets a lock after %v", i, took); slices.Max(took) > tier.Limit(15*time.Second, patience) {
			t.Error("that is too long")
		}
		servers.awaitRegistrations(i)
		if stop(); i == 0 {
			c.moveAFolderBesideStaleRegistrations(t)
		}
		repair()
	}
	c.awaitState(t, diagnosis.Well)
	shell{T: t, c: c}.withToken(consultest.Root).run(0, "", "ringkv release -yes doc/")
}

// moveAFolderBesideStaleRegistrations gives the gateways -from-consul, which their registrations with the dead server lack.
// One is replaced as a pod is, and the others keep their addresses, but have no chance to clean up.
func (c *Cluster) moveAFolderBesideStaleRegistrations(t *testing.T) {
	c.Stop(t, "g3")
	delete(c.programs, "g3")
	c.Kill(t, "g1", "g2")
	for _, name := range c.Gateways() {
		c.Start(t, name, "RINGKV_FROM_CONSUL=doc/")
	}
	c.WaitWhole(t)
	load.Eventually(t, patience, "the folder moves", func() error {
		cmd := exec.CommandContext(t.Context(), program("ringkv"), "adopt", "-yes", "-gateway", c.Address(t, "g1"), "doc/")
		cmd.Env = []string{"CONSUL_HTTP_TOKEN=" + consultest.Root}
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// awaitRegistrations waits until all programs pass their checks at other servers than a dead one.
func (s *consulServers) awaitRegistrations(dead int) {
	s.awaitPassing(dead, "ringkv-node", 3)
	s.awaitPassing(dead, "ringkv-gateway", 3)
}

// awaitPassing waits until a number of instances of a service pass their checks at other servers than a lost one.
func (s *consulServers) awaitPassing(lost int, service string, want int) {
	load.Eventually(s.t, patience, service+" passes its checks", func() error {
		entries, _, err := s.client((lost+1)%3).Health().Service(service, "", true, nil)
		entries = slices.DeleteFunc(entries, func(e *api.ServiceEntry) bool { return e.Node.Address == serverIP(lost) })
		if err == nil && len(entries) != want {
			err = fmt.Errorf("%d instances pass, want %d", len(entries), want)
		}
		return err
	})
}

// useKnownToken writes and reads a key at each gateway until stop is called. No request may fail.
func (c *Cluster) useKnownToken(t *testing.T, token string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for _, gateway := range c.Gateways() {
		addr, header := c.Away(t, gateway), "X-Consul-Token: "+token
		use := func(context.Context) {
			c.expect(t, addr, question{header, "PUT /v1/kv/app/" + gateway, 200}, question{header, "GET /kv/app/" + gateway, 200})
		}
		use(ctx)
		clients.Go(func() { poll.Every(ctx, 100*time.Millisecond, nil, use) })
	}
	return func() { cancel(); clients.Wait() }
}

// awaitLocks returns how long it takes to create a session and acquire a lock at each gateway.
func (c *Cluster) awaitLocks(t *testing.T, token string) []time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	began, took := time.Now(), make([]time.Duration, len(c.Gateways()))
	var clients sync.WaitGroup
	for i, gateway := range c.Gateways() {
		put := func(path, body string) load.Reply {
			// Consul itself holds on to a request that it has forwarded to a dead leader.
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			return c.client.Do(ctx, "PUT", c.Away(t, gateway), path, &body, "X-Consul-Token: "+token)
		}
		clients.Go(func() {
			var last load.Reply
			for ; ctx.Err() == nil && last.Text != "true"; poll.Pause(ctx, 100*time.Millisecond) {
				var session struct{ ID string }
				if last = put("/v1/session/create", `{"TTL":"30s"}`); json.Unmarshal([]byte(last.Text), &session) == nil {
					last = put("/v1/kv/app/"+session.ID+"?acquire="+session.ID, "")
				}
			}
			if took[i] = time.Since(began).Round(100 * time.Millisecond); last.Text != "true" {
				t.Errorf("%s grants no lock: %v", gateway, last)
			}
		})
	}
	clients.Wait()
	return took
}

func TestStopNowEndsStopWait(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{NodeArgs: []string{"-stop-wait", "1h"}})
	c.Kill(t, "n1")
	c.signal(t, "n2", syscall.SIGTERM)
	c.awaitState(t, diagnosis.Short, "n2 waits to stop, because n1 is down")
	if text, err := c.Operate(t, "n2", "stop-now"); err != nil || c.AwaitExit(t, "n2") != 0 {
		t.Errorf("kvnode stop-now = %s (%v), want it and the node to exit with 0", text, err)
	}
}

func TestASecondSignalEndsStopWait(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Static: true, NodeArgs: []string{"-stop-wait", "1h"}})
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		c.Kill(t, "n1")
		c.signal(t, "n2", signal)
		c.awaitState(t, diagnosis.Short, c.Address(t, "n2")+" waits to stop, because "+c.Address(t, "n1")+" is down")
		if c.signal(t, "n2", signal); c.AwaitExit(t, "n2") != 0 {
			t.Errorf("after the signal %q, the exit status is not 0", signal)
		}
		c.Start(t, "n1")
		c.Start(t, "n2")
		// With this round's cached status, the next round would send both signals at once, and they could coalesce.
		c.awaitState(t, diagnosis.Well)
		c.WaitWhole(t)
	}
}
