//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/base/poll"
)

// fleet has 10,000 clients watch 1,000 folders at one gateway while a node joins and another one
// restarts. Meanwhile others read keys and change folders. Each folder changes once at most, so
// that no later change hides a missed one.
func (s *scale) fleet(ctx context.Context) error {
	l := folders(sized(s, 1000, 20), 10)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	var targets []*watched
	for f := range l.folders {
		targets = append(targets, l.watched(f, slices.Repeat([]endpoint{d.endpoint}, 10)))
	}
	w, err := startWatchers(ctx, targets...)
	defer w.stop()
	if err != nil {
		return err
	}
	d.servers().Settle(ctx)
	window := sized(s, 10*time.Second, time.Second)
	idle := d.gateways.Cores(ctx, window)

	var reads tally
	stopReads := traffic{to: d.endpoint, clients: 4, think: 50 * time.Millisecond,
		request: func(c *client) error {
			_, err := c.entries("/v1/kv/"+l.nth(rand.IntN(l.total())), 1)
			return err
		}}.start(ctx, &reads)
	defer stopReads()
	began, eventsEnded := time.Now(), make(chan error, 1)
	go func() { eventsEnded <- d.joinAndRestart(ctx) }()
	writer := d.client(ctx)
	writer.timeout = 5 * time.Second
	defer writer.close()
	changes, unwritten := 0, 0
	for ; len(eventsEnded) == 0 && changes < len(targets); changes++ {
		if w.change(writer, targets[changes]) != nil {
			unwritten++
		}
		poll.Pause(ctx, 50*time.Millisecond)
	}
	err = <-eventsEnded
	took := time.Since(began)
	stopReads()
	poll.Pause(ctx, sized(s, 10*time.Second, 2*time.Second))
	missed := w.await(ctx, 0)
	after := d.gateways.Cores(ctx, window)

	s.note(fmt.Sprintf("%s clients on %s folders, a join and a restart in %s: watches and PUTs",
		number(10*l.folders), number(l.folders), duration(took).text), w.problems())
	s.note("GETs meanwhile", reads.summary())
	s.note(fmt.Sprintf("missed deliveries of %s changes", number(changes)),
		fmt.Sprintf("%s of %s", number(missed), number(10*changes)))
	if unwritten > 0 {
		s.note("changes whose PUT never succeeded, which may count as missed", number(unwritten))
	}
	s.note("from a PUT until a client has it: p50, p99, most", duration(w.percentile(50)).text+", "+
		duration(w.percentile(99)).text+", "+duration(w.percentile(100)).text)
	second := func(cores float64) quantity { return duration(time.Duration(cores * 1e9)) }
	s.compare("the gateway's CPU a second, 10 s later", second(after), "before", second(idle))
	s.note("peak memory: the gateway; a node",
		size(d.gateways.Peak()).text+"; "+size(d.nodes[1:2].Peak()).text)
	return err
}

// joinAndRestart restarts a node during the rebalance for a new one, and waits for the end of both.
func (d *deployment) joinAndRestart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	if err := d.join(ctx); err != nil {
		return err
	}
	if err := d.restartNode(ctx); err != nil {
		return err
	}
	return d.awaitHealthy(ctx)
}

// waiting measures the memory of waiting clients, each time at a new gateway: all on one key, and
// each on a key of its own.
func (s *scale) waiting(ctx context.Context) error {
	l := folders(1, sized(s, 5000, 200))
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	for _, keys := range []int{1, l.each} {
		addr, err := d.addGateway(ctx)
		if err != nil {
			return err
		}
		var targets []*watched
		for i := range keys {
			targets = append(targets, watchedKey(l.key(0, i), endpoint{addr: addr}, l.each/keys))
		}
		gateway := d.gateways[len(d.gateways)-1:]
		empty := gateway.Memory()
		before, err := d.liveMemoryOfNode(ctx)
		if err != nil {
			return err
		}
		w, err := startWatchers(ctx, targets...)
		d.servers().Settle(ctx)
		peak := gateway.Peak()
		after, memoryErr := d.liveMemoryOfNode(ctx)
		w.stop()
		if err = cmp.Or(err, w.first, memoryErr); err != nil {
			return err
		}
		s.compare(fmt.Sprintf("peak memory of a gateway with %s clients; keys watched: %s",
			number(l.each), number(keys)), size(peak), "without clients", size(empty))
		s.note("for each client", size((peak-empty)/float64(l.each)).text)
		if keys > 1 {
			s.note("a node's heap and stacks for each watched key, after a garbage collection", size((after-before)/float64(keys)).text)
		}
	}
	return nil
}

// liveMemoryOfNode returns the mean size of the nodes' heap and stacks after a garbage collection. Resident memory
// varies by more than thousands of watches take.
func (d *deployment) liveMemoryOfNode(ctx context.Context) (float64, error) {
	for _, addr := range slices.Repeat(d.addrs, 2) { // a sync.Pool is empty only after the second collection
		if _, err := (endpoint{addr: addr}).get(ctx, "/debug/pprof/heap?gc=1"); err != nil {
			return 0, err
		}
	}
	heap, heapErr := d.sumMetric(ctx, "go_memstats_heap_alloc_bytes")
	stacks, stacksErr := d.sumMetric(ctx, "go_memstats_stack_inuse_bytes")
	return (heap + stacks) / float64(len(d.addrs)), errors.Join(heapErr, stacksErr)
}

// watchedKey returns a single key for clients to watch.
func watchedKey(key string, at endpoint, clients int) *watched {
	return &watched{path: "/v1/kv/" + key + "?", key: key, entries: 1,
		clients: slices.Repeat([]endpoint{at}, clients)}
}
