//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/subprocess"
)

// A cluster is the set of child processes. They start in stages (Consul, nodes, gateway) and stop
// in reverse order.
type cluster struct {
	config
	stages [][]*subprocess.Process
	// exited receives each child when it exits. It has room for all, so no sender ever blocks.
	exited chan *subprocess.Process
	// readyAt is a time, in RFC 3339, at which the demo's sample key existed.
	readyAt string
}

// start returns once the gateway serves requests with all nodes.
func (c *cluster) start(ctx context.Context) error {
	if !c.demo {
		if err := c.startConsul(ctx); err != nil {
			return err
		}
	}
	var nodes []subprocess.Command
	for _, port := range c.nodePorts() {
		// The path is absolute so that the printed restart command works in any directory.
		data, err := filepath.Abs(filepath.Join(c.data, fmt.Sprint(port)))
		if err != nil {
			return err
		}
		nodes = append(nodes, c.command("kvnode", port, "-data="+data))
	}
	if err := c.startStage(nodes...); err != nil {
		return err
	}
	gateway, ready := c.command("kvgateway", c.gatewayPort), c.usesAllNodes
	if c.demo {
		gateway.Args, ready = append(gateway.Args, "-label=Demo"), c.prepareDemo
	}
	if err := c.startStage(gateway); err != nil {
		return err
	}
	return subprocess.Await(ctx, "the gateway uses all nodes", ready, c.all()...)
}

// startConsul starts an agent unless there is one to use, and waits until it has a leader.
func (c *cluster) startConsul(ctx context.Context) error {
	if c.consul == "" {
		consul := subprocess.Consul{
			Name: "consul", Dir: c.data, Args: []string{"-ui"},
			Ports: [3]int{c.consulPort, c.consulPort - 200, c.consulPort - 199},
		}
		command, err := consul.Command()
		if err != nil {
			return err
		}
		c.consul, command.Log = consul.Addr(), filepath.Join(c.logs(), "consul.log")
		if err := c.startStage(command); err != nil {
			return err
		}
	} else {
		fmt.Printf("using the Consul at %s, as CONSUL_HTTP_ADDR says\n", c.consul)
	}
	return subprocess.Await(ctx, "Consul has a leader", c.hasLeader, c.all()...)
}

func (c *cluster) usesAllNodes(ctx context.Context) error {
	gateway := subprocess.Loopback(c.gatewayPort)
	var ring struct{ Nodes []any }
	err := subprocess.Ask(ctx, "GET", "http://"+gateway+"/ring", "", &ring)
	if err == nil && len(ring.Nodes) < c.nodes {
		err = fmt.Errorf("%d of %d nodes pass their checks", len(ring.Nodes), c.nodes)
	}
	if err != nil {
		return err
	}
	return writeAndRead(ctx, gateway)
}

// command returns the command for a node or a gateway that serves local clients only.
func (c *cluster) command(program string, port int, args ...string) subprocess.Command {
	name := fmt.Sprintf("%s-%d", program, port)
	command := subprocess.Command{
		Name: name, Path: filepath.Join(c.bin, program),
		Args: append([]string{"-addr=" + subprocess.Loopback(port),
			fmt.Sprintf("-replicas=%d", min(3, c.nodes))}, args...),
		Log: filepath.Join(c.logs(), name+".log"),
	}
	if c.demo {
		command.Args = append(command.Args, c.nodesFlag())
	} else {
		command.Env = []string{"CONSUL_HTTP_ADDR=" + c.consul}
	}
	return command
}

// startStage starts processes that are later stopped together.
func (c *cluster) startStage(commands ...subprocess.Command) error {
	c.stages = append(c.stages, nil)
	for _, command := range commands {
		p, err := c.startChild(command)
		if err != nil {
			return err
		}
		last := len(c.stages) - 1
		c.stages[last] = append(c.stages[last], p)
	}
	return nil
}

func (c *cluster) startChild(command subprocess.Command) (*subprocess.Process, error) {
	p, err := subprocess.Start(command)
	if err == nil {
		go func() { <-p.Ended(); c.exited <- p }()
	}
	return p, err
}

// supervise reports each child that exits, until ctx is done or none is left. It restarts the dead
// ones when restart receives a signal, and never by itself: the user kills nodes to see the effect.
func (c *cluster) supervise(ctx context.Context, restart <-chan os.Signal) error {
	var dead []*subprocess.Process
	for len(dead) < len(c.all()) {
		select {
		case p := <-c.exited:
			dead = append(dead, p)
			command := commandLine(p.Command)
			if c.demo {
				command = restartCommand()
			}
			fmt.Printf("%s has ended: %v. Its log: %s. To start it again:\n  %s\n",
				p.Name, p.State(), p.Log, command)
		case <-restart:
			if err := c.restart(dead); err != nil {
				return err
			}
			dead = nil
		case <-ctx.Done():
			return nil
		}
	}
	return errors.New("no program is left")
}

// restart replaces dead children with new processes in the same stages.
func (c *cluster) restart(dead []*subprocess.Process) error {
	if len(dead) == 0 {
		fmt.Println("nothing to restart: all programs are running")
	}
	for _, stage := range c.stages {
		for i, old := range stage {
			if !slices.Contains(dead, old) {
				continue
			}
			p, err := c.startChild(old.Command)
			if err != nil {
				return err
			}
			stage[i] = p
			fmt.Println(p.Name, "was restarted")
		}
	}
	return nil
}

func (c *cluster) all() []*subprocess.Process { return slices.Concat(c.stages...) }

// stop stops the gateway, then the nodes, then Consul. A second Ctrl-C kills them.
func (c *cluster) stop() error {
	interrupted, done := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer done()
	fmt.Println("stopping; Ctrl-C again to kill")
	var errs []error
	for _, stage := range slices.Backward(c.stages) {
		ctx, cancel := context.WithTimeout(interrupted, stopTimeout)
		errs = append(errs, subprocess.Stop(ctx, stage...))
		cancel()
	}
	return errors.Join(errs...)
}

func (c *cluster) hasLeader(ctx context.Context) error {
	settings := api.DefaultConfig() // with the token and certificates of the environment
	settings.Address = c.consul
	consul, err := api.NewClient(settings)
	if err != nil {
		return err
	}
	leader, err := consul.Status().LeaderWithQueryOptions((&api.QueryOptions{}).WithContext(ctx))
	if err == nil && leader == "" {
		err = errors.New("Consul has no leader")
	}
	return err
}

// awaitGateways is for `make up`, where Docker starts the programs.
func awaitGateways(ctx context.Context, addrs []string) error {
	for _, addr := range addrs {
		serves := func(ctx context.Context) error { return writeAndRead(ctx, addr) }
		if err := subprocess.Await(ctx, addr+" serves", serves); err != nil {
			return err
		}
	}
	return nil
}

// writeAndRead is a readiness probe: it writes, reads and deletes a key through a gateway.
func writeAndRead(ctx context.Context, gateway string) error {
	url, value := "http://"+gateway+"/kv/make-run/ready", time.Now().String()
	if err := subprocess.Ask(ctx, "PUT", url, value, nil); err != nil {
		return err
	}
	var got struct{ Value string }
	err := subprocess.Ask(ctx, "GET", url, "", &got)
	if err == nil && got.Value != value {
		err = fmt.Errorf("GET %s = %q after a PUT of %q", url, got.Value, value)
	}
	if err != nil {
		return err
	}
	return subprocess.Ask(ctx, "DELETE", url, "", nil)
}
