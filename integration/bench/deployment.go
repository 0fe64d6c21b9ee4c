//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/relay"
)

// A setup says what cluster a scenario needs. It has three nodes, a gateway and a Consul.
type setup struct {
	build       string           // directory with the programs; that of -programs if empty
	keys        iter.Seq[string] // are stored before the nodes start
	valueBytes  int              // the size of each stored value; 0 means 100 bytes
	nodeMemory  int              // if not 0, control groups limit each node's memory to this, and its disk reads
	aged        *agedStore       // the files that the nodes start on, if any
	sorted      bool             // deploy also waits until the nodes answer lists
	roundTrip   time.Duration    // added to all requests to nodes
	tokens      bool             // Consul has ACLs, so clients and programs need tokens
	consulFlags []string         // further flags of the Consul that deploy starts
}

// A deployment is a running cluster. It ends with its scenario at the latest.
type deployment struct {
	setup
	endpoint        // of the first gateway
	dir      string // holds data and logs
	consul   endpoint
	agent    meter
	nodes    meter
	gateways meter
	addrs    []string // where the nodes listen, behind their relays
	relays   []func() // stop them
	stopped  bool

	// With ACLs, the token of endpoint is for writers, and that of consul is the management token.
	readerToken   string            // may read all keys
	programTokens map[string]string // the tokens of kvnode and kvgateway

	containers containers // the servers' containers; empty unless they have a CPU quota

	// The control groups are nil unless the servers' memory and disk reads are limited.
	nodeGroups   []controlGroup
	gatewayGroup *controlGroup
	// disks has the mount point of each node's own disk. If it is nil, the nodes share that of dir.
	disks []string
}

// newDeployment returns a deployment without programs.
func (s *scale) newDeployment(set setup) (d *deployment, err error) {
	set.build = cmp.Or(set.build, s.programs)
	d = &deployment{setup: set}
	s.running = append(s.running, d)
	d.dir, err = os.MkdirTemp(s.dir, "")
	return d, err
}

// deploy starts a cluster, and waits until it is healthy and idle.
func (s *scale) deploy(ctx context.Context, set setup) (*deployment, error) {
	d, err := s.newDeployment(set)
	if err != nil {
		return nil, err
	}
	preparing, at := new(errgroup.Group), time.Now().Add(-time.Minute)
	preparing.Go(func() error { return d.startConsul(ctx, true, set.consulFlags...) })
	for i := 0; i < 3 && set.keys != nil; i++ {
		preparing.Go(func() error { return preload(ctx, d.dataDir(i), set, at) })
	}
	for i := 0; i < 3 && set.aged != nil; i++ {
		preparing.Go(func() error { return aged.Link(set.aged.dir, d.dataDir(i), aged.Nodes()[i]) })
	}
	if err := preparing.Wait(); err != nil {
		return nil, err
	}
	debug.FreeOSMemory()                           // preload has held three indexes, and now the nodes need that memory
	for i := 0; i < 4 && set.nodeMemory > 0; i++ { // the fourth is for a node that joins
		group, err := s.newControlGroup(s.dir, set.nodeMemory, cloudDiskReads)
		if err != nil {
			return nil, err
		}
		d.nodeGroups = append(d.nodeGroups, group)
	}
	if err := d.startRingkv(ctx); err != nil {
		return nil, err
	}
	d.servers().Settle(ctx)
	if set.sorted {
		return d, d.awaitIndex(ctx)
	}
	return d, nil
}

// startRingkv starts three nodes and a gateway, and waits until they are healthy.
func (d *deployment) startRingkv(ctx context.Context) error { return d.startRingkvWith(ctx, 3) }

// startRingkvWith is startRingkv for any number of nodes, and with further flags for them and the gateway.
func (d *deployment) startRingkvWith(ctx context.Context, nodes int, flags ...string) (err error) {
	for range nodes {
		if err := d.addNode(flags...); err != nil {
			return err
		}
	}
	if d.addr, err = d.addGateway(ctx, flags...); err != nil {
		return err
	}
	if err := d.awaitHealthy(ctx); err != nil || !d.tokens {
		return err
	}
	return expectTokenNeeded(ctx, d.addr)
}

// deployConsul starts the reference: one Consul server with keys. It isn't in development mode,
// where Consul would indent its JSON and so be slower than in production.
func (s *scale) deployConsul(ctx context.Context, l layout) (*deployment, error) {
	d, err := s.deployEmptyConsul(ctx, setup{})
	if err != nil {
		return nil, err
	}
	return d, fillConsul(ctx, d.endpoint, l)
}

// deployEmptyConsul is deployConsul without keys. Of set, only tokens counts.
func (s *scale) deployEmptyConsul(ctx context.Context, set setup) (*deployment, error) {
	d, err := s.newDeployment(set)
	if err != nil {
		return nil, err
	}
	err = d.startConsul(ctx, false)
	d.addr = d.consul.addr
	return d, err
}

// isConsul reports whether d is a reference that consists of Consul alone.
func (d *deployment) isConsul() bool { return len(d.nodes) == 0 }

// servers are the programs whose CPU time counts: nodes and gateways, or the reference's Consul.
func (d *deployment) servers() meter {
	if d.isConsul() {
		return d.agent
	}
	return slices.Concat(d.nodes, d.gateways)
}

func (d *deployment) dataDir(node int) string {
	if d.disks != nil {
		return filepath.Join(d.disks[node], "data")
	}
	return filepath.Join(d.dir, fmt.Sprint("n", node+1))
}

func (d *deployment) startConsul(ctx context.Context, inMemory bool, flags ...string) error {
	ports, err := subprocess.FreePorts(3)
	if err != nil {
		return err
	}
	server := subprocess.Consul{Name: "consul", Dir: d.dir, Ports: [3]int(ports), Memory: inMemory,
		Args: append([]string{manyConnections}, flags...)}
	d.consul.addr = server.Addr()
	if d.tokens {
		server.Args = append(server.Args, d.enableACLs())
	}
	command, err := server.Command()
	if err != nil {
		return err
	}
	if err := d.agent.start(command); err != nil {
		return err
	}
	return d.prepareConsul(ctx, server)
}

// prepareConsul waits until the servers take writes at d.consul. If they have ACLs, it creates the tokens.
func (d *deployment) prepareConsul(ctx context.Context, servers ...subprocess.Consul) error {
	if err := d.awaitConsul(ctx); err != nil || !d.tokens {
		return err
	}
	return d.createTokens(ctx, servers)
}

// awaitConsul waits until d.consul takes writes. It doesn't use a client, since a new Consul may deny its management
// token for a moment.
func (d *deployment) awaitConsul(ctx context.Context) error {
	return subprocess.Await(ctx, "Consul takes writes", func(ctx context.Context) error {
		return subprocess.Ask(ctx, "PUT", "http://"+d.consul.addr+"/v1/kv/ready?token="+d.consul.token, value, nil)
	}, d.agent...)
}

// startSecuredConsuls starts three servers with ACLs, and creates the tokens.
func (d *deployment) startSecuredConsuls(ctx context.Context) ([]subprocess.Consul, error) {
	d.tokens = true
	servers, err := startConsulServers(d.dir, &d.agent, d.enableACLs())
	if err != nil {
		return nil, err
	}
	d.consul.addr = servers[0].Addr()
	return servers, d.prepareConsul(ctx, servers...)
}

// command returns what starts a node or a gateway on a free port.
func (d *deployment) command(program string) (c subprocess.Command, addr string, err error) {
	ports, err := subprocess.FreePorts(1)
	if err != nil {
		return c, "", err
	}
	name, addr := fmt.Sprint(program, "-", ports[0]), subprocess.Loopback(ports[0])
	c = subprocess.Command{Name: name, Path: filepath.Join(d.build, program),
		Args: []string{"-addr=" + addr}, Log: filepath.Join(d.dir, name+".log"),
		Env: []string{"CONSUL_HTTP_ADDR=" + d.consul.addr, "CONSUL_HTTP_TOKEN=" + d.programTokens[program]}}
	return c, addr, nil
}

// growGateways starts gateways beside the first one, and returns the endpoints of all n.
func (d *deployment) growGateways(ctx context.Context, n int) ([]endpoint, error) {
	gateways := []endpoint{d.endpoint}
	for len(gateways) < n {
		addr, err := d.addGateway(ctx)
		if err != nil {
			return nil, err
		}
		gateways = append(gateways, endpoint{addr: addr})
	}
	return gateways, nil
}

// addNode starts a node with these further flags, and doesn't wait for it.
func (d *deployment) addNode(flags ...string) error {
	c, addr, err := d.command("kvnode")
	if err != nil {
		return err
	}
	c.Args = append(c.Args, "-data="+d.dataDir(len(d.nodes)))
	c.Args = append(c.Args, flags...)
	if d.aged != nil {
		c.Args = append(c.Args, "-id="+aged.Nodes()[len(d.nodes)])
	}
	if d.aged != nil && d.aged.Workload.HistoryBytes > 0 {
		c.Args = append(c.Args, fmt.Sprint("-history-size=", d.aged.Workload.HistoryBytes))
	}
	if d.roundTrip > 0 {
		near, stop, err := relay.Start(addr, d.roundTrip)
		if err != nil {
			return err
		}
		d.relays, c.Args = append(d.relays, stop), append(c.Args, "-advertise="+near)
	}
	if d.nodeGroups != nil {
		c = d.nodeGroups[len(d.nodes)].enclose(c)
	}
	d.addrs = append(d.addrs, addr)
	return d.nodes.start(c)
}

// restartNode stops the first node with SIGTERM and starts it again.
func (d *deployment) restartNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := subprocess.Stop(ctx, d.nodes[0]); err != nil {
		return err
	}
	return d.nodes.startAgain(0)
}

// restartUntilInSync stops a node with SIGTERM, starts it again, and waits until it is in sync.
func (d *deployment) restartUntilInSync(ctx context.Context, node int) error {
	if err := subprocess.Stop(ctx, d.nodes[node]); err != nil {
		return err
	}
	if err := d.nodes.startAgain(node); err != nil {
		return err
	}
	return subprocess.Await(ctx, "the node is in sync", func(ctx context.Context) error {
		return subprocess.Ask(ctx, "GET", "http://"+d.addrs[node]+"/in-sync", "", nil)
	}, d.nodes[node])
}

// addGateway starts a gateway with these further flags, and waits until it is ready.
func (d *deployment) addGateway(ctx context.Context, flags ...string) (addr string, err error) {
	c, addr, err := d.command("kvgateway")
	if err != nil {
		return "", err
	}
	c.Args = append(c.Args, flags...)
	if d.gatewayGroup != nil {
		c = d.gatewayGroup.enclose(c)
	}
	if err := d.gateways.start(c); err != nil {
		return "", err
	}
	return addr, d.awaitGateway(ctx, addr)
}

func (d *deployment) awaitGateway(ctx context.Context, addr string) error {
	return subprocess.Await(ctx, "the gateway at "+addr+" is ready", func(ctx context.Context) error {
		return subprocess.Ask(ctx, "GET", "http://"+addr+"/readyz", "", nil)
	}, d.servers()...)
}

func (d *deployment) status(ctx context.Context) (status diagnosis.Status, err error) {
	err = subprocess.Ask(ctx, "GET", "http://"+d.addr+"/cluster", "", &status)
	return status, err
}

// await polls the first gateway's view of the cluster until it satisfies a condition.
func (d *deployment) await(ctx context.Context, what string, is func(diagnosis.Status) bool) error {
	return subprocess.Await(ctx, what, func(ctx context.Context) error {
		status, err := d.status(ctx)
		if err == nil && !is(status) {
			err = errors.New(status.Summary)
		}
		return err
	}, d.servers()...)
}

// placed reports whether all nodes are in the placement, with or without their data.
func (d *deployment) placed(s diagnosis.Status) bool {
	return len(s.Nodes) == len(d.nodes) &&
		!slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Slots == 0 })
}

// join starts another node, and waits until the rebalance has begun.
func (d *deployment) join(ctx context.Context) error {
	if err := d.addNode(); err != nil {
		return err
	}
	return d.await(ctx, "the new node is in the placement", d.placed)
}

func (d *deployment) awaitHealthy(ctx context.Context) error {
	return d.await(ctx, "all nodes have their data", func(s diagnosis.Status) bool {
		return s.State == diagnosis.Well && s.Move == nil && d.placed(s) &&
			!slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool {
				return n.Report == nil || n.Unsettled > 0
			})
	})
}

// awaitKeys waits until the cluster is healthy, and all nodes have the same number of keys. That number includes
// locks and the cluster's own keys.
func (d *deployment) awaitKeys(ctx context.Context, least int) error {
	if err := d.awaitHealthy(ctx); err != nil {
		return err
	}
	return subprocess.Await(ctx, "each node has all keys", func(ctx context.Context) error {
		keys, err := d.metricByNode(ctx, "ringkv_store_keys")
		if err == nil && (slices.Min(keys) != slices.Max(keys) || int(keys[0]) < least) {
			return fmt.Errorf("the nodes have %.0f keys, want %d", keys, least)
		}
		return err
	})
}

// metricByNode returns each node's value of a metric.
func (d *deployment) metricByNode(ctx context.Context, name string) (values []float64, err error) {
	for _, addr := range d.addrs {
		value, err := endpoint{addr: addr}.metric(ctx, name)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

// sumMetric adds up a metric of all nodes.
func (d *deployment) sumMetric(ctx context.Context, name string) (sum float64, err error) {
	values, err := d.metricByNode(ctx, name)
	for _, value := range values {
		sum += value
	}
	return sum, err
}

// ringkv runs the command-line client, and returns what it has printed.
func (d *deployment) ringkv(ctx context.Context, command string, args ...string) (output answer, err error) {
	err = d.ringkvInto(ctx, &output, command, args...)
	return output, err
}

// ringkvInto runs the command-line client with the first gateway and its token. An error ends with the client's last
// lines, since the earlier ones may be progress.
func (d *deployment) ringkvInto(ctx context.Context, output io.Writer, command string, args ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(d.build, "ringkv"),
		append([]string{command, "-gateway=" + d.addr}, args...)...)
	var complaints strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "CONSUL_HTTP_TOKEN="+d.token), output, &complaints
	if err := cmd.Run(); err != nil {
		lines := strings.Split(strings.TrimSpace(complaints.String()), "\n")
		return fmt.Errorf("ringkv %s: %w: %s", command, err, strings.Join(lines[max(0, len(lines)-3):], "; "))
	}
	return nil
}

// stop kills all programs. It is an error if one of them has ended by itself.
func (d *deployment) stop() (err error) {
	if d.stopped {
		return nil
	}
	d.stopped = true
	err = errors.Join(slices.Concat(d.gateways, d.nodes, d.agent).kill(), d.containers.do("rm", "--force"))
	for _, stop := range d.relays {
		stop()
	}
	for i := range max(3, len(d.nodes)) { // the logs stay
		err = errors.Join(err, os.RemoveAll(d.dataDir(i)))
	}
	return err
}

// awaitIndex waits until lists work: after a start, a node with many keys has to sort them first.
func (d *deployment) awaitIndex(ctx context.Context) error {
	defer d.servers().Settle(ctx)
	return subprocess.Await(ctx, "the nodes answer lists", func(ctx context.Context) error {
		return subprocess.Ask(ctx, "GET", "http://"+d.addr+"/v1/kv/?keys&per_page=1&token="+d.token, "", nil)
	}, d.servers()...)
}
