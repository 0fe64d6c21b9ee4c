//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
)

// A recoveryStore is the data of one part of the scenario recovery, and each node's memory limit.
type recoveryStore struct {
	keys       layout
	valueBytes int
	memory     int
}

// A recoveryStep is what one way of filling nodes has cost, with the clients' p99 meanwhile.
type recoveryStep struct {
	cost
	keys int // how many were copied
	p99  time.Duration
}

// recoverySteps name the results of recoveryRound.
var recoverySteps = []string{"a replaced disk", "a join", "`ringkv restore`"}

// recovery replaces a disk, adds a node and restores a backup beside clients. Large values don't fit into the page
// cache, and so show the disk reads. Small ones take the most CPU time for a byte.
func (s *scale) recovery(ctx context.Context) error {
	large := recoveryStore{folders(10, sized(s, 4800, 100)), 2000, 160_000_000}
	small := recoveryStore{keys: folders(10, sized(s, 15_000, 100)), valueBytes: len(value)}
	small.memory = nodeMemoryLimit(small.keys.total())
	for _, store := range []recoveryStore{large, small} {
		builds := s.builds()
		rounds := make([][][]recoveryStep, len(builds)) // by build, round and step
		for round := range sized(s, 3, 1) {
			for i := range builds {
				at := (i + round) % len(builds)
				steps, err := s.recoveryRound(ctx, builds[at], store)
				if err != nil {
					return fmt.Errorf("%s: %w", builds[at], err)
				}
				rounds[at] = append(rounds[at], steps)
			}
		}
		s.compareRecoveries(store, rounds)
	}
	return s.recoveryFromAfar(ctx, small)
}

func (s *scale) compareRecoveries(store recoveryStore, builds [][][]recoveryStep) {
	for step, name := range recoverySteps {
		compare := func(what string, of func(recoveryStep) float64, show func(float64) quantity) {
			var medians []quantity
			for _, rounds := range builds {
				var values []float64
				for _, round := range rounds {
					values = append(values, of(round[step]))
				}
				slices.Sort(values)
				medians = append(medians, withSpread(values[len(values)/2], values, show))
			}
			s.compareBuilds(what, medians)
		}
		seconds := func(n float64) quantity { return duration(time.Duration(n * float64(time.Second))) }
		compare(fmt.Sprintf("%s, with %s values of %s: time", name, number(store.keys.total()),
			size(float64(store.valueBytes)).text), func(r recoveryStep) float64 { return r.time.Seconds() }, seconds)
		compare("disk reads for a copied key", func(r recoveryStep) float64 { return r.reads.requests / float64(r.keys) },
			func(n float64) quantity { return quantity{n, fmt.Sprintf("%.2g", n)} })
		compare("p99 of GETs and PUTs meanwhile", func(r recoveryStep) float64 { return r.p99.Seconds() }, seconds)
	}
}

// recoveryFromAfar compares a disk replacement whose sources are in other zones with one whose sources are near.
func (s *scale) recoveryFromAfar(ctx context.Context, store recoveryStore) error {
	var times []quantity
	for _, roundTrip := range []time.Duration{sized(s, 30*time.Millisecond, time.Millisecond), 0} {
		d, err := s.deploy(ctx, store.setup(s.programs, roundTrip))
		if err != nil {
			return err
		}
		step, err := d.measureRecovery(ctx, 0, func() error { return d.refillFirstNode(ctx, store.keys.total()) })
		if err := errors.Join(err, d.stop()); err != nil {
			return err
		}
		times = append(times, duration(step.time))
	}
	s.compare("a replaced disk with the small values, at 30 ms a round trip: time", times[0], "near", times[1])
	return nil
}

func (store recoveryStore) setup(build string, roundTrip time.Duration) setup {
	return setup{build: build, keys: store.keys.shuffled, valueBytes: store.valueBytes, nodeMemory: store.memory,
		roundTrip: roundTrip, sorted: true}
}

// recoveryRound returns a result for each of recoverySteps.
func (s *scale) recoveryRound(ctx context.Context, build string, store recoveryStore) ([]recoveryStep, error) {
	total := store.keys.total()
	d, err := s.deploy(ctx, store.setup(build, 0))
	if err != nil {
		return nil, err
	}
	if err := d.awaitSorted(ctx); err != nil {
		return nil, err
	}
	backUp := func(ctx context.Context) error { return d.backUp(ctx, total) }
	if err := subprocess.Await(ctx, "a backup is a snapshot of all keys", backUp, d.servers()...); err != nil {
		return nil, err
	}
	replaced, err := d.measureRecovery(ctx, 0, func() error { return d.refillFirstNode(ctx, total) })
	if err != nil {
		return nil, err
	}
	joined, err := d.measureRecovery(ctx, 3, func() error {
		if err := d.join(ctx); err != nil {
			return err
		}
		return d.awaitHealthy(ctx)
	})
	if err := errors.Join(err, d.stop()); err != nil {
		return nil, err
	}
	empty, err := s.deploy(ctx, setup{build: build, nodeMemory: store.memory})
	if err != nil {
		return nil, err
	}
	restored, err := empty.measureRecovery(ctx, 0, func() error {
		_, err := empty.ringkv(ctx, "restore", d.backupPath())
		return err
	})
	c := empty.client(ctx)
	defer c.close()
	err = errors.Join(err, c.list(store.keys.root, "keys", total), empty.stop(), os.RemoveAll(d.backupPath()))
	return []recoveryStep{replaced, joined, restored}, err
}

// awaitSorted waits until each node has sorted its sealed segments. A node looks for them once a minute.
func (d *deployment) awaitSorted(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for i := range d.nodes {
		for checkSorted(d.dataDir(i)) != nil && ctx.Err() == nil {
			poll.Pause(ctx, time.Second)
		}
		if err := checkSorted(d.dataDir(i)); err != nil {
			return err
		}
	}
	return nil
}

// refillFirstNode gives the first node an empty disk, and waits until it has so many keys and the cluster is healthy.
func (d *deployment) refillFirstNode(ctx context.Context, keys int) error {
	var node struct{ ID string }
	err := subprocess.Ask(ctx, "GET", "http://"+d.addrs[0]+"/status", "", &node)
	if err := errors.Join(err, d.nodes[0].Kill(), os.RemoveAll(d.dataDir(0))); err != nil {
		return err
	}
	command := d.nodes[0].Command
	command.Args = append(slices.Clone(command.Args), "-id="+node.ID)
	p, err := subprocess.Start(command)
	if err != nil {
		return err
	}
	d.nodes[0] = p
	err = subprocess.Await(ctx, "the new disk has all keys", func(ctx context.Context) error {
		held, err := endpoint{addr: d.addrs[0]}.metric(ctx, "ringkv_store_keys")
		if err == nil && int(held) < keys {
			err = fmt.Errorf("it has %.0f keys", held)
		}
		return err
	}, d.servers()...)
	if err != nil {
		return err
	}
	return d.awaitHealthy(ctx)
}

// measureRecovery runs work, which fills a node, on a cold page cache. Clients read and write keys of their own
// meanwhile, and no request may fail.
func (d *deployment) measureRecovery(ctx context.Context, filled int, work func() error) (step recoveryStep, err error) {
	err = d.await(ctx, "no node copies history", func(s diagnosis.Status) bool {
		return !slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Report == nil || n.Copying })
	})
	d.servers().Settle(ctx)
	for i := range d.nodes {
		err = errors.Join(err, evictFiles(d.dataDir(i)), d.nodeGroups[i].dropPageCache())
	}
	if err != nil {
		return step, err
	}
	var requests tally
	stop := traffic{to: d.endpoint, clients: 8, think: 5 * time.Millisecond, request: putOrGetOwnKey()}.start(ctx, &requests)
	poll.Pause(ctx, 500*time.Millisecond) // the clients connect
	requests.forgetAnswers()
	step.cost, err = costOf(d.nodeGroups, work)
	stop()
	if err := errors.Join(err, requests.err()); err != nil {
		return step, err
	}
	keys, err := endpoint{addr: d.addrs[filled]}.metric(ctx, "ringkv_store_keys")
	step.keys, step.p99 = int(keys), requests.percentile(99)
	return step, err
}

// putOrGetOwnKey returns a request for up to eight clients. One in four writes one of the client's 20 keys, and the
// others read the key that it has written last.
func putOrGetOwnKey() func(*client) error {
	var last [8]string
	return func(c *client) error {
		if last[c.id] != "" && rand.IntN(4) > 0 {
			_, err := c.entries("/v1/kv/"+last[c.id], 1)
			return err
		}
		last[c.id] = fmt.Sprintf("clients/%d/%d", c.id, rand.IntN(20))
		return c.put(last[c.id], rand.Uint64())
	}
}
