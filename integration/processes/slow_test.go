//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

const (
	slowBegins = `msg="component is slow"`
	slowEnds   = `msg="component is no longer slow"`
)

// Load and maintenance name no component. Each fault names its component and no other, until it ends. The test prints
// how long that takes: package slowness checks these times in fake time.
func TestSlowComponentsAreNamed(t *testing.T) {
	tier.Verify(t)
	needLinks(t)
	consul, consulAddr := startOwnConsul(t)
	c := NewCluster(t, Options{Gateways: 2, Grouped: true, ConsulAddress: func(string) string { return consulAddr }})
	toAndFromN2 := func(how string) []string {
		return []string{fmt.Sprintf("--dport %s %s", port(t, c.Address(t, "n2")), how),
			fmt.Sprintf("-m owner --gid-owner %d %s", c.process(t, "n2").Group, how)}
	}
	var g2 struct{ ID string }
	if err := c.client.Ask(t, c.Address(t, "g2"), "/status", &g2); err != nil {
		t.Fatal(err)
	}
	for _, fault := range []struct {
		name             string
		kind, who, cause string
		witness          string // a program that logs and exports the finding
		begin            func(t *testing.T) (end func())
	}{
		{"a slow disk", "node", "n2", "disk", "n2", func(t *testing.T) func() {
			return inject(t, c.process(t, "n2"), "fsync,fdatasync:delay_enter=100000")
		}},
		{"a starved node", "node", "n2", "cpu", "g1", func(t *testing.T) func() { return starve(t, c.process(t, "n2")) }},
		{"a lossy link", "node", "n2", "network", "n1", func(t *testing.T) func() {
			return cutAll(t, toAndFromN2(lose(0.1)))
		}},
		{"a flapping link", "node", "n2", "network", "n1", func(t *testing.T) func() {
			return repeat(t, func(ctx context.Context) {
				heal := cutAll(t, toAndFromN2("-j DROP"))
				poll.Pause(ctx, 3*time.Second)
				heal()
				poll.Pause(ctx, 6*time.Second)
			})
		}},
		{"a starved gateway", "gateway", g2.ID, "cpu", "g2", func(t *testing.T) func() { return starve(t, c.process(t, "g2")) }},
		{"a slow disk under Consul", "consul", "consul", "unknown", "n1", func(t *testing.T) func() {
			heal := inject(t, consul, "fsync,fdatasync:delay_enter=200000")
			stop := repeat(t, func(ctx context.Context) {
				c.client.Do(ctx, "PUT", consulAddr, "/v1/kv/busy", new(fmt.Sprint(rand.Int())))
			})
			return func() { heal(); stop() }
		}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			labels := fmt.Sprintf(`{cause=%q,kind=%q,name=%q}`, fault.cause, fault.kind, fault.who)
			isExported := func() bool {
				metrics := c.client.Do(t.Context(), "GET", c.Address(t, fault.witness), "/metrics", nil).Text
				return strings.Contains(metrics, "\n"+alertedMetric(t, fault.kind)+labels+" 1\n")
			}
			logged := len(c.process(t, fault.witness).Tail(1 << 24))
			stopClient := c.timeRequests(t)
			end := sync.OnceFunc(fault.begin(t))
			defer end()
			toName := c.awaitSlow(t, fault.who, fault.cause)
			load.Eventually(t, patience, fault.witness+" exports "+labels, func() error {
				if !isExported() {
					return fmt.Errorf("it doesn't")
				}
				return nil
			})
			end()
			toClear := c.awaitSlow(t, fault.who, "")
			longest, failed := stopClient()
			t.Logf("named after %.1f s, cleared after %.1f s; the longest request took %v, and %d failed",
				toName.Seconds(), toClear.Seconds(), longest.Round(time.Millisecond), failed)
			load.Eventually(t, patience, fault.witness+" has logged the beginning and the end", func() error {
				log := c.process(t, fault.witness).Tail(1 << 24)[logged:]
				fields := fmt.Sprintf(" kind=%s name=%s cause=%s", fault.kind, fault.who, fault.cause)
				if strings.Count(log, slowBegins+fields) != 1 || strings.Count(log, slowEnds+fields) != 1 || isExported() {
					return fmt.Errorf("exported: %v, and its log is:\n%s", isExported(), log)
				}
				return nil
			})
			if failed > 0 {
				t.Errorf("%d requests failed", failed)
			}
		})
	}
	t.Run("healthy", func(t *testing.T) { c.blamesNobody(t) })
}

// blamesNobody saturates the machine with requests, and then takes backups, adds a node and restarts all nodes.
func (c *Cluster) blamesNobody(t *testing.T) {
	findings := func() (lines []string) {
		for _, name := range append(c.Nodes(), c.Gateways()...) {
			for line := range strings.Lines(c.process(t, name).Tail(1 << 24)) {
				if strings.Contains(line, slowBegins) {
					lines = append(lines, name+": "+line)
				}
			}
		}
		return lines
	}
	before := len(findings())
	value, gateways := strings.Repeat("v", 1000), []string{c.Address(t, "g1"), c.Address(t, "g2")}
	var clients []func()
	for i := range 256 {
		clients = append(clients, repeat(t, func(ctx context.Context) {
			key := fmt.Sprint("load/", rand.IntN(20_000))
			c.client.Put(ctx, gateways[i%2], key, value)
			c.client.Get(ctx, gateways[i%2], key)
		}))
	}
	// Each phase lasts for longer than it takes to name a fault.
	phase := func(name string, work func()) {
		for began := time.Now(); time.Since(began) < 20*time.Second; {
			work()
		}
		if found := findings(); len(found) > before {
			t.Fatalf("after %s, the logs have %d new findings among these:\n%s", name, len(found)-before, strings.Join(found, ""))
		}
	}
	justLoad := func() { c.client.Do(t.Context(), "GET", gateways[0], "/v1/kv/none?index=1&wait=1s", nil) }
	phase("load", justLoad)
	for _, stop := range clients {
		stop()
	}
	c.timeRequests(t)
	phase("backups", func() {
		if _, err := c.ringkv(t, "g1", "backup", t.TempDir()); err != nil {
			t.Fatal(err)
		}
	})
	c.Start(t, "n4")
	phase("a rebalance", func() { c.WaitWhole(t); justLoad() })
	for _, id := range c.Nodes() {
		c.Stop(t, id)
		c.Start(t, id)
		c.WaitWhole(t)
	}
	phase("a rolling restart", justLoad)
}

// awaitSlow waits until the status names a component with a cause, or none if that is empty, and returns how long that
// took. It fails the test if the status names another component.
func (c *Cluster) awaitSlow(t *testing.T, who, cause string) time.Duration {
	t.Helper()
	began := time.Now()
	load.Eventually(t, patience, fmt.Sprintf("the cause of %s is %q", who, cause), func() error {
		var s diagnosis.Status
		if err := c.client.Ask(t, c.Address(t, "g1"), "/cluster", &s); err != nil {
			return err
		}
		got := ""
		for _, f := range s.Slow {
			if f.Name != who {
				t.Fatalf("the status blames %s:\n%s", f.Name, s.Text())
			}
			got = string(f.Cause)
		}
		if got != cause {
			return fmt.Errorf("the status is:\n%s", s.Text())
		}
		if cause != "" {
			t.Logf("the status is %s:\n%s", s.State, s.Text())
		}
		return nil
	})
	return time.Since(began)
}

// alertedMetric returns the name of the metric on which the shipped alert for a kind of component rests.
func alertedMetric(t *testing.T, kind string) string {
	t.Helper()
	found := regexp.MustCompile(`by \(job, name, cause\) \(max_over_time\((\w+)\{kind="` + kind + `"\}`).
		FindStringSubmatch(readDeploy(t, "alerts.yaml"))
	if found == nil {
		t.Fatalf("no alert names a slow %s", kind)
	}
	return found[1]
}

// timeRequests writes and reads about 20 keys a second at g1, until stop is called.
func (c *Cluster) timeRequests(t *testing.T) (stop func() (longest time.Duration, failed int)) {
	var longest time.Duration
	failed, gateway := 0, c.Address(t, "g1")
	end := repeat(t, func(ctx context.Context) {
		key := fmt.Sprint("/kv/timed/", rand.IntN(1000))
		for _, method := range []string{"PUT", "GET"} {
			began := time.Now()
			if r := c.client.Do(context.WithoutCancel(ctx), method, gateway, key, new("")); r.Status != 200 {
				failed++
			}
			longest = max(longest, time.Since(began))
		}
		poll.Pause(ctx, 50*time.Millisecond)
	})
	return func() (time.Duration, int) { end(); return longest, failed }
}

// repeat calls step again and again, until stop is called or the test ends.
func repeat(t *testing.T, step func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			step(ctx)
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// starve lets a process run for 20 ms in every 200.
func starve(t *testing.T, p *subprocess.Process) (stop func()) {
	signal := func(s syscall.Signal) {
		if err := p.Signal(s); err != nil {
			t.Error(err)
		}
	}
	return repeat(t, func(ctx context.Context) {
		signal(syscall.SIGSTOP)
		poll.Pause(ctx, 180*time.Millisecond)
		signal(syscall.SIGCONT)
		poll.Pause(ctx, 20*time.Millisecond)
	})
}

// cutAll sets several firewall rules.
func cutAll(t *testing.T, rules []string) (heal func()) {
	var cuts []cut
	for _, rule := range rules {
		cuts = append(cuts, cutOff(t, rule))
	}
	return func() {
		for _, cut := range cuts {
			cut.heal(t)
		}
	}
}

// startOwnConsul starts a Consul server with a data directory. Unlike consultest, it returns the process.
func startOwnConsul(t *testing.T) (_ *subprocess.Process, addr string) {
	t.Helper()
	_, missing := subprocess.FindConsul()
	tier.Need(t, missing)
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	server := subprocess.Consul{Name: "consul", Dir: t.TempDir(), Ports: [3]int(ports)}
	command, err := server.Command()
	if err != nil {
		t.Fatal(err)
	}
	p, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
	})
	return p, server.Addr()
}
