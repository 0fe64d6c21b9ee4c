//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// connections has one node serve 5,000 gateways. So many processes don't fit on a machine, so each
// is played by a wire.Pool that watches a key and reads it. It counts as served if it hears of the
// next change.
func (s *scale) connections(ctx context.Context) error {
	l, wanted := folders(1, 1), sized(s, 5000, 50)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	key := l.key(0, 0)
	id, replicas, err := d.locate(ctx, key)
	if err != nil {
		return err
	}
	node := d.nodes[:1]
	empty, idle := node.Memory(), node.Cores(ctx, time.Second)
	reports := make(chan wire.Reply, wanted)
	var reads atomic.Int64
	var connecting errgroup.Group
	connecting.SetLimit(32)
	for i := 0; i < wanted && ctx.Err() == nil; i++ {
		pool := wire.NewPool(wire.PoolOptions{Replicas: 3, Cluster: "ringkv-node", MaxValue: 8 << 20})
		defer pool.Close()
		connecting.Go(func() error {
			replies, deadline := make(chan wire.Reply, 1), time.Now().Add(2*time.Second)
			pool.Send(id, d.addrs[0], &wire.Request{Op: wire.OpWatch, Key: key}, deadline, reports)
			pool.Send(id, d.addrs[0], &wire.Request{Op: wire.OpRead, Key: key, ReplicaSet: replicas},
				deadline, replies)
			if r := <-replies; r.Err == nil && string(r.Response.Record.Value) == value {
				reads.Add(1)
			} else {
				pool.Close() // or it would dial again and again
			}
			return nil
		})
	}
	_ = connecting.Wait() // always nil
	busy := node.Cores(ctx, sized(s, 3*time.Second, time.Second))
	memory := node.Peak()
	for len(reports) > 0 { // these have ended before the change
		<-reports
	}

	// Values of this size need a second connection to each node.
	addr, err := d.addGateway(ctx)
	if err != nil {
		return err
	}
	c := endpoint{addr: addr}.client(ctx)
	defer c.close()
	began := time.Now()
	if _, err := c.do("PUT", "/v1/kv/"+key, strings.Repeat("v", 300_000)); err != nil {
		return fmt.Errorf("PUT through a new gateway: %w", err)
	}
	served, last, timeout := 0, began, time.After(10*time.Second)
	for waiting := true; waiting && served < int(reads.Load()); {
		select {
		case r := <-reports:
			if r.Err == nil && r.Response.Status == wire.OK {
				served, last = served+1, time.Now()
			}
		case <-timeout:
			waiting = false
		}
	}
	s.note("gateways at one node that read a key; that heard of its change", fmt.Sprintf(
		"%s; %s within %s", number(int(reads.Load())), number(served), duration(last.Sub(began)).text))
	s.compare("the node's CPU a second", duration(time.Duration(busy*1e9)), "without them",
		duration(time.Duration(idle*1e9)))
	s.compare("its peak memory", size(memory), "without them", size(empty))
	s.note("for each gateway, without TLS", size((memory-empty)/float64(max(1, served))).text)
	return nil
}

// locate returns the id of the first node, and the replica set of a key.
func (d *deployment) locate(
	ctx context.Context, key string,
) (string, *placement.ReplicaSet, error) {
	var id string
	if err := d.await(ctx, "the first node is listed", func(s diagnosis.Status) bool {
		i := slices.IndexFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Address == d.addrs[0] })
		if i >= 0 {
			id = s.Nodes[i].ID
		}
		return i >= 0
	}); err != nil {
		return "", nil, err
	}
	var text json.RawMessage
	url := "http://" + d.consul.addr + "/v1/kv/ringkv/ringkv-node/placement?raw"
	if err := subprocess.Ask(ctx, "GET", url, "", &text); err != nil {
		return "", nil, err
	}
	doc, err := placement.Parse(text)
	if err != nil {
		return "", nil, err
	}
	return id, doc.ReplicaSets()[hashring.SlotOf(key)], nil
}

// builds returns the directories of the build to measure, and of -against if it is given.
func (s *scale) builds() []string {
	if s.against == "" {
		return []string{s.programs}
	}
	return []string{s.programs, s.against}
}

// compareBuilds prints a row with a figure of each of the builds.
func (s *scale) compareBuilds(what string, of []quantity) {
	if len(of) == 1 {
		s.note(what, of[0].text)
	} else {
		s.compare(what, of[0], "other build", of[1])
	}
}

// singleKeys compares two builds in the first two rows of `make bench`, and on a contended key.
func (s *scale) singleKeys(ctx context.Context) error {
	b := &bench{keys: 10_000, each: time.Second}
	keys := func(yield func(string) bool) {
		for i := 1; i <= b.keys && yield(wrkKey(len(value), i)); i++ {
		}
	}
	var all []*deployment
	for _, build := range s.builds() {
		d, err := s.deploy(ctx, setup{build: build, keys: keys})
		if err != nil {
			return err
		}
		all = append(all, d)
	}
	for _, w := range []workload{workloads[1], workloads[0]} {
		rounds, err := inTurns(all, sized(s, 20, 1), func(d *deployment) (figures, error) {
			before := d.servers().CPU()
			f, err := b.generate(ctx, system{}, "http://"+d.addr+"/v1/kv/", w)
			f.load = float64(d.servers().CPU()-before) / (f.rate * b.each.Seconds())
			poll.Pause(ctx, 200*time.Millisecond) // for the work that the load has left behind
			return f, err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		var rates, cpu []quantity
		for _, r := range rounds {
			rates = append(rates, medianRate(r))
			cpu = append(cpu, medianOf(r, func(f figures) float64 { return f.load },
				func(ns float64) quantity { return duration(time.Duration(ns)) }))
		}
		s.compareBuilds(w.name, rates)
		s.compareBuilds("CPU for each", cpu)
	}
	return s.contendedKey(ctx, all)
}

// contendedKey compares builds by one key that clients of three gateways write: with ?cas as a counter, and with PUT.
func (s *scale) contendedKey(ctx context.Context, all []*deployment) (err error) {
	gateways := map[*deployment][]endpoint{}
	for _, d := range all {
		if gateways[d], err = d.growGateways(ctx, 3); err != nil {
			return err
		}
	}
	for _, w := range []struct {
		name  string
		write func(ctx context.Context, to []endpoint, key string, clients int, d time.Duration) (figures, error)
	}{{"`?cas`", increments}, {"PUT", overwrites}} {
		rounds, err := inTurns(all, sized(s, 40, 1), func(d *deployment) (figures, error) {
			return w.write(ctx, gateways[d], fmt.Sprint("counter/", rand.Uint64()), 16, time.Second/2)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		var rates []quantity
		for _, r := range rounds {
			rates = append(rates, medianRate(r))
		}
		s.compareBuilds(w.name+" on one key, 16 clients of 3 gateways", rates)
	}
	return nil
}

// overwrites has clients write one key without a condition for d.
func overwrites(ctx context.Context, to []endpoint, key string, clients int, d time.Duration) (figures, error) {
	f, t := traffic{clients: clients, request: func(c *client) error {
		c.endpoint = to[c.id%len(to)]
		return c.put(key, rand.Uint64())
	}}.run(ctx, d)
	return f, t.err()
}
