//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"ringkv/deploy/subprocess"
)

const zoneCount = 3

// A zonedCluster is ringkv, Consul or etcd with a server in each zone. It is one column of the table of zones.
type zonedCluster struct {
	*deployment
	name     string
	start    func(*zonedCluster, context.Context) error
	putsOnly bool // the other rows stay empty
	etcd     bool

	network    zoneNetwork
	crossed    atomic.Int64 // bytes between zones, without those among ringkv's Consul servers
	apis       []string     // the address that each zone's client asks
	leaderZone func(context.Context) (int, error)
	cells      map[string]string // the column's figures, by row title
}

// startInZone starts a server that listens at addr, and its relay.
func (z *zonedCluster) startInZone(zone int, c subprocess.Command, addr string, into *meter, crossed *atomic.Int64) error {
	stop, err := z.network.expose(addr, zone, crossed)
	if err != nil {
		return err
	}
	z.relays = append(z.relays, stop)
	if err := into.start(c); err != nil {
		return err
	}
	z.network.zoneByPID.Store((*into)[len(*into)-1].PID(), zone)
	return nil
}

func (z *zonedCluster) startConsulKV(ctx context.Context) error {
	return z.startConsuls(ctx, &z.crossed)
}

// startConsuls starts servers whose Raft and RPC traffic is relayed. Their gossip isn't.
func (z *zonedCluster) startConsuls(ctx context.Context, crossed *atomic.Int64) error {
	servers, commands, err := consulServers(z.dir, zoneCount, "-advertise="+relayHost, "-serf-lan-bind="+relayHost,
		"-hcl=performance { raft_multiplier = 5 }") // Consul's default, so that a busy machine causes no election
	if err != nil {
		return err
	}
	for zone, c := range commands {
		for i, arg := range c.Args {
			c.Args[i] = relayed(arg) // -retry-join
		}
		z.apis = append(z.apis, servers[zone].Addr())
		if err := z.startInZone(zone, c, subprocess.Loopback(servers[zone].Ports[1]), &z.agent, crossed); err != nil {
			return err
		}
	}
	z.leaderZone = func(ctx context.Context) (int, error) {
		addr, err := leader(ctx, servers)
		return slices.IndexFunc(servers, func(s subprocess.Consul) bool { return s.Addr() == addr }), err
	}
	_, err = z.awaitLeaderZone(ctx)
	return err
}

// startNodesAndGateways starts ringkv. Each program asks the Consul server of its own zone.
func (z *zonedCluster) startNodesAndGateways(ctx context.Context) error {
	if err := z.startConsuls(ctx, nil); err != nil {
		return err
	}
	start := func(zone int, program string, into *meter, flags ...string) (string, error) {
		c, addr, err := z.command(program)
		if err != nil {
			return "", err
		}
		c.Args = slices.Concat(c.Args, flags, []string{"-advertise=" + relayed(addr)})
		return addr, z.startInZone(zone, c, addr, into, &z.crossed)
	}
	for zone := range zoneCount {
		z.consul.addr = z.apis[zone]
		_, err := start(zone, "kvnode", &z.nodes, fmt.Sprint("-zone=zone-", zone), "-data="+z.dataDir(zone))
		if err != nil {
			return err
		}
		if z.apis[zone], err = start(zone, "kvgateway", &z.gateways); err != nil {
			return err
		}
	}
	for _, z.addr = range z.apis {
		if err := z.awaitHealthy(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (z *zonedCluster) startEtcd(context.Context) error {
	addrs, commands, err := etcdMembers(z.dir, zoneCount)
	if err != nil {
		return err
	}
	for zone, c := range commands {
		var peerAddr string
		for i, arg := range c.Args {
			if addr, ok := strings.CutPrefix(arg, "--listen-peer-urls=http://"); ok {
				peerAddr = addr
			} else if strings.HasPrefix(arg, "--initial-") {
				c.Args[i] = relayed(arg)
			}
		}
		if err := z.startInZone(zone, c, peerAddr, &z.agent, &z.crossed); err != nil {
			return err
		}
	}
	z.apis = addrs
	z.leaderZone = func(ctx context.Context) (int, error) {
		addr, err := etcdLeader(ctx, addrs)
		return slices.Index(addrs, addr), err
	}
	return nil
}

func (z *zonedCluster) awaitLeaderZone(ctx context.Context) (zone int, err error) {
	err = subprocess.Await(ctx, z.name+": there is a leader", func(ctx context.Context) (err error) {
		zone, err = z.leaderZone(ctx)
		return err
	}, z.agent...)
	return zone, err
}
