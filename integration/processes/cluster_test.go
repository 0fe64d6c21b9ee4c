//go:build integration && linux

package processes

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
)

// patience is for one step, on a machine with other work to do.
const patience = 2 * time.Minute

// Options say what a Cluster is made of. Zero fields mean 3 nodes, 1 gateway, 3 replicas.
type Options struct {
	Nodes    int
	Gateways int
	Replicas int
	NodeArgs []string // flags of each node
	// Data returns the data directory of a node; nil, or an empty one, means a temporary one.
	Data func(id string) string
	// NodeProgram is kvnode, or kvnode-faults, which dies where its environment says.
	NodeProgram string
	Programs    string   // where kvnode and kvgateway are; today's if empty
	NodeEnv     []string // what each node has in its environment
	GatewayEnv  []string // what each gateway has there
	NodeFiles   int      // how many descriptors a node may have; 0 is what the test may
	// ControlGroups has the directories of the control groups in which nodes and gateways run, by name.
	ControlGroups map[string]string
	// Away has all programs listen on all addresses, and ask each other through the one that isn't
	// loopback.
	Away   bool
	Consul *consultest.Agent // one of its own without ACLs if nil
	// ConsulAddress, unless nil, returns each program's CONSUL_HTTP_ADDR, and takes the place of Consul.
	ConsulAddress func(name string) string
	// NewerConsul has newGuarded put the validation of Consul after 1.22.3 before its Consul.
	NewerConsul bool
	// Static gives all programs the addresses of the nodes in -nodes. The cluster has no Consul.
	Static bool
	// KeepsWayBack keeps the upgrade from becoming final, so that programs of the last release can replace today's.
	KeepsWayBack bool
	// Grouped runs each program under a group id of its own, by which firewall rules tell it apart.
	Grouped bool
	// Advertise returns the address at which others reach a node that listens at addr; nil means addr.
	Advertise func(addr string) string
}

// A Cluster is Consul, nodes n1, n2 and so on, and gateways g1, g2 and so on.
// Its methods fail the test that they are given. All of it ends with the test that made it.
type Cluster struct {
	Consul *consultest.Agent

	owner   testing.TB
	dir     string
	options Options
	client  *load.Client
	end     syscall.Signal // how replace ends a program; SIGTERM if 0
	lasting lastingClient  // joins each upgradeLoad; may be nil
	token   string         // the secret of the ACL token that download sends; may be empty
	static  []string       // the addresses of n1, n2 and so on, if Options.Static is set

	clientToken string // see useToken

	mu       sync.Mutex // guards what follows
	programs map[string]subprocess.Command
	addrs    map[string]string
	running  map[string]*subprocess.Process // or the last that ran
}

// NewCluster starts a cluster, and returns when it is whole.
func NewCluster(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Nodes, o.Gateways = cmp.Or(o.Nodes, 3), cmp.Or(o.Gateways, 1)
	o.Replicas, o.NodeProgram = cmp.Or(o.Replicas, 3), cmp.Or(o.NodeProgram, "kvnode")
	o.Programs = cmp.Or(o.Programs, program(""))
	if o.Consul == nil && o.ConsulAddress == nil && !o.Static {
		o.Consul = consultest.StartDurable(t)
	}
	c := &Cluster{
		Consul: o.Consul, owner: t, dir: t.TempDir(), options: o,
		client: load.NewClient(t), programs: map[string]subprocess.Command{},
		addrs: map[string]string{}, running: map[string]*subprocess.Process{},
	}
	t.Cleanup(c.discard)
	if o.KeepsWayBack {
		c.registerOldGateway(t)
	}
	if o.Static {
		ports, err := subprocess.FreePorts(o.Nodes)
		if err != nil {
			t.Fatal(err)
		}
		for i, port := range ports {
			id := fmt.Sprintf("n%d", i+1)
			c.addrs[id] = subprocess.Loopback(port)
			c.static = append(c.static, c.addrs[id])
			if o.Away {
				c.static[i] = c.Away(t, id)
			}
		}
	}
	for i := range o.Nodes {
		c.Start(t, fmt.Sprintf("n%d", i+1))
	}
	for i := range o.Gateways {
		c.Start(t, fmt.Sprintf("g%d", i+1))
	}
	c.WaitWhole(t)
	return c
}

// Start starts a node or a gateway, with the data that it has and the address that it had.
// The environment is for this once.
func (c *Cluster) Start(t testing.TB, name string, env ...string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	command, known := c.programs[name]
	if !known {
		command = c.commandLocked(t, name)
		c.programs[name] = command
	}
	command.Env = slices.Concat(command.Env, env)
	p, err := subprocess.Start(command)
	if err != nil {
		t.Fatal(err)
	}
	c.running[name] = p
}

func (c *Cluster) commandLocked(t testing.TB, name string) subprocess.Command {
	t.Helper()
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := subprocess.Loopback(ports[0])
	if c.options.Static && c.addrs[name] != "" {
		addr = c.addrs[name]
	}
	c.addrs[name] = addr
	advertised := addr
	if c.options.Away {
		needApart(t)
		addr, advertised = ":"+port(t, addr), away+":"+port(t, addr)
	}
	if c.options.Advertise != nil && strings.HasPrefix(name, "n") {
		advertised = c.options.Advertise(addr)
	}
	command := subprocess.Command{
		Name: name, Path: filepath.Join(c.options.Programs, "kvgateway"),
		Log: filepath.Join(c.dir, name+".log"),
		Args: []string{"-addr", addr, "-advertise", advertised, "-replicas",
			fmt.Sprint(c.options.Replicas)},
	}
	if c.options.Static {
		command.Args = append(command.Args, "-nodes", strings.Join(c.static, ","))
	} else if c.options.ConsulAddress != nil {
		command.Env = []string{"CONSUL_HTTP_ADDR=" + c.options.ConsulAddress(name)}
	} else {
		command.Env = []string{"CONSUL_HTTP_ADDR=" + c.Consul.Addr}
	}
	if c.options.Grouped {
		const first = 70000 // above the groups that systems have
		command.Group = first + uint32(len(c.programs))
	}
	enterGroup := func() {
		if group := c.options.ControlGroups[name]; group != "" {
			command.Args = append([]string{"-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group, command.Path}, command.Args...)
			command.Path = "/bin/sh"
		}
	}
	if !strings.HasPrefix(name, "n") {
		command.Env = append(command.Env, c.options.GatewayEnv...)
		enterGroup()
		return command
	}
	command.Path = filepath.Join(c.options.Programs, c.options.NodeProgram)
	if !c.options.Static {
		command.Args = append(command.Args, "-id", name)
	}
	command.Args = append(command.Args, "-data", c.NodeData(name), "-destroy", "any")
	command.Args = append(command.Args, c.options.NodeArgs...)
	command.Env = append(command.Env, c.options.NodeEnv...)
	enterGroup()
	if n := c.options.NodeFiles; n > 0 {
		limited := fmt.Sprintf(`ulimit -n %d; exec "$0" "$@"`, n)
		command.Args = append([]string{"-c", limited, command.Path}, command.Args...)
		command.Path = "/bin/sh"
	}
	return command
}

// discard ends everything, and shows the logs if the test has failed.
func (c *Cluster) discard() {
	for name, p := range c.running {
		if err := p.Kill(); err != nil {
			c.owner.Error(err)
		}
		if c.owner.Failed() {
			c.owner.Logf("the end of the log of %s:\n%s", name, p.Tail(6<<10))
		}
	}
}

// NodeData returns where a node keeps its data.
func (c *Cluster) NodeData(id string) string {
	if c.options.Data != nil {
		if dir := c.options.Data(id); dir != "" {
			return dir
		}
	}
	return filepath.Join(c.dir, id)
}

// process returns what runs, or ran last, under a name.
func (c *Cluster) process(t testing.TB, name string) *subprocess.Process {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running[name] == nil {
		t.Fatalf("there is no %s in this cluster", name)
	}
	return c.running[name]
}

func (c *Cluster) signal(t testing.TB, name string, s syscall.Signal) {
	t.Helper()
	if err := c.process(t, name).Signal(s); err != nil {
		t.Fatal(err)
	}
}

// Kill is SIGKILL, to all of them before it waits for the first.
func (c *Cluster) Kill(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		c.signal(t, name, syscall.SIGKILL)
	}
	for _, name := range names {
		c.AwaitExit(t, name)
	}
}

// Stop is SIGTERM, and waiting for the end.
func (c *Cluster) Stop(t testing.TB, name string) {
	t.Helper()
	c.signal(t, name, syscall.SIGTERM)
	c.AwaitExit(t, name)
}

// Freeze stops a process where it is: its connections stay open, and nothing answers.
func (c *Cluster) Freeze(t testing.TB, name string) {
	t.Helper()
	if err := c.process(t, name).Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// Thaw ends Freeze.
func (c *Cluster) Thaw(t testing.TB, name string) { t.Helper(); c.signal(t, name, syscall.SIGCONT) }

// AwaitExit waits until a process has ended, and returns its exit status.
func (c *Cluster) AwaitExit(t testing.TB, name string) int {
	t.Helper()
	return awaitExit(t, c.process(t, name))
}

func awaitExit(t testing.TB, p *subprocess.Process) int {
	t.Helper()
	select {
	case <-p.Ended():
	case <-time.After(patience):
		t.Fatalf("%s still runs after %v", p.Name, patience)
	}
	return p.State().ExitCode()
}

// Destroy is `curl -X POST node/destroy`, and waiting for the end.
func (c *Cluster) Destroy(t testing.TB, id string) {
	t.Helper()
	r := c.client.Do(t.Context(), "POST", c.Address(t, id), "/destroy", nil)
	if r.Err != nil { // another fault cuts this node off: the request may never have come
		c.signal(t, id, syscall.SIGKILL)
	} else if r.Status != 202 {
		t.Fatalf("POST /destroy on %s = %v, want 202", id, r)
	}
	c.AwaitExit(t, id)
}

// Wipe throws the data of a dead node away.
func (c *Cluster) Wipe(t testing.TB, id string) {
	t.Helper()
	if err := os.RemoveAll(c.NodeData(id)); err != nil {
		t.Fatal(err)
	}
}

// Forget leaves a dead node out of everything that is asked of all nodes.
func (c *Cluster) Forget(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.running, id)
}

// Operate runs `kvnode leave` or `kvnode remove` for a node, and returns what it prints.
func (c *Cluster) Operate(t testing.TB, id, verb string, args ...string) (string, error) {
	t.Helper()
	args = slices.Concat([]string{verb, "-addr", c.Address(t, id)}, args)
	out, err := exec.CommandContext(t.Context(), program("kvnode"), args...).CombinedOutput()
	return string(out), err
}

// Address implements load.Target.
func (c *Cluster) Address(t testing.TB, name string) string {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.addrs[name] == "" {
		t.Fatalf("there is no %s in this cluster", name)
	}
	return c.addrs[name]
}

// Away returns the address at which a program is asked as from another machine.
func (c *Cluster) Away(t testing.TB, name string) string {
	t.Helper()
	return away + ":" + port(t, c.Address(t, name))
}

// useToken has client, keysAt and all loads send the secret of an ACL token.
func (c *Cluster) useToken(t testing.TB, secret string) {
	c.clientToken = secret
	c.client = load.NewClientOf(t, c)
}

// ClientToken is for load.NewClientOf.
func (c *Cluster) ClientToken() string { return c.clientToken }

// Replicas implements load.Target.
func (c *Cluster) Replicas() int { return c.options.Replicas }

// Gateways implements load.Target.
func (c *Cluster) Gateways() []string { return c.named("g") }

// Nodes implements load.Target.
func (c *Cluster) Nodes() []string { return c.named("n") }

func (c *Cluster) named(prefix string) (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.running {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// WaitWhole waits until all gateways use all nodes, and each node holds all that it should.
func (c *Cluster) WaitWhole(t testing.TB) {
	t.Helper()
	if c.options.Static {
		load.WaitWhole(t, c.client, staticCluster{c})
	} else {
		load.WaitWhole(t, c.client, c)
	}
}

// A staticCluster is a load.Target that names nodes by their addresses, as a ring of -nodes does.
type staticCluster struct{ *Cluster }

func (c staticCluster) Nodes() []string { return slices.Sorted(slices.Values(c.static)) }

func (c staticCluster) Address(t testing.TB, name string) string {
	t.Helper()
	if slices.Contains(c.static, name) {
		return name
	}
	return c.Cluster.Address(t, name)
}

// WaitRing waits until each gateway uses these nodes and no others.
func (c *Cluster) WaitRing(t testing.TB, ids ...string) {
	t.Helper()
	load.WaitRing(t, c.client, c, ids...)
}

// uses returns nil if a gateway uses these nodes and no others.
func (c *Cluster) uses(t testing.TB, gateway string, ids ...string) error {
	t.Helper()
	ring, err := c.client.Ring(t, c.Address(t, gateway))
	if err == nil && !slices.Equal(ring.Passing, ids) {
		err = fmt.Errorf("%s uses %v and not %v", gateway, ring.Passing, ids)
	}
	return err
}
