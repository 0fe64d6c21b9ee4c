//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

// This file is the scenario tokens: what a read-only token costs, and what many tokens cost at one gateway.

const (
	// appRules is the policy of the scenario's clients. All keys that they read are below app/.
	appRules = `key_prefix "app/" { policy = "read" } key_prefix "app/secret/" { policy = "deny" }`
	// consulMetrics is a flag that makes Consul count its HTTP requests.
	consulMetrics = `-hcl=telemetry { prometheus_retention_time = "1h", disable_hostname = true }`
)

var listQueries = []string{"recurse", "keys"}

// A firstRead is a kind of request that never repeats a key or a prefix.
type firstRead struct {
	name    string
	perTurn int // the number of requests in one turn
	request func(*client) error
}

// firstReads returns the requests for so many turns, and the keys that they need. The last layout is the largest folder.
func (s *scale) firstReads(turns int) (reads []firstRead, layouts []layout) {
	for i, folder := range []struct{ keys, perTurn int }{
		{10, sized(s, 500, 20)}, {1000, sized(s, 40, 2)}, {sized(s, 100_000, 2000), 1},
	} {
		lists := len(listQueries) * turns * folder.perTurn
		// No turn lists a folder twice, and no prefix is listed twice at all.
		l := layout{fmt.Sprintf("app/%d-", i), padding, max(folder.perTurn, 1+lists/len(padding)), folder.keys}
		unlisted := l.unlisted()
		for _, query := range listQueries {
			reads = append(reads, firstRead{fmt.Sprintf("`?%s` of %s keys", query, number(l.each)), folder.perTurn,
				func(c *client) error { return c.list(unlisted(), query, l.each) }})
		}
		layouts = append(layouts, l)
	}
	largest, keysRead := layouts[len(layouts)-1], 0
	get := firstRead{"GET", sized(s, 1000, 100), func(c *client) error {
		keysRead++
		_, err := c.entries("/v1/kv/"+largest.nth(keysRead), 1)
		return err
	}}
	return append([]firstRead{get}, reads...), layouts
}

func (s *scale) tokens(ctx context.Context) error {
	rounds := sized(s, 10, 2)
	reads, layouts := s.firstReads(2 * rounds)
	var keys []string
	for _, l := range layouts {
		keys = slices.AppendSeq(keys, l.shuffled)
	}
	d, err := s.deploy(ctx, setup{keys: slices.Values(keys), sorted: true, tokens: true, consulFlags: []string{consulMetrics}})
	if err != nil {
		return err
	}
	policy, err := d.createPolicy(ctx, appRules)
	if err != nil {
		return err
	}
	if err := s.compareFirstReads(ctx, d, policy, reads, rounds); err != nil {
		return err
	}
	return s.compareFleets(ctx, d, policy, layouts[len(layouts)-1])
}

// compareFirstReads prints the CPU time of all servers for the requests of a token, and for those of a trusted client.
// The trusted client has a second gateway. Each turn has a new token, so that no cached decision helps. The turns are
// short, since the machine's speed varies by more than the two clients do.
func (s *scale) compareFirstReads(ctx context.Context, d *deployment, policy string, reads []firstRead, rounds int) error {
	trusting, err := d.addGateway(ctx, "-trust=loopback")
	if err != nil {
		return err
	}
	all := slices.Concat(d.agent, d.nodes, d.gateways)
	for _, read := range reads {
		idle := all.idleCores(ctx)
		turns, err := inTurns([]string{d.addr, trusting}, rounds, func(addr string) (f figures, err error) {
			to := endpoint{addr: addr}
			if addr != trusting {
				if to.token, err = d.createToken(ctx, policy); err != nil {
					return f, err
				}
			}
			c := to.client(ctx)
			defer c.close()
			f.cpu, err = all.cpuBeyond(idle, read.perTurn, func() error { return read.request(c) })
			return f, err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", read.name, err)
		}
		s.compare("CPU time of all servers for a first "+read.name, meanCPU(turns[0]), "trusted client", meanCPU(turns[1]))
	}
	return nil
}

// meanCPU shows the mean and not the median, so that the turns with a garbage collection count.
func meanCPU(turns []figures) quantity {
	var each []float64
	for _, f := range turns {
		each = append(each, cpuMicros(f))
	}
	return micros(mean(each))
}

// A fleetResult is the outcome of clients that each read a key once a second.
type fleetResult struct {
	first, later tally   // each client's first read, and its other reads
	startCalls   float64 // all calls to Consul during the start
	callRate     float64 // calls to Consul in a second, after the start
	meanMemory   float64 // the gateway's resident bytes after the start
	peakMemory   float64
}

// compareFleets prints what clients cost if each has a token of its own, and if they share one.
func (s *scale) compareFleets(ctx context.Context, d *deployment, policy string, keys layout) error {
	tokens := make([]string, sized(s, 10_000, 200))
	creating, creatingCtx := errgroup.WithContext(ctx)
	creating.SetLimit(16)
	for i := range tokens {
		creating.Go(func() (err error) {
			tokens[i], err = d.createToken(creatingCtx, policy)
			return err
		})
	}
	if err := creating.Wait(); err != nil {
		return err
	}
	// The run is long enough for a gateway to renew each token twice.
	start, seconds := sized(s, 10, 1), sized(s, 70, 3)
	// The single token goes first, since a gateway may keep renewing tokens after their clients have stopped.
	one, err := d.runFleet(ctx, slices.Repeat(tokens[:1], len(tokens)), keys, start, seconds)
	if err != nil {
		return err
	}
	many, err := d.runFleet(ctx, tokens, keys, start, seconds)
	if err != nil {
		return err
	}
	const reference = "one token"
	s.row(fmt.Sprintf("%s tokens at one gateway: their first reads, all in one second", number(len(tokens))),
		many.first.summary(), reference+": "+one.first.summary(), "")
	s.row(fmt.Sprintf("their later reads in %d s, of which %s are due", seconds, number((seconds-1)*len(tokens))),
		many.later.summary(), reference+": "+one.later.summary(), "")
	calls := func(n float64) quantity { return quantity{n, count(n)} }
	s.compare(fmt.Sprintf("calls to Consul in the first %d s", start), calls(many.startCalls), reference, calls(one.startCalls))
	s.compare("calls to Consul afterwards", perSecond(many.callRate), reference, perSecond(one.callRate))
	compareMemory := func(what string, own, other float64) {
		grown := size(own)
		grown.text += fmt.Sprintf(" (%+.1f MiB)", (own-other)/(1<<20))
		s.compare(what, grown, reference, size(other))
	}
	compareMemory("the gateway's mean memory afterwards", many.meanMemory, one.meanMemory)
	compareMemory("its peak memory", many.peakMemory, one.peakMemory)
	return nil
}

// runFleet starts a new gateway, and for each of tokens a client that reads a key of its own once a second. The start
// is the first startSeconds of the run.
func (d *deployment) runFleet(ctx context.Context, tokens []string, keys layout, startSeconds, seconds int) (*fleetResult, error) {
	addr, err := d.addGateway(ctx)
	if err != nil {
		return nil, err
	}
	gateway := d.gateways[len(d.gateways)-1:]
	slices.Concat(d.agent, d.nodes, d.gateways).Settle(ctx)
	callsBefore, err := d.consulCalls(ctx)
	if err != nil {
		return nil, err
	}

	r := new(fleetResult)
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	began := time.Now()
	end := began.Add(time.Duration(seconds) * time.Second)
	for i, token := range tokens {
		first := began.Add(time.Duration(i) * time.Second / time.Duration(len(tokens)))
		clients.Go(func() { r.readEverySecond(endpoint{addr, token}.client(ctx), keys.nth(i), first, end) })
	}
	poll.Pause(ctx, time.Until(began.Add(time.Duration(startSeconds)*time.Second)))
	callsAfterStart, err := d.consulCalls(ctx)
	if err != nil {
		return nil, err
	}
	startEnded, memory := time.Now(), []float64{gateway.Memory()}
	for time.Until(end) > time.Second && ctx.Err() == nil {
		poll.Pause(ctx, time.Second)
		memory = append(memory, gateway.Memory())
	}
	clients.Wait()
	callsAtEnd, err := d.consulCalls(ctx)
	r.startCalls = callsAfterStart - callsBefore
	r.callRate = (callsAtEnd - callsAfterStart) / time.Since(startEnded).Seconds()
	r.meanMemory, r.peakMemory = mean(memory), gateway.Peak()
	return r, err
}

// readEverySecond is the loop of one client. It skips the reads that are due while it waits for a response.
func (r *fleetResult) readEverySecond(c *client, key string, first, end time.Time) {
	defer c.close()
	c.timeout = 15 * time.Second
	outcomes := &r.first
	for due := first; due.Before(end) && c.ctx.Err() == nil; outcomes = &r.later {
		poll.Pause(c.ctx, time.Until(due))
		sent := time.Now()
		if _, err := c.entries("/v1/kv/"+key, 1); err != nil {
			outcomes.failed(c.ctx, err)
		} else {
			outcomes.answered(time.Since(sent))
		}
		due = due.Add(time.Since(due).Truncate(time.Second) + time.Second)
	}
}

// consulCalls returns the number of HTTP requests that Consul has answered. Consul needs the flag consulMetrics.
func (d *deployment) consulCalls(ctx context.Context) (calls float64, err error) {
	metrics, err := d.consul.get(ctx, "/v1/agent/metrics?format=prometheus")
	if err != nil {
		return 0, err
	}
	const metric = "consul_api_http_count"
	for line := range strings.Lines(string(metrics)) {
		if labelled, ok := strings.CutPrefix(line, metric+"{"); ok {
			_, value, _ := strings.Cut(labelled, "} ")
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				return 0, fmt.Errorf("read Consul's metric %s: %w", metric, err)
			}
			calls += n
		}
	}
	if calls == 0 {
		return 0, fmt.Errorf("Consul doesn't report %s", metric)
	}
	return calls, nil
}
