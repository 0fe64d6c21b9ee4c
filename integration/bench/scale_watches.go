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

// A changeCost is the mean of what one change in a watched folder takes.
type changeCost struct {
	cpu      time.Duration // without what the servers take when idle
	sent     float64       // bytes, by nodes
	delivery string
}

// costOfChange changes a folder a few times. Each measurement lasts until all clients have the
// change and the servers are idle again, since clients that come back cost something, too.
func (d *deployment) costOfChange(ctx context.Context, target *watched) (changeCost, error) {
	w, err := startWatchers(ctx, target)
	defer w.stop()
	if err != nil {
		return changeCost{}, err
	}
	servers, writer := d.servers(), d.client(ctx)
	defer writer.close()
	servers.Settle(ctx)
	idle := servers.Cores(ctx, 2*time.Second)
	sentBefore, err := d.sumMetric(ctx, bytesFromNode)
	if err != nil {
		return changeCost{}, err
	}
	cpuBefore, began, changes, missed := servers.CPU(), time.Now(), 0, 0
	for ; changes < 5 && missed == 0 && time.Since(began) < 15*time.Second; changes++ {
		if err := w.change(writer, target); err != nil {
			return changeCost{}, err
		}
		missed = w.await(ctx, 20*time.Second)
		servers.Settle(ctx)
	}
	cpu := servers.CPU() - cpuBefore - time.Duration(idle*float64(time.Since(began)))
	sent, err := d.sumMetric(ctx, bytesFromNode)
	return changeCost{max(0, cpu) / time.Duration(changes), (sent - sentBefore) / float64(changes),
		fmt.Sprintf("%s; %d missed, %s", duration(w.percentile(100)).text, missed, w.problems())}, err
}

// change compares what one change in a large folder costs, with many clients at one gateway.
func (s *scale) change(ctx context.Context) error {
	l, clients := folders(1, sized(s, 10_000, 500)), sized(s, 50, 5)
	measure := func(d *deployment, err error) (changeCost, error) {
		if err != nil {
			return changeCost{}, err
		}
		cost, err := d.costOfChange(ctx, l.watched(0, slices.Repeat([]endpoint{d.endpoint}, clients)))
		return cost, errors.Join(err, d.stop())
	}
	consul, err := measure(s.deployConsul(ctx, l))
	if err != nil {
		return fmt.Errorf("Consul: %w", err)
	}
	own, err := measure(s.deploy(ctx, setup{keys: l.keys}))
	if err != nil {
		return err
	}
	s.compare(fmt.Sprintf("one change in a folder of %s keys, %d clients: CPU", number(l.each),
		clients), duration(own.cpu), "Consul", duration(consul.cpu))
	s.row("the slowest delivery", own.delivery, "Consul: "+consul.delivery, "")
	s.note("bytes from nodes", size(own.sent).text)
	return nil
}

// changeApart is change with a gateway for each client.
func (s *scale) changeApart(ctx context.Context) error {
	l, clients := folders(1, sized(s, 10_000, 500)), sized(s, 50, 3)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	gateways, err := d.growGateways(ctx, clients)
	if err != nil {
		return err
	}
	cost, err := d.costOfChange(ctx, l.watched(0, gateways))
	if err != nil {
		return err
	}
	s.note(fmt.Sprintf("one change in a folder of %s keys, %d gateways: bytes from nodes for each",
		number(l.each), clients), size(cost.sent/float64(clients)).text)
	s.note("CPU of nodes and all gateways", duration(cost.cpu).text)
	s.note("the slowest delivery", cost.delivery)
	s.note("peak memory of a gateway", size(d.gateways.Peak()/float64(clients)).text)
	return nil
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
