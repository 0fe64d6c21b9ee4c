//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The zero load.Promise is the one that the README gives while one program is in trouble.
// whateverFails is for more trouble than that: requests may fail, but nothing is lost.
var whateverFails = load.Promise{Errors: 1, Gap: time.Hour}

// One cluster is asked one question after the other: something breaks under load, and is mended.
// What the clients saw is judged each time.
func TestReadsAndWritesSurvive(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2})
	all := []string{"n1", "n2", "n3"}
	for _, q := range []struct {
		name    string
		promise load.Promise
		happens func(t *testing.T, l *load.Load)
	}{
		{"a node frozen", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.Freeze(t, "n2")
			c.expectGone(t, l, "n2")
			l.Continue(t, 2*load.Rate)
			c.Thaw(t, "n2")
		}},
		{"a node destroyed", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.Destroy(t, "n3")
			c.expectGone(t, l, "n3")
			c.Start(t, "n3")
		}},
		{"nodes restarted in turn", load.Promise{}, func(t *testing.T, l *load.Load) {
			before, _ := c.client.Ring(t, c.Address(t, "g1"))
			for _, id := range all {
				c.Stop(t, id)
				c.Start(t, id)
				c.WaitWhole(t) // a gateway may not have noticed the restart, so ask the node, too
			}
			if now, err := c.client.Ring(t, c.Address(t, "g1")); err != nil ||
				now.Generation != before.Generation {
				t.Errorf("restarts have changed the placement: %+v, then %+v (%v)",
					before, now, err)
			}
		}},
		{"a node in maintenance", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.maintain(t, "n2", true)
			c.expectGone(t, l, "n2")
			l.Continue(t, load.Rate)
			c.maintain(t, "n2", false)
		}},
		{"Consul stopped", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.Consul.Kill()
			c.expectNotReady(t, "g3")
			l.Continue(t, 3*load.Rate)
			c.Consul.Restart()
			c.waitChecked(t, all...)
			c.Kill(t, "g3")
			c.Forget("g3")
		}},
		{"Consul emptied", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.Consul.Empty()
			c.waitChecked(t, all...)
		}},
		{"all nodes killed at once", whateverFails, func(t *testing.T, l *load.Load) {
			c.Kill(t, all...)
			for _, id := range all {
				c.Start(t, id)
			}
		}},
		{"all nodes frozen", whateverFails, func(t *testing.T, l *load.Load) {
			for _, id := range all {
				c.Freeze(t, id)
			}
			l.Pass(t, load.Clients) // each client has given up once
			for _, id := range all {
				c.Thaw(t, id)
			}
		}},
		{"a gateway killed", whateverFails, func(t *testing.T, l *load.Load) {
			c.Kill(t, "g1")
			l.Continue(t, load.Rate)
			c.Start(t, "g1")
		}},
		{"a gateway frozen", whateverFails, func(t *testing.T, l *load.Load) {
			c.Freeze(t, "g1")
			l.Continue(t, load.Rate)
			c.Thaw(t, "g1")
		}},
		{"a second process of a node", load.Promise{}, func(t *testing.T, l *load.Load) {
			c.expectRefused(t)
		}},
	} {
		t.Run(q.name, func(t *testing.T) {
			l := load.Start(t, c, load.Steady, "g1", "g2")
			l.Fault("%s", q.name)
			q.happens(t, l)
			c.WaitWhole(t)
			l.Continue(t, load.Rate/2)
			l.Judge(t, q.promise)
		})
	}
}

// expectGone checks that the gateways stop using a node in time. Consul's check has an interval of
// 1 s and a timeout of 0.5 s. Another 0.1 s is for telling the gateways.
func (c *Cluster) expectGone(t *testing.T, l *load.Load, id string) {
	t.Helper()
	const promised, busy = 1600 * time.Millisecond, 500 * time.Millisecond
	limit := tier.Limit(promised+busy, 10*time.Second) // which is below the TTL of a heartbeat
	began := l.History.Now()
	var others []string
	for _, other := range c.Nodes() {
		if other != id {
			others = append(others, other)
		}
	}
	for _, g := range c.Gateways() {
		load.Eventually(t, patience, g+" stops using "+id, func() error {
			return c.uses(t, g, others...)
		})
	}
	took := time.Duration(l.History.Now() - began)
	if stalled, _ := l.Stalled(began); took > limit+stalled {
		t.Errorf("%s was used for %v, want %v at most; the machine stood still for %v",
			id, took, limit, stalled)
	}
}

// maintain is `consul maint` for the service of a node.
func (c *Cluster) maintain(t *testing.T, id string, on bool) {
	t.Helper()
	service, agent := "ringkv-node-"+id, c.Consul.Client.Agent()
	err := agent.DisableServiceMaintenance(service)
	if on {
		err = agent.EnableServiceMaintenance(service, "a test")
	}
	if err != nil {
		t.Fatal(err)
	}
}

// expectNotReady starts a gateway while Consul is down. It lives, and says what it lacks.
func (c *Cluster) expectNotReady(t *testing.T, name string) {
	t.Helper()
	c.Start(t, name)
	addr := c.Address(t, name)
	load.Eventually(t, patience, name+" is alive", func() error {
		if r := c.client.Do(t.Context(), http.MethodGet, addr, "/livez", nil); r.Status != 200 {
			return fmt.Errorf("/livez: %v", r)
		}
		return nil
	})
	r := c.client.Put(t.Context(), addr, "some", "value")
	if r.Status != 503 || r.Error != "not_ready" || r.Outcome != "none" || !strings.Contains(r.Text, "Consul hasn't answered") {
		t.Errorf("PUT without Consul = %v, want 503 not_ready, outcome none, and the cause", r)
	}
}

// waitChecked waits until Consul, which had been away, has checked all nodes. Until then it may
// call them down, and requests go on all the same.
func (c *Cluster) waitChecked(t *testing.T, ids ...string) {
	t.Helper()
	load.Eventually(t, patience, "Consul has checked all nodes", func() error {
		checks, err := c.Consul.Client.Agent().ChecksWithFilter(
			`ServiceName == "ringkv-node" and Status == "passing"`)
		if err == nil && len(checks) != 2*len(ids) {
			err = fmt.Errorf("%d checks pass, want two for each node", len(checks))
		}
		return err
	})
}

// expectRefused starts a node a second time: by a copied start script, and by a copied directory.
func (c *Cluster) expectRefused(t *testing.T) {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "copied")
	if err := os.CopyFS(copied, os.DirFS(c.NodeData("n1"))); err != nil {
		t.Fatal(err)
	}
	registration := func() *api.AgentService {
		service, _, err := c.Consul.Client.Agent().Service("ringkv-node-n1", nil)
		if err != nil {
			t.Fatal(err)
		}
		return service
	}
	before := registration()
	for _, double := range []struct{ id, data, says string }{
		{"n1", filepath.Join(t.TempDir(), "new"), "another process serves as node n1"},
		{"n1", copied, "another process serves as node n1"},
		{"n1", c.NodeData("n1"), "in use by another node"},
		{"n9", copied, "belongs to another node"},
	} {
		ports, err := subprocess.FreePorts(1)
		if err != nil {
			t.Fatal(err)
		}
		p, err := subprocess.Start(subprocess.Command{
			Name: "a second " + double.id, Path: program("kvnode"), Log: filepath.Join(t.TempDir(),
				"log"),
			Args: []string{"-addr", subprocess.Loopback(ports[0]), "-id", double.id, "-data",
				double.data},
			Env: []string{"CONSUL_HTTP_ADDR=" + c.Consul.Addr},
		})
		if err != nil {
			t.Fatal(err)
		}
		if status := awaitExit(t, p); status != 1 || !strings.Contains(p.Tail(1<<10), double.says) {
			t.Errorf("%s = status %d, %s\nwant status 1 and %q",
				p.Name, status, p.Tail(1<<10), double.says)
		}
		// Consul is asked at once, since n1 would repair its registration at its next heartbeat.
		if now := registration(); !reflect.DeepEqual(now, before) {
			t.Errorf("%s has changed the registration of n1 from %+v to %+v", p.Name, before, now)
		}
		checks, err := c.Consul.Client.Agent().Checks()
		if ttl := checks["ringkv-node-n1:ttl"]; ttl == nil || ttl.Status != api.HealthPassing {
			t.Errorf("after %s, the TTL check of n1 is %+v (%v)", p.Name, ttl, err)
		}
		c.WaitRing(t, "n1", "n2", "n3")
	}
}
