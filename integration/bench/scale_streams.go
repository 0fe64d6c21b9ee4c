//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/poll"
)

// compareStreams prints what a delivered change costs with one target, over that with a reference.
func (s *scale) compareStreams(
	ctx context.Context, d *deployment, what string, own *watched, name string, reference *watched,
) error {
	all := []*watched{own, reference}
	w, err := startWatchers(ctx, all...)
	defer w.stop()
	if err != nil {
		return err
	}
	d.servers().Settle(ctx)
	rounds, err := inTurns(all, sized(s, 3, 1), func(target *watched) (figures, error) {
		return w.deliver(ctx, target, sized(s, 2*time.Second, time.Second), d.servers().CPU)
	})
	if err != nil {
		return err
	}
	s.compare(what+": CPU for each delivered change", medianCPU(rounds[0]), name, medianCPU(rounds[1]))
	s.compare("delivered changes", medianRate(rounds[0]), name, medianRate(rounds[1]))
	return nil
}

// streamLarge compares the streams of a large folder with those of a small one.
func (s *scale) streamLarge(ctx context.Context) error {
	large, small := folders(1, sized(s, 100_000, 2000)), layout{"s", padding, 1, 1000}
	d, err := s.deploy(ctx, setup{sorted: true,
		keys: slices.Values(slices.AppendSeq(slices.Collect(large.keys), small.keys))})
	if err != nil {
		return err
	}
	clients := slices.Repeat([]endpoint{d.endpoint}, 100)
	return s.compareStreams(ctx, d, "100 clients of a folder of "+number(large.each)+" keys",
		large.streamed(0, clients), "1,000 keys", small.streamed(0, clients))
}

// streamTokens gives each client a token of its own, which may read all keys of the folder but one.
func (s *scale) streamTokens(ctx context.Context) error {
	l := folders(2, 1000)
	d, err := s.deploy(ctx, setup{keys: l.keys, tokens: true})
	if err != nil {
		return err
	}
	shared := slices.Repeat([]endpoint{d.endpoint}, sized(s, 500, 10))
	own := slices.Clone(shared)
	for i := range own {
		if own[i].token, err = d.grant(ctx, fmt.Sprintf("key_prefix %q { policy = \"write\" }\n"+
			`key %q { policy = "deny" }`, l.folder(0), l.key(0, i+1))); err != nil {
			return err
		}
	}
	targets := []*watched{l.streamed(0, own), l.streamed(1, shared)}
	if err := s.compareStreams(ctx, d, number(len(own))+" clients with a token each", targets[0],
		"one token", targets[1]); err != nil {
		return err
	}
	var heartbeats [2]quantity
	for i, target := range targets {
		target.path += "heartbeat=1s"
		w, err := startWatchers(ctx, target)
		cores := d.servers().Cores(ctx, sized(s, 4*time.Second, time.Second))
		w.stop()
		if err = cmp.Or(err, w.first); err != nil {
			return err
		}
		heartbeats[i] = duration(time.Duration(cores * 1e9))
	}
	s.compare("CPU a second without changes, with `heartbeat=1s`", heartbeats[0], "one token", heartbeats[1])
	return nil
}

// streamStalled delivers large changes to ten clients, without and with others that have stopped reading. Each
// measurement has a new gateway, and ends before that gives up on those clients.
func (s *scale) streamStalled(ctx context.Context) error {
	l, stalled := folders(2, 1000), sized(s, 100, 5)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	var results [2]figures
	var peaks [2]quantity
	window, large := sized(s, 4*time.Second, time.Second), strings.Repeat("v", 64<<10)
	for i := range results {
		addr, err := d.addGateway(ctx)
		if err != nil {
			return err
		}
		target := l.streamed(i, slices.Repeat([]endpoint{{addr: addr}}, 10))
		target.value = large
		for range i * stalled {
			c := target.clients[0].client(ctx)
			defer c.close()
			if _, err := target.reader(c)(); err != nil {
				return err
			}
		}
		for range 2 { // the first turn fills the sockets' buffers
			if results[i], err = deliveries(ctx, target, window, d.servers().CPU); err != nil {
				return err
			}
		}
		peaks[i] = size(d.gateways[len(d.gateways)-1:].Peak())
	}
	unread := size(results[1].rate / 10 * window.Seconds() * float64(len(large)))
	s.compare(fmt.Sprintf("%d clients each leave over %s of changes unread: the gateway's peak memory", stalled,
		unread.text), peaks[1], "without them", peaks[0])
	s.compare("from a PUT until another client has it: p50", duration(results[1].p50),
		"without them", duration(results[0].p50))
	s.compare("the same: p99", duration(results[1].p99), "without them", duration(results[0].p99))
	return nil
}

// streamResume kills a gateway with 10,000 streams during a rebalance. Their clients all resume at another one, where
// keys are read, written and deleted. Each key changes once at most, so that no later change hides a missed one.
func (s *scale) streamResume(ctx context.Context) error {
	l := folders(sized(s, 1000, 20), 10)
	d, err := s.deploy(ctx, setup{keys: l.keys})
	if err != nil {
		return err
	}
	doomed, err := d.addGateway(ctx)
	if err != nil {
		return err
	}
	clients := &failover{to: d.endpoint, streams: map[string][]*stream{}}
	var targets []*watched
	for f := range l.folders {
		target := l.streamed(f, slices.Repeat([]endpoint{{addr: doomed}}, 10))
		target.reader = func(c *client) func() (uint64, error) { return clients.add(c, l.folder(f), target.path) }
		targets = append(targets, target)
	}
	w, err := startWatchers(ctx, targets...)
	defer w.stop()
	if err != nil {
		return err
	}

	var reads, writes tally
	stopReads := traffic{to: d.endpoint, clients: 4, think: 50 * time.Millisecond, request: func(c *client) error {
		_, err := c.entries("/v1/kv/"+l.key(rand.IntN(l.folders), 0), 1)
		return err
	}}.start(ctx, &reads)
	defer stopReads()
	stopWrites := traffic{to: d.endpoint, clients: 1, think: 20 * time.Millisecond,
		request: l.changeEachOnce()}.start(ctx, &writes)
	defer stopWrites()
	if err := d.join(ctx); err != nil {
		return err
	}
	killed := time.Now()
	clients.killed.Store(&killed)
	if err := d.gateways[1].Kill(); err != nil {
		return err
	}
	d.gateways = d.gateways[:1]
	total := 10 * l.folders
	for clients.resumed.answers() < total && time.Since(killed) < time.Minute && ctx.Err() == nil {
		poll.Pause(ctx, 100*time.Millisecond)
	}
	if err := d.awaitHealthy(ctx); err != nil {
		return err
	}
	stopWrites()
	stopReads()

	wrong, resets, err := clients.verify(ctx)
	for began := time.Now(); err == nil && wrong > 0 && time.Since(began) < 10*time.Second; {
		wrong, resets, err = clients.verify(ctx)
	}
	metrics, unread := d.get(ctx, "/metrics")
	if err := cmp.Or(err, unread); err != nil {
		return err
	}
	s.note(fmt.Sprintf("%s streams of %s folders lose their gateway during a join: resumed; wrong copies",
		number(total), number(l.folders)), number(clients.resumed.answers())+"; "+number(wrong))
	s.note("from the kill until a client has a batch: p50, most",
		duration(clients.resumed.percentile(50)).text+", "+duration(clients.resumed.percentile(100)).text)
	s.note("streams, apart from the kill", w.problems())
	reasons := number(resets)
	for _, m := range resetsByReason.FindAllSubmatch(metrics, -1) {
		reasons += fmt.Sprintf("; `%s`: %s", m[1], m[2])
	}
	s.note("resets that clients got, and the gateway's reasons", reasons)
	s.note("GETs meanwhile", reads.summary())
	s.note("PUTs and DELETEs meanwhile", writes.summary())
	s.note("peak memory of the gateway", size(d.gateways.Peak()).text)
	return nil
}

var resetsByReason = regexp.MustCompile(`ringkv_stream_resets_total\{reason="([^"]+)"\} ([1-9]\d*)`)

// changeEachOnce returns a request for a single client, which writes or deletes another key each time. The first
// key of each folder stays. After the last key it creates new ones.
func (l layout) changeEachOnce() func(*client) error {
	n := 0
	return func(c *client) error {
		n++
		key := l.key(n%l.folders, 1+n/l.folders)
		if n%3 > 0 {
			return c.put(key, uint64(n))
		}
		_, err := c.do("DELETE", "/v1/kv/"+key, "")
		return err
	}
}

// A failover is clients that keep copies of folders, and turn to another gateway once theirs is killed.
type failover struct {
	to      endpoint
	streams map[string][]*stream // by folder
	killed  atomic.Pointer[time.Time]
	resumed tally // its latencies are from the kill until a client's first batch from the other gateway
}

// add returns the watched.reader of one more client.
func (f *failover) add(c *client, folder, path string) func() (uint64, error) {
	s, resumed := &stream{client: c, path: path, copy: map[string]uint64{}}, false
	f.streams[folder] = append(f.streams[folder], s)
	return func() (uint64, error) {
		_, err := s.next()
		if err != nil && c.endpoint != f.to && f.killed.Load() != nil {
			c.endpoint = f.to
			_, err = s.next()
		}
		if err == nil && c.endpoint == f.to && !resumed {
			resumed = true
			f.resumed.answered(time.Since(*f.killed.Load()))
		}
		return 0, err
	}
}

// verify counts the copies that differ from an export of their folder, and the resets so far.
func (f *failover) verify(ctx context.Context) (wrong, resets int, err error) {
	for folder, streams := range f.streams {
		export, err := f.to.get(ctx, "/export?prefix="+folder)
		if err != nil {
			return 0, 0, err
		}
		want := map[string]uint64{}
		for line := range bytes.Lines(export) {
			applyLine(want, line)
		}
		for _, s := range streams {
			s.mu.Lock()
			if resets += s.resets; !maps.Equal(s.copy, want) {
				wrong++
			}
			s.mu.Unlock()
		}
	}
	return wrong, resets, nil
}
