package clustercmd

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A healthCase is a fault, and what g1 has to say about it.
type healthCase struct {
	name    string
	options inprocess.Options
	fault   func(c clitest.Cluster)
	repair  func(c clitest.Cluster) // follows the advice; may be nil

	fails    amount // of the requests for keys in app/ and old/
	unready  string // a part of what /readyz says; empty if the gateway stays ready
	exit     int
	says     []string
	mustLack []string
}

type amount string

const (
	noneFail amount = "none"
	someFail amount = "some"
	allFail  amount = "all"
)

func cutFromG1(machines ...string) func(clitest.Cluster) {
	return func(c clitest.Cluster) {
		for _, m := range machines {
			c.Cut(c.T, "g1", m)
		}
	}
}

func healG1(machines ...string) func(clitest.Cluster) {
	return func(c clitest.Cluster) {
		for _, m := range machines {
			c.Heal(c.T, "g1", m)
		}
	}
}

func gatewayArgs(args ...string) inprocess.Options { return inprocess.Options{GatewayArgs: args} }

// refuseG1 puts servers in the place of all nodes of a fixed list. They pass their checks, and refuse each handshake.
func refuseG1(status int, cause, words string) func(clitest.Cluster) {
	return func(c clitest.Cluster) {
		var addrs []string
		for _, name := range []string{"s1", "s2", "s3"} {
			addrs = append(addrs, c.Serve(c.T, name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == wire.Path {
					w.Header().Set("Ringkv-Versions", "11-12")
					http.Error(w, fmt.Sprintf(`{"cause":%q,"detail":%q}`, cause, words), status)
				}
			})))
		}
		c.Restart(c.T, "g1", "-nodes", strings.Join(addrs, ","))
	}
}

// behindAgent restarts g1 with an agent of its own, which has ACLs and knows only the anonymous token. While
// broken is set, it fails each transaction, by which tokens are checked.
func behindAgent(c clitest.Cluster, broken *atomic.Bool) {
	consul := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: inprocess.ConsulAddress})
	consul.Transport = c.HTTP.Transport
	consul.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	agent := c.Serve(c.T, "s1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/txn" && broken.Load():
			http.Error(w, "No cluster leader", http.StatusInternalServerError)
		case r.URL.Path == "/v1/txn" && r.Header.Get("X-Consul-Token") != "anonymous":
			http.Error(w, "ACL not found", http.StatusForbidden)
		default:
			consul.ServeHTTP(w, r)
		}
	}))
	c.Restart(c.T, "g1", "CONSUL_HTTP_ADDR="+agent)
}

// loseTable kills two replicas of the table of folders.
func loseTable(c clitest.Cluster) {
	rows := strings.Split(c.Expect(0, "", "where", record.FoldersKey), "\n")
	c.Kill(c.T, strings.Fields(rows[1])[0], strings.Fields(rows[2])[0])
}

var (
	fixedList = inprocess.Options{Static: true}
	fourNodes = inprocess.Options{Nodes: 4, NodeArgs: []string{"-rebalance-after", "1h"}}

	wrongAdvice = []string{"kvnode remove", "its disk and its links", "requests go on"}
)

var ownFaults = []healthCase{
	{name: "revoked key", fault: func(c clitest.Cluster) {
		c.Cut(c.T, "g1", "consul")
		agent := c.ConsulClient(c.T, inprocess.ConsulAddress).Agent()
		services, err := agent.Services()
		for id, s := range services {
			if s.Service == "ringkv-gateway" && err == nil {
				err = agent.ServiceDeregister(id)
			}
		}
		if err != nil {
			c.T.Fatal(err)
		}
		time.Sleep(5*time.Minute + 15*time.Second)
	}, repair: healG1("consul"), fails: allFail, unready: "nodes refuse this gateway", exit: 2,
		says: []string{"refused by three nodes", "start the Consul agent of this gateway"}, mustLack: wrongAdvice},
	{name: "a key that the nodes can't look up", fault: func(c clitest.Cluster) {
		c.Cut(c.T, "n1", "consul") // the nodes would admit it as soon as Consul lists it
		c.Cut(c.T, "n2", "consul")
		c.Restart(c.T, "g1")
	}, fails: allFail, unready: "the call to Consul failed", exit: 2, says: []string{"the call to Consul failed"}},
	{name: "too many gateways", options: fixedList, fault: refuseG1(503, "full", "any words"),
		fails: allFail, unready: "limit of gateways", exit: 2, says: []string{`the limit "gateways"`},
		mustLack: wrongAdvice},
	{name: "other wire version", options: fixedList, fault: refuseG1(426, "", "upgrade the older one"),
		fails: allFail, unready: "upgrade the older one", exit: 2, says: []string{"upgrade the older one"},
		mustLack: wrongAdvice},
	{name: "other cluster", options: fixedList,
		fault: func(c clitest.Cluster) { c.Restart(c.T, "g1", "-service", "other") },
		fails: allFail, unready: "compare -service", exit: 2, says: []string{"compare -service"},
		mustLack: wrongAdvice},
	{name: "no placement", fault: func(c clitest.Cluster) { c.Restart(c.T, "g1", "-service", "other") },
		fails: allFail, unready: "waiting for", exit: 2, says: []string{"waiting for"}},
	{name: "one link cut", fault: cutFromG1("n1"), fails: noneFail, exit: 1,
		says: []string{"n1 runs, but this gateway can't reach it"}, mustLack: wrongAdvice},
	{name: "two links cut", fault: cutFromG1("n1", "n2"), repair: healG1("n1", "n2"), fails: allFail,
		unready: "can't reach nodes that run", exit: 2, says: []string{"open the firewall"}, mustLack: wrongAdvice},
	{name: "all links cut", fault: cutFromG1("n1", "n2", "n3"), fails: allFail, unready: "no node answers", exit: 2,
		says: []string{"can't reach three nodes that run"}, mustLack: wrongAdvice},
	{name: "two links of a fixed list cut", options: fixedList, fault: cutFromG1("n1", "n2"), fails: allFail,
		unready: "can't reach nodes that run", exit: 2, says: []string{"open the firewall"}},
	{name: "two of four links and Consul cut", options: fourNodes, fault: cutFromG1("n1", "n2", "consul"),
		fails:   someFail,
		unready: "can't reach nodes that run", exit: 2, says: []string{"open the firewall"}, mustLack: wrongAdvice[:2]},
	{name: "two links drop packets", fault: func(c clitest.Cluster) { c.Hold(c.T, "g1", "n1"); c.Hold(c.T, "g1", "n2") },
		fails: allFail, unready: "can't reach nodes that run", exit: 2, says: []string{"open the firewall"},
		mustLack: wrongAdvice},
	{name: "minority of a partition", fault: func(c clitest.Cluster) {
		for _, far := range []string{"n1", "n2"} {
			c.Cut(c.T, "g1", far)
			c.Cut(c.T, "n3", far)
		}
		time.Sleep(30 * time.Second) // until then, the checks in Consul may be those of dead machines
	}, fails: allFail, unready: "can't reach nodes that run", exit: 2, says: []string{"open the firewall"}},
	{name: "started after two nodes have died", fault: func(c clitest.Cluster) {
		c.Kill(c.T, "n1", "n2")
		time.Sleep(5 * time.Second)
		c.Restart(c.T, "g1")
	}, fails: allFail, unready: "no node that may answer stale reads", exit: 2, says: []string{"start it"}},
	{name: "outdated placement", fault: func(c clitest.Cluster) {
		c.Cut(c.T, "g1", "consul")
		for _, id := range []string{"n4", "n5", "n6"} {
			c.Start(c.T, id)
		}
		time.Sleep(time.Minute)
	}, repair: healG1("consul"), fails: someFail, unready: "placement is outdated", exit: 2,
		says: []string{"placement is outdated"}, mustLack: wrongAdvice},
	{name: "ACLs unknown", fault: func(c clitest.Cluster) {
		var broken atomic.Bool
		broken.Store(true)
		behindAgent(c, &broken)
	}, fails: allFail, unready: "whether Consul has ACLs", exit: 2, says: []string{"check the agent"}},
	{name: "all keys in Consul, which is cut off", options: gatewayArgs("-from-consul", "*"),
		fault: cutFromG1("consul"),
		fails: allFail, unready: "all keys are in Consul", exit: 2, says: []string{"Requests for '*' fail"},
		mustLack: wrongAdvice},
	{name: "all keys in Consul, without the flag",
		fault: func(c clitest.Cluster) { c.Start(c.T, "g2", "-from-consul", "*") },
		fails: allFail, unready: "-from-consul lacks them", exit: 2, says: []string{"ringkv folders"}},
}

// These faults leave some keys, or stale reads, to all gateways alike. So no gateway may ever fail /readyz.
var sharedFaults = []healthCase{
	{name: "Consul is down", fault: cutFromG1("consul"), fails: noneFail, exit: 0, says: []string{"requests go on"}},
	{name: "two nodes hang", fault: func(c clitest.Cluster) { c.Isolate(c.T, "n1"); c.Isolate(c.T, "n2") },
		fails: allFail, exit: 2, says: []string{"start it"}, mustLack: []string{"firewall"}},
	{name: "two nodes of a fixed list die", options: fixedList, fault: func(c clitest.Cluster) { c.Kill(c.T, "n1", "n2") },
		fails: allFail, exit: 2, says: []string{"start it"}, mustLack: []string{"firewall"}},
	{name: "two of four nodes hang while Consul is down", options: fourNodes, fault: func(c clitest.Cluster) {
		c.Isolate(c.T, "consul")
		c.Isolate(c.T, "n1")
		c.Isolate(c.T, "n2")
	}, fails: someFail, exit: 2, says: []string{"start it"}, mustLack: []string{"firewall"}},
	{name: "a folder in Consul, which is down", options: gatewayArgs("-from-consul", "old/"),
		fault:  cutFromG1("consul"),
		repair: healG1("consul"), fails: someFail, exit: 2, says: []string{`Requests for "old/" fail`},
		mustLack: wrongAdvice},
	{name: "a folder in Consul, which hangs", options: gatewayArgs("-from-consul", "old/"),
		fault: func(c clitest.Cluster) { c.Isolate(c.T, "consul") },
		fails: someFail, exit: 2, says: []string{`Requests for "old/" fail`}, mustLack: wrongAdvice},
	{name: "an adopted folder while Consul is down", options: gatewayArgs("-from-consul", "old/"),
		fault: func(c clitest.Cluster) {
			c.Expect(0, "", "adopt", "-yes", "old/")
			c.Cut(c.T, "g1", "consul")
		}, fails: noneFail, exit: 0, says: []string{"requests go on"}},
	{name: "a folder of another gateway", fault: func(c clitest.Cluster) { c.Start(c.T, "g2", "-from-consul", "old/") },
		fails: someFail, exit: 2, says: []string{`Requests for "old/" fail`, "-from-consul lacks them"}},
	{name: "the table of folders is unreadable", fault: loseTable, options: inprocess.Options{Nodes: 4,
		NodeArgs: fourNodes.NodeArgs, GatewayArgs: []string{"-from-consul", "old/"}},
		fails: someFail, exit: 2, says: []string{`requests for "old/" fail: the table of folders can't be read`}},
	{name: "tokens can't be checked", fault: func(c clitest.Cluster) {
		var broken atomic.Bool
		behindAgent(c, &broken)
		c.WaitReady(c.T, "g1")
		c.Expect(0, "", "put", "other/key", "v")
		broken.Store(true)
	}, fails: allFail, exit: 2, says: []string{"Consul can't check ACL tokens"}},
}

// /readyz and the status say what the clients of a gateway get, and they do so before any request has failed.
func TestHealthSaysWhatClientsGet(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for _, tt := range append(ownFaults, sharedFaults...) {
		t.Run(tt.name, func(t *testing.T) {
			clitest.WithCluster(t, tt.options, func(t *testing.T, c clitest.Cluster) { tt.check(c) })
		})
	}
}

func (tt healthCase) check(c clitest.Cluster) {
	t := c.T
	c.WaitReady(t, "g1")
	tt.fault(c)
	for range 15 {
		time.Sleep(time.Second)
		if r := c.Client.Do(t.Context(), "GET", c.Addr, "/readyz", nil); tt.unready == "" && r.Status != http.StatusOK {
			t.Fatalf("/readyz: %v", r)
		}
	}
	for _, path := range []string{"/readyz", "/health-check"} {
		r := c.Client.Do(t.Context(), "GET", c.Addr, path, nil)
		if (r.Status == http.StatusOK) != (tt.unready == "") ||
			(path == "/readyz" && !strings.Contains(r.Text, tt.unready)) {
			t.Errorf("%s: %v, want %q", path, r, tt.unready)
		}
	}
	metrics := c.Client.Do(t.Context(), "GET", c.Addr, "/metrics", nil).Text
	if isDown := strings.Contains(metrics, `ringkv_cluster_state{state="down"} 1`); isDown != (tt.exit == 2) {
		t.Errorf("the metrics say down = %v", isDown)
	}
	exit, out, errs := c.Ringkv("status")
	right := exit == tt.exit
	for _, text := range tt.says {
		right = right && strings.Contains(out, text)
	}
	for _, text := range tt.mustLack {
		right = right && !strings.Contains(out, text)
	}
	if !right {
		t.Errorf("exit status %d, want %d with %q and without %q:\n%s%s", exit, tt.exit, tt.says, tt.mustLack, out, errs)
	}
	if got := failingRequests(c); got != tt.fails {
		t.Errorf("%s of the requests fail, want %s", got, tt.fails)
	}
	if tt.repair != nil {
		tt.repair(c)
		c.WaitReady(t, "g1")
		time.Sleep(15 * time.Second)
		c.Expect(0, "three copies", "status")
		if got := failingRequests(c); got != noneFail {
			t.Errorf("after the repair, %s of the requests fail", got)
		}
	}
}

// failingRequests reads and writes keys of app/ and old/ at once.
func failingRequests(c clitest.Cluster) amount {
	const keys = 48
	statuses := make(chan int)
	for i := range keys {
		go func() {
			path := fmt.Sprint("/v1/kv/", []string{"app/", "old/"}[i%2], i)
			statuses <- c.Client.Do(c.T.Context(), []string{"PUT", "GET"}[i/2%2], c.Addr, path, new("v")).Status
		}()
	}
	failed := 0
	for range keys {
		if status := <-statuses; status != http.StatusOK && status != http.StatusNotFound {
			failed++
		}
	}
	switch failed {
	case 0:
		return noneFail
	case keys:
		return allFail
	}
	return someFail
}
