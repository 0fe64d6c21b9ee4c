//go:build linux

package main

import (
	"context"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
)

// A quotaCluster is ringkv, Consul or etcd, with each server in a container. Clients ask at its addrs.
type quotaCluster struct {
	*deployment
	layout
	name     string
	programs pids // in the containers
	grpc     bool
	leader   func(context.Context) (addr string, err error) // nil for ringkv
	unlisted func() string
	listed   atomic.Int64 // how many prefixes the loads have taken from unlisted
}

func (q *quotaCluster) nextUnlisted() string {
	q.listed.Add(1)
	return q.unlisted()
}

// checkListsWereFirst fails once unlisted has begun to repeat its prefixes.
func (q *quotaCluster) checkListsWereFirst() error {
	if listed, prefixes := int(q.listed.Load()), q.folders*len(q.suffix); listed > prefixes {
		return fmt.Errorf("%d lists had only %d prefixes, so not all were first lists: lower -rounds or -each", listed, prefixes)
	}
	return nil
}

// A starter starts the servers of a cluster from an image, and writes its keys.
type starter func(q *quotaCluster, ctx context.Context, image string, servers int) error

// deployUnderQuota returns a cluster that is filled, idle and limited.
func (c *capacityRun) deployUnderQuota(
	ctx context.Context, start starter, build string, servers int,
) (*quotaCluster, error) {
	d, err := c.newDeployment(setup{build: build})
	if err != nil {
		return nil, err
	}
	l := folders(sized(c.scale, 10_000, 400), 5)
	q := &quotaCluster{deployment: d, layout: l, unlisted: l.unlisted()}
	if err := start(q, ctx, c.image, servers); err != nil {
		return nil, fmt.Errorf("start %s: %w", q.name, err)
	}
	if q.programs, err = d.containers.pids(); err != nil {
		return nil, err
	}
	q.programs.settle(ctx)
	return q, d.containers.setQuota(quota)
}

// startNodes starts ringkv. Its Consul and its gateway have no quota, and get none of the measured requests: the
// gateway only writes the keys, and reports the cluster's health.
func (q *quotaCluster) startNodes(ctx context.Context, image string, nodes int) (err error) {
	q.name = fmt.Sprintf("ringkv, %d nodes", nodes)
	if err := q.startConsul(ctx, true); err != nil {
		return err
	}
	var commands []subprocess.Command
	for i := range nodes {
		c, addr, err := q.command("kvnode")
		if err != nil {
			return err
		}
		c.Args = append(c.Args, "-data="+q.dataDir(i))
		commands, q.addrs = append(commands, c), append(q.addrs, addr)
	}
	if err := q.startContainers(image, commands, &q.nodes); err != nil {
		return err
	}
	if q.addr, err = q.addGateway(ctx); err != nil {
		return err
	}
	if err := q.awaitHealthy(ctx); err != nil {
		return err
	}
	const writers = 256
	group, ctx := errgroup.WithContext(ctx)
	for first := range writers {
		group.Go(func() (err error) {
			c := q.client(ctx)
			defer c.close()
			for n := first; n < q.total() && err == nil; n += writers {
				err = subprocess.Await(ctx, "a key is written", func(context.Context) error { return c.put(q.nth(n), 0) },
					q.nodes...)
			}
			return err
		})
	}
	return group.Wait()
}

func (q *quotaCluster) startConsulKV(ctx context.Context, image string, n int) error {
	q.name = fmt.Sprintf("Consul, %d servers", n)
	// This is Consul's default, which is meant for slow servers: a throttled leader shall stay the leader.
	servers, commands, err := consulServers(q.dir, n, "-hcl=performance { raft_multiplier = 5 }")
	if err != nil {
		return err
	}
	for _, server := range servers {
		q.addrs = append(q.addrs, server.Addr())
	}
	q.leader = func(ctx context.Context) (string, error) { return leader(ctx, servers) }
	if err := q.startContainers(image, commands, &q.agent); err != nil {
		return err
	}
	if err := q.awaitLeader(ctx); err != nil {
		return err
	}
	return fillConsul(ctx, q.endpoint, q.layout)
}

func (q *quotaCluster) startEtcd(ctx context.Context, image string, n int) error {
	q.name, q.grpc = fmt.Sprintf("etcd, %d servers", n), true
	addrs, commands, err := etcdMembers(q.dir, n)
	if err != nil {
		return err
	}
	q.addrs, q.leader = addrs, func(ctx context.Context) (string, error) { return etcdLeader(ctx, addrs) }
	if err := q.startContainers(image, commands, &q.agent); err != nil {
		return err
	}
	if err := q.awaitLeader(ctx); err != nil {
		return err
	}
	return fillEtcd(ctx, q.addr, q.layout)
}

// awaitLeader makes the leader the cluster's endpoint.
func (q *quotaCluster) awaitLeader(ctx context.Context) error {
	return subprocess.Await(ctx, "there is a leader", func(ctx context.Context) (err error) {
		q.addr, err = q.leader(ctx)
		return err
	}, q.agent...)
}

// cacheFolders lists the repeated folders at each node until it has cached them. Under the quota, that would take
// longer than a warm-up.
func (q *quotaCluster) cacheFolders(ctx context.Context) error {
	if err := q.containers.setQuota(ampleQuota); err != nil {
		return err
	}
	for _, addr := range q.addrs {
		for i := range 2 * repeatedFolders {
			url := "http://" + addr + "/v1/kv/" + q.folder(i/2) + "?recurse"
			if err := subprocess.Ask(ctx, "GET", url, "", nil); err != nil {
				return err
			}
		}
	}
	return q.containers.setQuota(quota)
}
