package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/auth/consulacl"
	gateway "ringkv/gateway/server"
	"ringkv/hashring/base/machine"
)

// This file is -dev: a cluster of one node and one gateway in one process.
//
//	client ──► -addr: the gateway ──► a free port on loopback: the node

const welcome = `ringkv is ready at http://%[1]s: a node and a gateway, with %[2]s. Ctrl-C stops it.

Store a value and read it back:

  curl -X PUT -d world http://%[1]s/kv/hello
  curl http://%[1]s/kv/hello

The ringkv command, the Go client and tools for Consul's KV work as well:

  RINGKV_GATEWAY=%[1]s ringkv log hello
  CONSUL_HTTP_ADDR=%[1]s consul kv get hello

Next: make demo starts three nodes and a gateway, and make run adds Consul.
`

// runDev serves until ctx is done, or the node or the gateway fails.
func runDev(ctx context.Context, cfg config, log *slog.Logger) (err error) {
	m := machine.Of(ctx)
	if m.IsOS() {
		var stop func()
		ctx, stop = machine.UntilHangup(ctx) // or a closed terminal would leave the temporary directory behind
		defer stop()
	}
	data := "its data in " + cfg.data
	if cfg.store == "memory" {
		data = "its data in memory"
	} else if cfg.isTemporary {
		data = "temporary data"
		if cfg.data, err = os.MkdirTemp("", "ringkv-dev-"); err != nil {
			return fmt.Errorf("create a temporary data directory: %w: set TMPDIR, or add -store memory", err)
		}
		defer func() { err = errors.Join(err, os.RemoveAll(cfg.data)) }()
	}
	private, err := m.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	defer func() { _ = private.Close() }() // the node has closed it, unless its start has failed

	// The node stops after the gateway, whose last requests need it.
	parts, ctx := errgroup.WithContext(ctx)
	nodeCtx, stopNode := context.WithCancel(context.WithoutCancel(ctx))
	nodeReady := make(chan struct{})
	parts.Go(func() error {
		listen := func(string) (net.Listener, error) { return private, nil }
		return run(machine.With(nodeCtx, devMachine(m, listen, private.Addr())), cfg.behindGateway(nodeReady), log)
	})
	parts.Go(func() error {
		defer stopNode()
		select {
		case <-nodeReady: // the node would reject the gateway's first connection
		case <-ctx.Done():
			return nil
		}
		greet := func() error {
			_, err := fmt.Fprintf(cfg.out, welcome, cfg.Nodes[0], data)
			return err
		}
		return gateway.RunEmbedded(machine.With(ctx, devMachine(m, m.Listen, private.Addr())), cfg.version, cfg.Flags, log, greet)
	})
	return parts.Wait()
}

// behindGateway returns the settings of the node of -dev. Those for clients apply to the gateway.
func (c config) behindGateway(ready chan<- struct{}) config {
	c.ready = ready
	c.Advertise = c.Nodes[0] // a data directory stores this ID, so it must not depend on the private port
	c.Trust = consulacl.AutoTrust()
	c.TrustLoopback = true
	c.CertFile, c.KeyFile = "", ""
	c.AccessLog = false
	c.Warnings = nil
	c.destroy = "off"
	return c
}

// announceReadiness closes config.ready once the node serves requests.
func (n *node) announceReadiness(ctx context.Context) error {
	for changed := n.Source.Subscribe(); n.Source.Waits() != ""; {
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
	close(n.cfg.ready)
	return nil
}

// devMachine returns a machine on m for one of the two programs. Unlike the operating system, it leaves signals and the
// runtime alone, and all its connections go to the node.
func devMachine(m machine.Machine, listen func(string) (net.Listener, error), node net.Addr) machine.Machine {
	return machine.Machine{Network: devNetwork{m, listen, node}, Name: "dev", Env: map[string]string{}, Log: m.Stderr(),
		Kill: func() {}, Memory: m.MemoryLimit()}
}

type devNetwork struct {
	on     machine.Machine
	listen func(addr string) (net.Listener, error)
	node   net.Addr
}

// Listen implements machine.Network.
func (n devNetwork) Listen(addr string) (net.Listener, error) { return n.listen(addr) }

// DialContext implements machine.Network.
func (n devNetwork) DialContext(ctx context.Context, network, _ string) (net.Conn, error) {
	return n.on.Dial(ctx, new(net.Dialer), network, n.node.String())
}
