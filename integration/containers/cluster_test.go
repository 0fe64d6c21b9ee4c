//go:build integration

package containers

import (
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	networks "github.com/testcontainers/testcontainers-go/network"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// A Cluster is Consul, nodes n1, n2 and so on, and gateways g1, g2 and so on. Its methods are what
// an operator does. They fail the test if that can't be done.
type Cluster struct {
	t          *testing.T
	docker     *testcontainers.DockerClient
	network    *testcontainers.DockerNetwork
	images     map[string]string
	containers map[string]*testcontainers.DockerContainer // by the names that they have there
	client     *load.Client
}

// NewCluster starts Consul, three nodes and a gateway, and waits until that is whole.
func NewCluster(t *testing.T) *Cluster {
	t.Helper()
	c := connect(t)
	c.createNetwork()
	for _, node := range []string{"n1", "n2", "n3"} {
		c.StartNode(node)
	}
	c.StartGateway("g1")
	c.StartConsul() // comes last: nodes that it meets one by one would move data each time
	c.WaitWhole()
	return c
}

// connect returns a cluster with nothing in it.
func connect(t *testing.T) *Cluster {
	t.Helper()
	docker, err := testcontainers.NewDockerClientWithOpts(t.Context())
	if err != nil {
		tier.Need(t, fmt.Errorf("there is no Docker: %w", err))
	}
	t.Cleanup(func() { _ = docker.Close() })
	c := &Cluster{
		t: t, docker: docker, client: load.NewClient(t),
		containers: map[string]*testcontainers.DockerContainer{},
	}
	c.images, err = images()
	c.must("build the images", err)
	return c
}

func (c *Cluster) createNetwork(options ...networks.NetworkCustomizer) {
	c.t.Helper()
	var err error
	c.network, err = networks.New(c.t.Context(), options...)
	testcontainers.CleanupNetwork(c.t, c.network)
	c.must("create a network", err)
}

func (c *Cluster) must(what string, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("%s: %v", what, err)
	}
}

// StartConsul starts a server that keeps on disk what it knows.
func (c *Cluster) StartConsul() {
	c.t.Helper()
	c.start("consul", "consul", "8500/tcp", strings.Fields("agent -server -bootstrap-expect=1 "+
		"-client=0.0.0.0 -data-dir=/consul/data -log-level=warn -hcl leave_on_terminate=false "+
		"-hcl disable_update_check=true -hcl performance{raft_multiplier=1}")...)
}

// StartNode starts a new node.
func (c *Cluster) StartNode(id string) {
	c.t.Helper()
	c.start(id, "node", "5000/tcp", "-id", id, "-advertise", id+":5000")
}

// StartGateway starts a new gateway.
func (c *Cluster) StartGateway(name string) {
	c.t.Helper()
	c.start(name, "gateway", "8001/tcp", "-advertise", name+":8001")
}

func (c *Cluster) start(name, image, port string, args ...string) {
	c.t.Helper()
	c.run(name, image,
		testcontainers.WithCmd(args...),
		// The test's requests come from Docker's networks, as in deploy/compose.yaml.
		testcontainers.WithEnv(map[string]string{"CONSUL_HTTP_ADDR": "consul:8500",
			"RINGKV_TRUST": "auto,172.16.0.0/12,192.168.0.0/16"}),
		testcontainers.WithExposedPorts(port),
		testcontainers.WithHostConfigModifier(func(host *container.HostConfig) {
			host.PortBindings = onLoopback(port)
			// Docker then knows at once that a stopped container has no address.
			host.DNSOptions = []string{"ndots:1"}
		}),
		networks.WithNetwork([]string{name}, c.network),
	)
}

// onLoopback publishes the ports of a container only to this machine.
func onLoopback(ports ...string) network.PortMap {
	bindings := network.PortMap{}
	for _, port := range ports {
		bindings[network.MustParsePort(port)] = []network.PortBinding{{HostIP: netip.MustParseAddr("127.0.0.1")}}
	}
	return bindings
}

// run starts a container, and removes it when the test ends.
func (c *Cluster) run(name, image string, options ...testcontainers.ContainerCustomizer) {
	c.t.Helper()
	ctr, err := testcontainers.Run(c.t.Context(), c.images[image], options...)
	testcontainers.CleanupContainer(c.t, ctr, testcontainers.StopTimeout(0))
	if ctr != nil {
		c.add(name, ctr)
	}
	c.must("start "+name, err)
}

func (c *Cluster) add(name string, ctr *testcontainers.DockerContainer) {
	c.containers[name] = ctr
	c.t.Cleanup(func() { c.explain(name, ctr) })
}

// explain shows the end of a container's log if the test has failed.
func (c *Cluster) explain(name string, ctr *testcontainers.DockerContainer) {
	if !c.t.Failed() {
		return
	}
	var text []byte
	logs, err := ctr.Logs(background)
	if err == nil {
		text, err = io.ReadAll(logs)
	}
	c.t.Logf("the end of the log of %s (%v):\n%s", name, err, text[max(0, len(text)-4<<10):])
}

// Kill is SIGKILL.
func (c *Cluster) Kill(name string) {
	c.t.Helper()
	_, err := c.docker.ContainerKill(c.t.Context(), c.id(name),
		client.ContainerKillOptions{Signal: "KILL"})
	c.must("kill "+name, err)
}

// Restart stops a container if it runs, and starts it with the data that it has.
func (c *Cluster) Restart(name string) {
	c.t.Helper()
	_, err := c.docker.ContainerRestart(c.t.Context(), c.id(name), client.ContainerRestartOptions{})
	c.must("restart "+name, err)
}

// Pause freezes a container: its connections stay open, and nothing answers.
func (c *Cluster) Pause(name string) {
	c.t.Helper()
	_, err := c.docker.ContainerPause(c.t.Context(), c.id(name), client.ContainerPauseOptions{})
	c.must("pause "+name, err)
}

// Resume ends Pause.
func (c *Cluster) Resume(name string) {
	c.t.Helper()
	_, err := c.docker.ContainerUnpause(c.t.Context(), c.id(name), client.ContainerUnpauseOptions{})
	c.must("resume "+name, err)
}

// CutOff takes a container off the network, this machine included.
func (c *Cluster) CutOff(name string) {
	c.t.Helper()
	_, err := c.docker.NetworkDisconnect(c.t.Context(), c.network.ID,
		client.NetworkDisconnectOptions{Container: c.id(name)})
	c.must("cut off "+name, err)
}

// Reconnect ends CutOff.
func (c *Cluster) Reconnect(name string) {
	c.t.Helper()
	_, err := c.docker.NetworkConnect(c.t.Context(), c.network.ID, client.NetworkConnectOptions{
		Container:      c.id(name),
		EndpointConfig: &network.EndpointSettings{Aliases: []string{name}},
	})
	c.must("reconnect "+name, err)
}

func (c *Cluster) id(name string) string {
	c.t.Helper()
	if c.containers[name] == nil {
		c.t.Fatalf("there is no %s in this cluster", name)
	}
	return c.containers[name].GetContainerID()
}

// Put stores a value.
func (c *Cluster) Put(key, value string) {
	c.t.Helper()
	if r := c.client.Put(c.t.Context(), c.Address(c.t, "g1"), key, value); r.Status != 200 {
		c.t.Fatalf("PUT %s = %v, want 200", key, r)
	}
}

// Get returns a value.
func (c *Cluster) Get(key string) string {
	c.t.Helper()
	r := c.client.Get(c.t.Context(), c.Address(c.t, "g1"), key)
	if r.Status != 200 {
		c.t.Fatalf("GET %s = %v, want 200", key, r)
	}
	return r.Value
}

// WaitRing waits until all gateways use these nodes and no others.
func (c *Cluster) WaitRing(nodes ...string) {
	c.t.Helper()
	load.WaitRing(c.t, c.client, c, nodes...)
}

// WaitWhole waits until all gateways use all nodes, and each node holds all that it should.
func (c *Cluster) WaitWhole() { c.t.Helper(); load.WaitWhole(c.t, c.client, c) }

// Address implements load.Target. It is another one after each start.
func (c *Cluster) Address(t testing.TB, name string) string {
	t.Helper()
	c.id(name)
	addr, err := c.containers[name].Endpoint(t.Context(), "")
	if err != nil {
		t.Fatalf("find the port of %s: %v", name, err)
	}
	return addr
}

// Replicas implements load.Target.
func (c *Cluster) Replicas() int { return 3 }

// Gateways implements load.Target.
func (c *Cluster) Gateways() []string { return c.named("g") }

// Nodes implements load.Target.
func (c *Cluster) Nodes() []string { return c.named("n") }

func (c *Cluster) named(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.containers)), func(name string) bool {
		return !strings.HasPrefix(name, prefix)
	})
}
