//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// This file is the scenario slow-server: ringkv, Consul and etcd get the same light load, while one server has a slow
// disk or is paused. slowserver_load.go has the clients.

const (
	slowDiskWrites = 10 // a second
	faultTime      = 10 * time.Second
	// The servers' other limits are never reached.
	ampleMemory, ampleReads, ampleDisk = 4 << 30, 1_000_000, 4 << 30
)

// A serverDisk is one server's own file system, and the control group that can slow its writes. On a shared file
// system, one server's slow writes would hold up the journal for all.
type serverDisk struct {
	dir   string
	group controlGroup
}

// A serverFault makes a server slow until end is called.
type serverFault struct {
	name  string
	begin func(context.Context, *subprocess.Process, serverDisk) (end func() error, err error)
}

var serverFaults = []serverFault{
	{"slow disk", func(_ context.Context, _ *subprocess.Process, disk serverDisk) (func() error, error) {
		return func() error { return disk.group.limitWrites(0) }, disk.group.limitWrites(slowDiskWrites)
	}},
	{"paused", func(ctx context.Context, p *subprocess.Process, _ serverDisk) (func() error, error) {
		return func() error { return p.Signal(syscall.SIGCONT) }, p.Freeze(ctx)
	}},
}

// limitWrites limits the group's writes to its disk in each second. 0 is no limit.
func (g controlGroup) limitWrites(perSecond int) error {
	file, text := "blkio.throttle.write_iops_device", fmt.Sprint(perSecond)
	if g.isVersion2() {
		file, text = "io.max", "wiops="+text
		if perSecond == 0 {
			text = "wiops=max"
		}
	}
	return os.WriteFile(filepath.Join(g.diskDir, file), []byte(g.device+" "+text), 0o644)
}

// A serverRole says which server gets the fault.
type serverRole string

const (
	aNode         serverRole = "a node"
	consulsLeader serverRole = "Consul's leader" // of the Consul that ringkv uses
	aFollower     serverRole = "a follower"
	theLeader     serverRole = "the leader"
)

// A slowCluster is one of the three systems. Its three Raft servers are in agent, and use the first three disks.
type slowCluster struct {
	*deployment
	name      string
	roles     []serverRole
	start     func(*slowCluster, context.Context) error
	etcd      bool
	ownDisks  []serverDisk
	raftAddrs []string // where clients reach the Raft servers
	leader    func(context.Context) (addr string, err error)
}

func (s *scale) slowServer(ctx context.Context) error {
	disks := make([]serverDisk, 6)
	for i := range disks {
		dir, err := s.newLoopDisk(ctx, ampleDisk)
		if err != nil {
			return err
		}
		disks[i].dir = dir
		if disks[i].group, err = s.newControlGroup(dir, ampleMemory, ampleReads); err != nil {
			return err
		}
	}
	table := "\n| Longest request (errors) | Fault | " + strings.Join(slowLoadColumns[:], " | ") + " |\n" +
		"| --- | --- |" + strings.Repeat(" ---: |", len(slowLoadColumns)) + "\n"
	for _, c := range []*slowCluster{
		{name: "ringkv", roles: []serverRole{aNode, consulsLeader}, start: (*slowCluster).startNodes},
		{name: "Consul", roles: []serverRole{aFollower, theLeader}, start: (*slowCluster).startConsulServers},
		{name: "etcd", roles: []serverRole{aFollower, theLeader}, start: (*slowCluster).startEtcd, etcd: true},
	} {
		c.ownDisks = disks
		rows, err := s.measureFaults(ctx, c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		table += rows
	}
	s.slowServerTable = table + "\n" + aclConditions + "\n"
	s.print(s.slowServerTable)
	return nil
}

// measureFaults runs a cluster alone on the machine, and returns its rows of the table.
func (s *scale) measureFaults(ctx context.Context, c *slowCluster) (rows string, err error) {
	if c.deployment, err = s.newDeployment(setup{tokens: !c.etcd}); err != nil {
		return "", err
	}
	if err := c.start(c, ctx); err != nil {
		return "", err
	}
	load, err := prepareSlowLoad(ctx, c)
	if err != nil {
		return "", err
	}
	c.servers().Settle(ctx)
	lasts := sized(s, faultTime, 2*time.Second)
	measure := func(name string, role serverRole, fault *serverFault) error {
		results, err := c.measureFault(ctx, load, role, fault, lasts)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		rows += fmt.Sprintf("| %s | %s |", c.name, name)
		for i, r := range results {
			rows += " " + r.String() + " |"
			if r.firstError != nil {
				fmt.Fprintf(os.Stderr, "%s, %s, %s: %v\n", c.name, name, slowLoadColumns[i], r.firstError)
			}
		}
		rows += "\n"
		return nil
	}
	if err := measure("none", c.roles[0], nil); err != nil {
		return "", err
	}
	for _, role := range c.roles {
		for _, fault := range serverFaults {
			if err := measure(string(role)+": "+fault.name, role, &fault); err != nil {
				return "", err
			}
		}
	}
	return rows, c.stop()
}

// measureFault runs the load from before a fault until after it. fault is nil for none, and then no request may fail.
func (c *slowCluster) measureFault(ctx context.Context, load *slowLoad, role serverRole, fault *serverFault,
	lasts time.Duration) (results slowResults, err error) {
	server, disk, err := c.choose(ctx, role)
	if err != nil {
		return results, err
	}
	var clients sync.WaitGroup
	stop := make(chan struct{})
	clients.Go(func() { results = load.run(ctx, c.reader(), c.endpoint, stop) })
	poll.Pause(ctx, lasts/10)
	end := func() error { return nil }
	if fault != nil {
		end, err = fault.begin(ctx, server, disk)
	}
	poll.Pause(ctx, lasts)
	err = errors.Join(err, end())
	poll.Pause(ctx, lasts/10)
	close(stop)
	clients.Wait()
	for _, r := range results {
		if fault == nil {
			err = errors.Join(err, r.firstError)
		}
	}
	return results, cmp.Or(err, ctx.Err())
}

// choose waits until the cluster has recovered, and returns the server that has a role. It points the clients of Consul
// and etcd at a follower that stays healthy.
func (c *slowCluster) choose(ctx context.Context, role serverRole) (*subprocess.Process, serverDisk, error) {
	leads, err := c.awaitLeader(ctx)
	if err != nil {
		return nil, serverDisk{}, err
	}
	switch role {
	case aNode:
		return c.nodes[0], c.ownDisks[3], c.awaitHealthy(ctx)
	case consulsLeader:
		if c.raftAddrs[leads] == c.consul.addr {
			if err := forceElection(ctx, c.agent[leads]); err != nil {
				return nil, serverDisk{}, err
			}
			return c.choose(ctx, role) // until the scenario's time is up
		}
		return c.agent[leads], c.ownDisks[leads], c.awaitHealthy(ctx)
	case aFollower, theLeader:
	}
	c.addr = c.raftAddrs[(leads+1)%3]
	faulty := leads
	if role == aFollower {
		faulty = (leads + 2) % 3
	}
	return c.agent[faulty], c.ownDisks[faulty], nil
}

// forceElection pauses a leader for long enough that another server takes over.
func forceElection(ctx context.Context, leader *subprocess.Process) error {
	err := leader.Freeze(ctx)
	poll.Pause(ctx, 4*time.Second)
	return errors.Join(err, leader.Signal(syscall.SIGCONT), ctx.Err())
}

// awaitLeader returns the number of the Raft server that leads.
func (c *slowCluster) awaitLeader(ctx context.Context) (leads int, err error) {
	err = subprocess.Await(ctx, "there is a leader", func(ctx context.Context) error {
		addr, err := c.leader(ctx)
		leads = slices.Index(c.raftAddrs, addr)
		return err
	}, c.agent...)
	return leads, err
}

// startRaftServers starts each command on its own disk, and makes a follower the cluster's endpoint. dataFlag names the
// data directory, and overrides the same flag in the commands.
func (c *slowCluster) startRaftServers(ctx context.Context, commands []subprocess.Command, dataFlag string) error {
	for i, command := range commands {
		command.Args = append(command.Args, dataFlag+"="+filepath.Join(c.ownDisks[i].dir, c.name))
		if err := c.agent.start(c.ownDisks[i].group.enclose(command)); err != nil {
			return err
		}
	}
	_, _, err := c.choose(ctx, aFollower)
	return err
}

func (c *slowCluster) startConsulServers(ctx context.Context) error {
	servers, commands, err := consulServers(c.dir, 3, c.enableACLs())
	if err != nil {
		return err
	}
	for _, server := range servers {
		c.raftAddrs = append(c.raftAddrs, server.Addr())
	}
	c.leader = func(ctx context.Context) (string, error) { return leader(ctx, servers) }
	if err := c.startRaftServers(ctx, commands, "-data-dir"); err != nil {
		return err
	}
	c.consul.addr = c.addr
	return c.prepareConsul(ctx, servers...)
}

func (c *slowCluster) startEtcd(ctx context.Context) error {
	addrs, commands, err := etcdMembers(c.dir, 3)
	if err != nil {
		return err
	}
	c.raftAddrs, c.leader = addrs, func(ctx context.Context) (string, error) { return etcdLeader(ctx, addrs) }
	return c.startRaftServers(ctx, commands, "--data-dir")
}

// startNodes starts ringkv beside three Consul servers, of which it asks a follower.
func (c *slowCluster) startNodes(ctx context.Context) error {
	if err := c.startConsulServers(ctx); err != nil {
		return err
	}
	for _, disk := range c.ownDisks[3:] {
		c.disks, c.nodeGroups = append(c.disks, disk.dir), append(c.nodeGroups, disk.group)
	}
	return c.startRingkv(ctx)
}
