//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/process"
	"ringkv/hashring/base/poll"
)

// This file measures what idle nodes and gateways cost Consul's server, and what a gateway costs a failing node.
//
//	server ──► relay, which counts ──► agent ──► node of fleet-node, with copies in fleet-gateway
//	   │                          └──► agent ──► gateway of ringkv-node, which has copies
//	   ├──► the node of ringkv-node and a gateway, whose registrations are copied
//	   └──► gateway of probed-node, whose nodes are stand-ins that count probes

const (
	// idleWindow is the longest time between two of a gateway's periodic queries about the nodes.
	idleWindow = 72 * time.Second
	// fullReadMinutes is how often idle programs read a whole list. No such read falls into idleWindow.
	fullReadMinutes = 10

	// The server advertises relayHost. The relay tells the agents apart by the addresses that they bind.
	relayHost, nodeAgentHost, gatewayAgentHost = "127.0.0.2", "127.0.0.3", "127.0.0.4"
)

// A countedConsul is a Consul server whose client agents reach it through a relay.
type countedConsul struct {
	*deployment
	server process.Consul
	api    *api.Client
	sent   map[string]*byteCounter // from the server, by the host of the agent
}

type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

func (s *scale) idleFleet(ctx context.Context) error {
	copies, window := sized(s, 300, 20), sized(s, idleWindow, 2*time.Second)
	c, err := s.startCountedConsul(ctx)
	if err != nil {
		return err
	}
	node, err := c.fillCatalog(ctx, copies)
	if err != nil {
		return err
	}
	subjects := []struct {
		what, host, program, service, listed string

		agent  string // the HTTP address of the Consul agent
		before int64  // bytes before the window
	}{
		{what: "node", host: nodeAgentHost, program: "kvnode", service: "fleet", listed: "gateway"},
		{what: "gateway", host: gatewayAgentHost, program: "kvgateway", service: "ringkv", listed: "node"},
	}
	for i, sub := range subjects {
		if subjects[i].agent, err = c.startAgent(ctx, sub.host); err != nil {
			return err
		}
		if err := c.startProgram(ctx, sub.program, sub.service+"-node", subjects[i].agent); err != nil {
			return err
		}
	}
	passing, passingErr := c.addStandIn(ctx, node, api.HealthPassing, http.StatusOK)
	failing, failingErr := c.addStandIn(ctx, node, api.HealthCritical, http.StatusServiceUnavailable)
	if err := errors.Join(passingErr, failingErr); err != nil {
		return err
	}
	if _, err := c.launch("kvgateway", "probed-node", c.consul.addr); err != nil {
		return err
	}
	if err := process.Await(ctx, "the gateway probes the failing node", func(context.Context) error {
		if failing.Load() == 0 {
			return errors.New("no probe has arrived")
		}
		return nil
	}, c.servers()...); err != nil {
		return err
	}
	poll.Pause(ctx, sized(s, 3*time.Second, 0)) // the agents sync the new registrations

	for i, sub := range subjects {
		subjects[i].before = c.sent[sub.host].Load()
	}
	passing.Store(0)
	failing.Store(0)
	poll.Pause(ctx, window)
	probes := func(count *atomic.Int64) quantity {
		rate := float64(count.Load()) / window.Seconds()
		return quantity{rate, short(rate) + "/s"}
	}
	toFailing, toPassing := probes(failing), probes(passing)
	for _, sub := range subjects {
		after := c.sent[sub.host].Load()
		url := "http://" + sub.agent + "/v1/health/service/" + sub.service + "-" + sub.listed
		var entries []struct{}
		if err := process.Ask(ctx, "GET", url, "", &entries); err != nil {
			return err
		}
		if len(entries) < copies {
			return fmt.Errorf("Consul lists %d of the %d copies of a %s", len(entries), copies, sub.listed)
		}
		list, idle := float64(c.sent[sub.host].Load()-after), float64(after-sub.before)/window.Minutes()
		s.compare("bytes a minute from Consul's server to an idle "+sub.what+", with a tenth of a list added",
			size(idle+list/fullReadMinutes), fmt.Sprintf("one list of %d %ss", copies, sub.listed), size(list))
	}
	s.compare("probes from a gateway to a failing node", toFailing, "to the one passing node", toPassing)
	return nil
}

func (s *scale) startCountedConsul(ctx context.Context) (*countedConsul, error) {
	d, err := s.newDeployment(setup{})
	if err != nil {
		return nil, err
	}
	ports, err := process.FreePorts(3)
	if err != nil {
		return nil, err
	}
	c := &countedConsul{deployment: d, sent: map[string]*byteCounter{nodeAgentHost: {}, gatewayAgentHost: {}},
		server: process.Consul{Name: "consul", Dir: d.dir, Ports: [3]int(ports), Memory: true,
			Args: []string{"-advertise=" + relayHost, "-serf-lan-bind=" + relayHost}}}
	d.consul.addr = c.server.Addr()
	if c.api, err = api.NewClient(&api.Config{Address: d.consul.addr}); err != nil {
		return nil, err
	}
	if err := c.startCountingRelay(ctx, ports[1]); err != nil {
		return nil, err
	}
	return c, c.startAndAwait(ctx, c.server)
}

// startCountingRelay forwards a port of relayHost to the server's RPC port, which also carries the streams.
func (c *countedConsul) startCountingRelay(ctx context.Context, port int) error {
	listener, err := net.Listen("tcp", net.JoinHostPort(relayHost, strconv.Itoa(port)))
	if err != nil {
		return err
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			agent, err := listener.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer agent.Close()
				server, err := new(net.Dialer).DialContext(ctx, "tcp", process.Loopback(port))
				if err != nil {
					return
				}
				all.Go(func() { _, _ = io.Copy(server, agent); _ = server.Close() })
				to := io.Writer(agent)
				if counter := c.sent[agent.RemoteAddr().(*net.TCPAddr).IP.String()]; counter != nil {
					to = io.MultiWriter(counter, agent)
				}
				_, _ = io.Copy(to, server) // it ends with the server, which is killed before the relay is stopped
			})
		}
	})
	c.relays = append(c.relays, func() { _ = listener.Close(); all.Wait() })
	return nil
}

func (c *countedConsul) startAndAwait(ctx context.Context, agent process.Consul) error {
	command, err := agent.Command()
	if err != nil {
		return err
	}
	if err := c.agent.start(command); err != nil {
		return err
	}
	return process.Await(ctx, agent.Name+" takes writes", func(ctx context.Context) error {
		return process.Ask(ctx, "PUT", "http://"+agent.Addr()+"/v1/kv/ready", "", nil)
	}, c.agent...)
}

// startAgent starts a client agent that binds host, and returns its HTTP address.
func (c *countedConsul) startAgent(ctx context.Context, host string) (string, error) {
	ports, err := process.FreePorts(3)
	if err != nil {
		return "", err
	}
	agent := process.Consul{Name: fmt.Sprint("agent-", ports[0]), Dir: c.dir, Ports: [3]int(ports),
		Args: []string{"-server=false", "-bootstrap-expect=0", "-bind=" + host,
			"-retry-join=" + net.JoinHostPort(relayHost, strconv.Itoa(c.server.Ports[2]))}}
	return agent.Addr(), c.startAndAwait(ctx, agent)
}

// launch starts a node or gateway of a cluster with one replica and mutual TLS, and returns its address.
func (c *countedConsul) launch(program, service, agent string) (string, error) {
	command, addr, err := c.command(program)
	if err != nil {
		return "", err
	}
	command.Args = append(command.Args, "-service="+service, "-replicas=1", "-trust=loopback")
	command.Env = []string{"CONSUL_HTTP_ADDR=" + agent}
	if program == "kvgateway" {
		return addr, c.gateways.start(command)
	}
	command.Args = append(command.Args, "-data="+c.dataDir(len(c.nodes)))
	return addr, c.nodes.start(command)
}

// startProgram is launch, and waits until the program is ready.
func (c *countedConsul) startProgram(ctx context.Context, program, service, agent string) error {
	addr, err := c.launch(program, service, agent)
	if err != nil {
		return err
	}
	ready := map[string]string{"kvnode": "/in-sync", "kvgateway": "/readyz"}[program]
	return process.Await(ctx, program+" is ready", func(ctx context.Context) error {
		return process.Ask(ctx, "GET", "http://"+addr+ready, "", nil)
	}, c.servers()...)
}

// fillCatalog starts a node and a gateway, registers copies of both, and returns the registration of the node.
func (c *countedConsul) fillCatalog(ctx context.Context, copies int) (node *api.ServiceEntry, err error) {
	var gateway *api.ServiceEntry
	if node, err = c.startOriginal(ctx, "node"); err != nil {
		return nil, err
	}
	if gateway, err = c.startOriginal(ctx, "gateway"); err != nil {
		return nil, err
	}
	for i := range copies {
		// Programs ignore a node whose ID has a space, and so don't connect to it.
		nodeCopy := copyOf(node, "ringkv-node", fmt.Sprint("node ", i))
		gatewayCopy := copyOf(gateway, "fleet-gateway", fmt.Sprint("gateway-", i))
		if err := errors.Join(c.register(ctx, nodeCopy), c.register(ctx, gatewayCopy)); err != nil {
			return nil, err
		}
	}
	return node, nil
}

// startOriginal starts a node or gateway, and returns its registration once that passes its checks.
func (c *countedConsul) startOriginal(ctx context.Context, role string) (entry *api.ServiceEntry, err error) {
	if err := c.startProgram(ctx, "kv"+role, "ringkv-node", c.consul.addr); err != nil {
		return nil, err
	}
	err = process.Await(ctx, "the "+role+" passes its checks", func(ctx context.Context) error {
		found, _, err := c.api.Health().Service("ringkv-"+role, "", true, new(api.QueryOptions).WithContext(ctx))
		if len(found) == 0 {
			return errors.Join(err, errors.New("Consul lists none that passes"))
		}
		entry = found[0]
		return nil
	}, c.servers()...)
	return entry, err
}

// copyOf returns a registration like original, with another ID and key, on a machine of its own.
func copyOf(original *api.ServiceEntry, service, id string) *api.CatalogRegistration {
	instance := *original.Service
	instance.ID, instance.Service, instance.Meta = service+"-"+id, service, maps.Clone(instance.Meta)
	instance.Meta["node_id"], instance.Meta["key"] = id, instance.Meta["key"]+id
	r := &api.CatalogRegistration{Node: strings.ReplaceAll(id, " ", "-"), Address: original.Node.Address,
		TaggedAddresses: original.Node.TaggedAddresses, NodeMeta: original.Node.Meta, Service: &instance}
	for _, check := range original.Checks {
		copied := *check
		// Consul's leader would deregister a machine that has a check serfHealth and no agent.
		copied.Node, copied.CheckID = r.Node, "copy-"+check.CheckID
		if check.ServiceID != "" {
			copied.ServiceID, copied.ServiceName = instance.ID, service
		}
		r.Checks = append(r.Checks, &copied)
	}
	return r
}

func (c *countedConsul) register(ctx context.Context, r *api.CatalogRegistration) error {
	_, err := c.api.Catalog().Register(r, new(api.WriteOptions).WithContext(ctx))
	return err
}

// addStandIn registers a copy of node in probed-node, with checks of the status health. A server in this process
// answers its probes with code, and counts them.
func (c *countedConsul) addStandIn(
	ctx context.Context, node *api.ServiceEntry, health string, code int,
) (*atomic.Int64, error) {
	probes := new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health-check" {
			probes.Add(1)
		}
		w.WriteHeader(code)
	}))
	c.relays = append(c.relays, server.Close)
	r := copyOf(node, "probed-node", health)
	r.Service.Port = server.Listener.Addr().(*net.TCPAddr).Port
	for _, check := range r.Checks {
		check.Status = health
	}
	return probes, c.register(ctx, r)
}
