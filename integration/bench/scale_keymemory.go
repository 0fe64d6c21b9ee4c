//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"ringkv/deploy/subprocess"
)

// keyMemory compares what a key adds to the memory of a node, of a Consul server and of a member of etcd.
func (s *scale) keyMemory(ctx context.Context) error {
	l := folders(100, cmp.Or(s.keys, sized(s, 500_000, 5000))/100)
	own, err := s.keyMemoryOfNode(ctx, l)
	if err != nil {
		return err
	}
	compare := func(name string, other footprint) {
		s.compare(fmt.Sprintf("live heap for each of %s keys", number(l.total())), size(own.heap), name, size(other.heap))
		s.compare("resident memory for each", size(own.resident), name, size(other.resident))
	}
	consul, err := s.keyMemoryOfConsul(ctx, l)
	if err != nil {
		return err
	}
	compare("Consul", consul)
	if _, err := os.Stat("bin/etcd"); err != nil {
		fmt.Fprintln(os.Stderr, "etcd is left out:", err)
		return nil
	}
	etcd, err := s.keyMemoryOfEtcd(ctx, l)
	if err == nil {
		compare("etcd", etcd)
	}
	return err
}

// A footprint is bytes of memory after a garbage collection.
type footprint struct{ heap, resident float64 }

// footprintOf measures the first server of d, which serves Go's profiles at addr.
func (d *deployment) footprintOf(ctx context.Context, addr string) (f footprint, err error) {
	d.servers().Settle(ctx)
	var profile []byte
	for range 2 { // a sync.Pool is empty only after the second collection
		if profile, err = (endpoint{addr: addr}).get(ctx, "/debug/pprof/heap?gc=1&debug=1"); err != nil {
			return f, err
		}
	}
	f.resident = d.servers()[:1].Memory()
	f.heap, err = numberAfter(strings.ReplaceAll(string(profile), "# HeapAlloc =", "HeapAlloc"), "HeapAlloc")
	return f, err
}

// growthForKey returns what fill adds to that footprint for each key, and stops d.
func (d *deployment) growthForKey(ctx context.Context, addr string, l layout, fill func() error) (footprint, error) {
	empty, err := d.footprintOf(ctx, addr)
	if err != nil {
		return footprint{}, err
	}
	if err := fill(); err != nil {
		return footprint{}, err
	}
	full, err := d.footprintOf(ctx, addr)
	keys := float64(l.total())
	return footprint{(full.heap - empty.heap) / keys, (full.resident - empty.resident) / keys}, errors.Join(err, d.stop())
}

func (s *scale) keyMemoryOfNode(ctx context.Context, l layout) (footprint, error) {
	d, err := s.deploy(ctx, setup{})
	if err != nil {
		return footprint{}, err
	}
	file := filepath.Join(d.dir, "keys.jsonl")
	if err := l.writeExport(file, value); err != nil {
		return footprint{}, err
	}
	return d.growthForKey(ctx, d.addrs[0], l, func() error {
		if _, err := d.ringkv(ctx, "import", "-replace", file); err != nil {
			return err
		}
		return d.awaitKeys(ctx, l.total())
	})
}

func (s *scale) keyMemoryOfConsul(ctx context.Context, l layout) (footprint, error) {
	d, err := s.newDeployment(setup{})
	if err != nil {
		return footprint{}, err
	}
	if err := d.startConsul(ctx, false, "-hcl=enable_debug = true"); err != nil {
		return footprint{}, err
	}
	return d.growthForKey(ctx, d.consul.addr, l, func() error { return fillConsul(ctx, d.consul, l) })
}

func (s *scale) keyMemoryOfEtcd(ctx context.Context, l layout) (footprint, error) {
	d, err := s.newDeployment(setup{})
	if err != nil {
		return footprint{}, err
	}
	addrs, commands, err := etcdMembers(d.dir, 1)
	if err != nil {
		return footprint{}, err
	}
	// By default, etcd keeps thousands of Raft entries in memory. Here these would hold all values once more.
	commands[0].Args = append(commands[0].Args, "--enable-pprof", "--snapshot-count=10", "--snapshot-catchup-entries=10")
	if err := d.agent.startAll(commands); err != nil {
		return footprint{}, err
	}
	err = subprocess.Await(ctx, "etcd has a leader", func(ctx context.Context) (err error) {
		d.addr, err = etcdLeader(ctx, addrs)
		return err
	}, d.agent...)
	if err != nil {
		return footprint{}, err
	}
	return d.growthForKey(ctx, d.addr, l, func() error { return fillEtcd(ctx, d.addr, l) })
}
