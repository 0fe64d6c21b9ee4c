package inprocess

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/base/machine"
	node "ringkv/node/server"
)

// This file has the machines of a Cluster: their addresses, the links between them, and the machine of the clients.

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

// Operate runs a command such as `kvnode leave` for a node, and returns what it prints before its error.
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
