// Package inprocess runs the shipped nodes and gateways as a whole cluster in one process, in fake time. They have their
// own flags and defaults, real files, a network in memory, and the stand-in for Consul of package fakeconsul.
//
//	inprocess.Test(t, inprocess.Options{Nodes: 4}, func(t *testing.T, c *inprocess.Cluster) {
//		c.Kill(t, "n4")
//		time.Sleep(2 * time.Minute) // takes no longer than the cluster has work to do
//		c.WaitRing(t, "n1", "n2", "n3")
//	})
//
// Fake time passes only while all goroutines wait for each other or for a timer. So a test may open no real socket and
// start no process, and it hangs if the product holds a mutex during a wait. Computing and the disk take no time, so a
// busy machine changes no result, and a test needs no tolerance. A test that needs the kernel, Consul's own behaviour
// such as ACLs, an old release or another program belongs in package processes.
//
// Start reading at Test. network.go and conn.go are the network, and program.go is what a process is otherwise. keys.go
// has what clients do.
package inprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	gateway "ringkv/gateway/server"
	"ringkv/hashring/machine"
	"ringkv/integration/fakeconsul"
	"ringkv/integration/load"
	node "ringkv/node/server"
)

// ConsulAddress is where the stand-in for Consul listens.
const ConsulAddress = "127.0.0.1:8500"

// Patience is how long one step of a test may take, such as the end of a program.
const Patience = 2 * time.Minute

// Epoch is the time at which each test begins.
var Epoch = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// Options say what a Cluster is made of. Zero fields mean 3 nodes, 1 gateway and 3 replicas.
type Options struct {
	Nodes       int // None for a cluster that the test starts itself
	Gateways    int // None for a cluster without gateways
	Replicas    int
	NodeArgs    []string
	GatewayArgs []string
	// Static gives all programs the addresses of the nodes in -nodes. The cluster has no Consul.
	Static bool
}

// None is a number of Options that really is zero.
const None = -1

// A Cluster is Consul, nodes n1, n2 and so on, and gateways g1, g2 and so on. It is a load.Target. Its methods fail the
// test that they are given.
//
// x1, x2 and so on are nodes that aren't meant to belong to it: they get no -id, and Nodes leaves them out.
type Cluster struct {
	Consul *fakeconsul.Consul // nil if Options.Static is set
	Client *load.Client

	options Options
	dir     string
	network *network
	clients *host

	mu       sync.Mutex // guards programs
	programs map[string]*program
}

// Test calls body in a synctest bubble with a cluster that is whole. t.Run and t.Parallel must be outside of body.
func Test(t *testing.T, o Options, body func(t *testing.T, c *Cluster)) {
	t.Helper()
	startSignals()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Epoch))
		// Time stops with the test. Goroutines that wait for a timeout, such as those of a dial, need it to end.
		t.Cleanup(func() { time.Sleep(Patience) })
		body(t, New(t, o))
	})
}

// startSignals starts the runtime's goroutines for signals outside of a bubble, so that a command may catch signals
// within one.
var startSignals = sync.OnceFunc(func() {
	_, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	stop()
})

// New starts a further cluster within Test, on a network of its own, and returns when it is whole.
func New(t testing.TB, o Options) *Cluster {
	t.Helper()
	return newCluster(t, o, newNetwork(), nil)
}

// Neighbor returns a further cluster with the network and the Consul of c, and no programs yet. Their names must differ
// from those in c, since a name stands for an address.
func (c *Cluster) Neighbor(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Nodes, o.Gateways = None, None
	return newCluster(t, o, c.network, c.Consul)
}

func newCluster(t testing.TB, o Options, n *network, consul *fakeconsul.Consul) *Cluster {
	t.Helper()
	o.Nodes, o.Gateways, o.Replicas = cmp.Or(o.Nodes, 3), cmp.Or(o.Gateways, 1), cmp.Or(o.Replicas, 3)
	c := &Cluster{options: o, dir: dataDir(t), network: n, programs: map[string]*program{}}
	c.clients = c.newHost(t, "client")
	t.Cleanup(c.clients.kill)
	c.Client = load.NewClientOf(t, c)
	if c.Consul = consul; consul == nil && !o.Static {
		h := c.newHost(t, "consul")
		c.Consul = fakeconsul.New(t, h.DialContext)
		serve(t, h, ConsulAddress, c.Consul)
	}
	t.Cleanup(func() { c.discard(t) })
	for i := range o.Nodes {
		c.Start(t, fmt.Sprint("n", i+1))
	}
	for i := range o.Gateways {
		c.Start(t, fmt.Sprint("g", i+1))
	}
	c.WaitWhole(t)
	return c
}

// dataDir returns a temporary directory, in memory if the machine has room there. No test can tell whether an fsync
// has reached a disk, and one that does takes half of a test's time.
func dataDir(t testing.TB) string {
	const memory, room = "/dev/shm", 4 << 30
	var fs syscall.Statfs_t
	if syscall.Statfs(memory, &fs) == nil && uint64(fs.Bavail)*uint64(fs.Bsize) >= room {
		if dir, err := os.MkdirTemp(memory, "ringkv-test-"); err == nil {
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			return dir
		}
	}
	return t.TempDir()
}

// Serve runs a server of the test's own on the machine s1, s2 or so on until the test ends, and returns its address.
func (c *Cluster) Serve(t testing.TB, name string, handler http.Handler) string {
	t.Helper()
	serve(t, c.newHost(t, name), c.Address(t, name), handler)
	return c.Address(t, name)
}

func serve(t testing.TB, h *host, addr string, handler http.Handler) {
	t.Helper()
	listener, err := h.Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = http.Serve(listener, handler) }) // it only ends with the listener
	t.Cleanup(func() {
		h.kill()
		serving.Wait()
	})
}

// ip returns the address of a machine: 127.0.1.4 for n4, 127.0.2.1 for g1. All are on loopback, which programs trust.
func ip(t testing.TB, name string) netip.Addr {
	t.Helper()
	switch name {
	case "consul":
		return netip.MustParseAddrPort(ConsulAddress).Addr()
	case "client":
		return netip.AddrFrom4([4]byte{127, 0, 0, 2})
	}
	kind := strings.IndexAny("ngxs", name[:1])
	number, err := strconv.ParseUint(name[1:], 10, 8)
	if kind < 0 || err != nil {
		t.Fatalf("there is no %s in a cluster: nodes are n1, n2 and so on, and gateways g1, g2 and so on", name)
	}
	return netip.AddrFrom4([4]byte{127, 0, byte(1 + kind), byte(number)})
}

func (c *Cluster) newHost(t testing.TB, name string) *host {
	t.Helper()
	return &host{network: c.network, ip: ip(t, name)}
}

func isNode(name string) bool { return strings.HasPrefix(name, "n") || strings.HasPrefix(name, "x") }

// Start starts a node or a gateway, with the data that it has. Each of extra is a flag, its value, or a variable such as
// RINGKV_TIMEOUT=1s. They are for this once.
func (c *Cluster) Start(t testing.TB, name string, extra ...string) {
	t.Helper()
	p := &program{host: c.newHost(t, name), log: &logBuffer{}}
	start, own := starter(gateway.Start), c.options.GatewayArgs
	args := []string{"-addr", c.Address(t, name), "-replicas", fmt.Sprint(c.options.Replicas)}
	if c.options.Static {
		args = append(args, "-nodes", strings.Join(c.staticNodes(t), ","), "-advertise", c.Address(t, name))
	} else if strings.HasPrefix(name, "n") {
		args = append(args, "-id", name)
	}
	if isNode(name) {
		p.data = c.NodeData(name)
		start, own = node.Start, slices.Concat([]string{"-data", p.data, "-destroy", "any"}, c.options.NodeArgs)
	}
	env := map[string]string{}
	for _, word := range slices.Concat(own, extra) {
		if variable, value, ok := strings.Cut(word, "="); ok && isVariable(variable) {
			env[variable] = value
		} else {
			args = append(args, word)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if last := c.programs[name]; last != nil && !last.hasEnded() {
		t.Fatalf("%s runs already", name)
	} else if last != nil {
		p.log = last.log
	}
	if err := p.start(start, name, args, env); err != nil {
		t.Fatalf("%s %s: %v", name, strings.Join(args, " "), err)
	}
	c.programs[name] = p
}

func isVariable(name string) bool {
	return strings.HasPrefix(name, "RINGKV_") || strings.HasPrefix(name, "CONSUL_")
}

// discard ends all programs, and shows their logs if the test has failed.
func (c *Cluster) discard(t testing.TB) {
	names := slices.Sorted(maps.Keys(c.programs))
	for _, name := range names {
		p := c.programs[name]
		if p.hasEnded() && !p.expected {
			t.Errorf("%s has ended by itself: %v", name, p.err)
		}
		p.log.mute(true)
		p.host.kill()
		p.stop()
	}
	for _, name := range names {
		_ = c.AwaitExit(t, name) // it has lost its listener
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", name, c.programs[name].log.tail(6<<10))
		}
	}
}

// program returns what runs, or ran last, under a name.
func (c *Cluster) program(t testing.TB, name string) *program {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.programs[name] == nil {
		t.Fatalf("there is no %s in this cluster", name)
	}
	return c.programs[name]
}

// Kill is SIGKILL, to all of them before it waits for the first.
func (c *Cluster) Kill(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		c.program(t, name).kill()
	}
	for _, name := range names {
		if err := c.AwaitExit(t, name); !errors.Is(err, ErrKilled) {
			t.Fatalf("kill %s: it has ended with %v", name, err)
		}
	}
}

// Stop is SIGTERM, and waiting for the end.
func (c *Cluster) Stop(t testing.TB, name string) {
	t.Helper()
	if err := c.Interrupt(t, name); err != nil {
		t.Fatalf("stop %s: %v", name, err)
	}
}

// Interrupt is Stop for a program that may end with an error, which it returns.
func (c *Cluster) Interrupt(t testing.TB, name string) error {
	t.Helper()
	c.program(t, name).stop()
	return c.AwaitExit(t, name)
}

// Restart kills a program and starts it again, as Start does.
func (c *Cluster) Restart(t testing.TB, name string, extra ...string) {
	t.Helper()
	c.Kill(t, name)
	c.Start(t, name, extra...)
}

// AwaitExit waits until a program has ended, and returns the error that it would print. A program that ends by itself
// fails the test unless this is called.
func (c *Cluster) AwaitExit(t testing.TB, name string) error {
	t.Helper()
	p := c.program(t, name)
	select {
	case <-p.ended:
	case <-time.After(Patience):
		t.Fatalf("%s still runs after %v", name, Patience)
	}
	p.expected = true
	return p.err
}

// Log returns what all runs of a program have logged.
func (c *Cluster) Log(t testing.TB, name string) string {
	t.Helper()
	return c.program(t, name).log.tail(maxLog)
}

// NodeData returns where a node keeps its data.
func (c *Cluster) NodeData(id string) string { return filepath.Join(c.dir, id) }

// Wipe throws the data of a dead node away.
func (c *Cluster) Wipe(t testing.TB, id string) {
	t.Helper()
	if err := os.RemoveAll(c.NodeData(id)); err != nil {
		t.Fatal(err)
	}
}

// Forget leaves a dead program out of everything that is asked of all nodes or gateways.
func (c *Cluster) Forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.programs, name)
}

// Cut resets the connections that one machine has dialled to another, and refuses new ones, as a firewall that rejects
// packets. A machine is a node, a gateway, "consul" or "client".
func (c *Cluster) Cut(t testing.TB, from, to string) {
	t.Helper()
	c.network.setFault(link{ip(t, from), ip(t, to)}, cut)
}

// Hold lets nothing arrive from one machine at another until Heal, as a firewall that drops packets.
func (c *Cluster) Hold(t testing.TB, from, to string) {
	t.Helper()
	c.network.setFault(link{ip(t, from), ip(t, to)}, held)
}

// Heal ends Cut and Hold.
func (c *Cluster) Heal(t testing.TB, from, to string) {
	t.Helper()
	c.network.setFault(link{ip(t, from), ip(t, to)}, 0)
}

// Isolate lets nothing arrive at a machine or from it until the test calls reconnect. To the others it is a frozen
// process, but its own timers go on.
func (c *Cluster) Isolate(t testing.TB, name string) (reconnect func()) {
	t.Helper()
	addr := ip(t, name)
	c.network.setIsolated(addr, true)
	return func() { c.network.setIsolated(addr, false) }
}

// DialContext connects from the machine of the clients.
func (c *Cluster) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return c.clients.DialContext(ctx, network, addr)
}

// Machine returns the machine of the clients, on which a command can run.
func (c *Cluster) Machine() machine.Machine {
	return machine.Machine{Network: c.clients, Name: "client", Log: os.Stderr}
}

// ConsulClient returns a client of Consul's API at an address: ConsulAddress, or that of a gateway.
func (c *Cluster) ConsulClient(t testing.TB, addr string) *api.Client {
	t.Helper()
	transport := &http.Transport{DialContext: c.DialContext, MaxIdleConnsPerHost: 64}
	client, err := api.NewClient(&api.Config{Address: addr, HttpClient: &http.Client{Transport: transport}})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// Operate runs `kvnode leave` or `kvnode remove` for a node, and returns what it prints before its error.
func (c *Cluster) Operate(t testing.TB, id, verb string, args ...string) (string, error) {
	t.Helper()
	var out strings.Builder
	run, err := node.Start(c.Machine(), "dev", slices.Concat([]string{verb, "-addr", c.Address(t, id)}, args), &out)
	if err == nil {
		err = run(t.Context())
	}
	return out.String(), err
}

// Address implements load.Target.
func (c *Cluster) Address(t testing.TB, name string) string {
	t.Helper()
	if _, err := netip.ParseAddrPort(name); err == nil { // a ring of -nodes names nodes by their addresses
		return name
	} else if isNode(name) {
		return netip.AddrPortFrom(ip(t, name), 5000).String()
	}
	return netip.AddrPortFrom(ip(t, name), 8001).String()
}

// InFakeTime tells package load to make no allowance for a busy machine.
func (*Cluster) InFakeTime() {}

// Replicas implements load.Target.
func (c *Cluster) Replicas() int { return c.options.Replicas }

// Gateways implements load.Target.
func (c *Cluster) Gateways() []string { return c.named("g") }

// Nodes implements load.Target.
func (c *Cluster) Nodes() []string { return c.named("n") }

func (c *Cluster) named(prefix string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.programs)), func(name string) bool {
		return !strings.HasPrefix(name, prefix)
	})
}

func (c *Cluster) staticNodes(t testing.TB) (addrs []string) {
	t.Helper()
	for i := range c.options.Nodes {
		addrs = append(addrs, c.Address(t, fmt.Sprint("n", i+1)))
	}
	slices.Sort(addrs)
	return addrs
}

// WaitWhole waits until all gateways use all nodes, and each node holds all that it should.
func (c *Cluster) WaitWhole(t testing.TB) {
	t.Helper()
	if c.options.Static {
		load.WaitWhole(t, c.Client, staticCluster{c, c.staticNodes(t)})
	} else {
		load.WaitWhole(t, c.Client, c)
	}
}

// A staticCluster names its nodes by their addresses.
type staticCluster struct {
	*Cluster
	nodes []string
}

func (c staticCluster) Nodes() []string { return c.nodes }

// WaitRing waits until each gateway uses these nodes and no others.
func (c *Cluster) WaitRing(t testing.TB, ids ...string) {
	t.Helper()
	load.WaitRing(t, c.Client, c, ids...)
}

// WaitReady waits until a gateway or node that has just started says that it is ready.
func (c *Cluster) WaitReady(t testing.TB, name string) {
	t.Helper()
	load.Eventually(t, Patience, name+" is ready", func() error {
		if r := c.Client.Do(t.Context(), "GET", c.Address(t, name), "/readyz", nil); r.Status != 200 {
			return fmt.Errorf("/readyz: %v", r)
		}
		return nil
	})
}

// Generation returns the generation of the placement that g1 uses.
func (c *Cluster) Generation(t testing.TB) int {
	t.Helper()
	ring, err := c.Client.Ring(t, c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	return ring.Generation
}
