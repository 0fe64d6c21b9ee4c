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

	"ringkv/deploy/process"
)

// A cluster is the set of child processes. They start in stages (Consul, nodes, gateway) and stop
// in reverse order.
type cluster struct {
	config
	stages [][]*process.Process
	exited chan *process.Process // receives each child when it exits
}

func (c *cluster) start(ctx context.Context) error {
	if c.consul == "" {
		consul := process.Consul{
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
	if err := process.Await(ctx, "Consul has a leader", c.hasLeader, c.all()...); err != nil {
		return err
	}
	replicas := fmt.Sprintf("-replicas=%d", min(3, c.nodes))
	var nodes []process.Command
	for i := range c.nodes {
		port := c.nodePort + i
		// The path is absolute so that the printed restart command works in any directory.
		data, err := filepath.Abs(filepath.Join(c.data, fmt.Sprint(port)))
		if err != nil {
			return err
		}
		nodes = append(nodes, c.command("kvnode", port, replicas, "-data="+data))
	}
	if err := c.startStage(nodes...); err != nil {
		return err
	}
	if err := c.startStage(c.command("kvgateway", c.gatewayPort, replicas)); err != nil {
		return err
	}
	return process.Await(ctx, "the gateway uses all nodes", func(ctx context.Context) error {
		gateway := process.Loopback(c.gatewayPort)
		var ring struct{ Nodes []any }
		err := process.Ask(ctx, "GET", "http://"+gateway+"/ring", "", &ring)
		if err == nil && len(ring.Nodes) < c.nodes {
			err = fmt.Errorf("%d of %d nodes pass their checks", len(ring.Nodes), c.nodes)
		}
		if err != nil {
			return err
		}
		return writeAndRead(ctx, gateway)
	}, c.all()...)
}

// command returns the command for a node or a gateway that serves local clients only.
func (c *cluster) command(program string, port int, args ...string) process.Command {
	name := fmt.Sprintf("%s-%d", program, port)
	return process.Command{
		Name: name, Path: filepath.Join(c.bin, program),
		Args: append([]string{"-addr=" + process.Loopback(port), "-trust=loopback"}, args...),
		Env:  []string{"CONSUL_HTTP_ADDR=" + c.consul},
		Log:  filepath.Join(c.logs(), name+".log"),
	}
}

// startStage starts processes that are later stopped together.
func (c *cluster) startStage(commands ...process.Command) error {
	c.stages = append(c.stages, nil)
	for _, command := range commands {
		p, err := process.Start(command)
		if err != nil {
			return err
		}
		last := len(c.stages) - 1
		c.stages[last] = append(c.stages[last], p)
		go func() { <-p.Ended(); c.exited <- p }()
	}
	return nil
}

func (c *cluster) all() []*process.Process { return slices.Concat(c.stages...) }

// stop stops the gateway, then the nodes, then Consul. A second Ctrl-C kills them.
func (c *cluster) stop() error {
	interrupted, done := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer done()
	fmt.Println("stopping; Ctrl-C again to kill")
	var errs []error
	for _, stage := range slices.Backward(c.stages) {
		ctx, cancel := context.WithTimeout(interrupted, stopTimeout)
		errs = append(errs, process.Stop(ctx, stage...))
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
		if err := process.Await(ctx, addr+" serves", serves); err != nil {
			return err
		}
	}
	return nil
}

// writeAndRead is a readiness probe: it writes, reads and deletes a key through a gateway.
func writeAndRead(ctx context.Context, gateway string) error {
	url, value := "http://"+gateway+"/kv/make-run/ready", time.Now().String()
	if err := process.Ask(ctx, "PUT", url, value, nil); err != nil {
		return err
	}
	var got struct{ Value string }
	err := process.Ask(ctx, "GET", url, "", &got)
	if err == nil && got.Value != value {
		err = fmt.Errorf("GET %s = %q after a PUT of %q", url, got.Value, value)
	}
	if err != nil {
		return err
	}
	return process.Ask(ctx, "DELETE", url, "", nil)
}
