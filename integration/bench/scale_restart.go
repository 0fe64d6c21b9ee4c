//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/process"
)

// rollingRestart restarts all nodes in turn while clients watch folders, and counts the bytes that their gateway
// receives. One folder changes while each node or zone is down.
func (s *scale) rollingRestart(ctx context.Context) error {
	if err := s.restartInSteps(ctx, "3 nodes, one by one", make([]string, 3), 1); err != nil {
		return err
	}
	return s.restartInSteps(ctx, "6 nodes, zone by zone", []string{"x", "x", "y", "y", "z", "z"}, 2)
}

// restartInSteps starts a node in each of zones, and restarts atOnce of them at a time.
func (s *scale) restartInSteps(ctx context.Context, what string, zones []string, atOnce int) error {
	l := folders(sized(s, 10, 4), sized(s, 1000, 50))
	d, err := s.deployNodes(ctx, zones)
	if err != nil {
		return err
	}
	if err := d.putAll(ctx, l); err != nil {
		return err
	}
	c := d.client(ctx)
	defer c.close()
	var targets []*watched
	for f := range l.folders {
		targets = append(targets, l.watched(f, []endpoint{d.endpoint}))
	}
	w, err := startWatchers(ctx, targets...)
	defer w.stop()
	if err != nil {
		return err
	}
	steps := len(zones) / atOnce
	restart := func(step int) error {
		return d.restartNodes(ctx, step%steps*atOnce, atOnce, func() error {
			return w.changeAndAwait(ctx, c, targets[step])
		})
	}
	if err := restart(0); err != nil { // it isn't counted, since the feeds of the other nodes are enough for it
		return err
	}
	all, err := d.received(func() (err error) {
		for step := 1; step <= steps && err == nil; step++ {
			err = restart(step)
		}
		return err
	})
	if err != nil {
		return err
	}
	full, err := d.received(func() (err error) {
		for f := 0; f < l.folders && err == nil; f++ { // as a blocking query, which has the cache list the folder
			err = c.list(l.folder(f), "keys&index=1", l.each)
		}
		return err
	})
	if err != nil {
		return err
	}
	s.compare(fmt.Sprintf("%s: bytes to the gateway for a watched folder of %s keys, at each step", what, number(l.each)),
		size(all/float64(steps*l.folders)), "one list of its names", size(full/float64(l.folders)))
	w.stop()
	return d.stop()
}

// putAll writes the keys of a layout through the first gateway.
func (d *deployment) putAll(ctx context.Context, l layout) error {
	var writers errgroup.Group
	for keys := range slices.Chunk(slices.Collect(l.keys), max(1, l.total()/32)) {
		writers.Go(func() (err error) {
			c := d.client(ctx)
			defer c.close()
			for i := 0; i < len(keys) && err == nil; i++ {
				err = c.put(keys[i], 0)
			}
			return err
		})
	}
	return writers.Wait()
}

// restartNodes stops n nodes from the index first on, calls whileDown, starts them again, and waits until they are in
// sync.
func (d *deployment) restartNodes(ctx context.Context, first, n int, whileDown func() error) (err error) {
	nodes := d.nodes[first : first+n]
	if err := process.Stop(ctx, nodes...); err != nil {
		return err
	}
	failure := whileDown()
	for i, stopped := range nodes {
		p, err := process.Start(stopped.Command)
		if err != nil {
			return err
		}
		nodes[i] = p
	}
	for _, addr := range d.addrs[first : first+n] {
		err = errors.Join(err, process.Await(ctx, "the node is in sync", func(ctx context.Context) error {
			return process.Ask(ctx, "GET", "http://"+addr+"/in-sync", "", nil)
		}, nodes...))
	}
	return errors.Join(failure, err)
}

// received returns how many bytes the first gateway reads during an event, from nodes, Consul, clients and files. The
// nodes' own counters would include their anti-entropy, and begin at 0 after a restart.
func (d *deployment) received(event func() error) (float64, error) {
	read := func() (float64, error) {
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", d.gateways[0].PID()))
		if err != nil {
			return 0, err
		}
		return numberAfter(string(counters), "rchar:")
	}
	before, err := read()
	if err != nil {
		return 0, err
	}
	if err := event(); err != nil {
		return 0, err
	}
	after, err := read()
	return after - before, err
}
