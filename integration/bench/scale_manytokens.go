//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
)

// This file is the scenario many-tokens: what clients cost a gateway and Consul if each has a token of its own.

// consulMetrics is a flag that makes Consul count its HTTP requests.
const consulMetrics = `-hcl=telemetry { prometheus_retention_time = "1h", disable_hostname = true }`

// A fleetPhase is a part of a fleet's run.
type fleetPhase struct {
	seconds int
	// everySecond is called once a second. It may be nil.
	everySecond func() error
}

// phaseFigures are the means of one fleetPhase.
type phaseFigures struct {
	calls  float64 // to Consul, in a second
	memory float64 // the gateway's resident bytes
	// These are the cores that the programs keep busy.
	gatewayCores, nodeCores, consulCores, clientCores float64
}

func (f phaseFigures) cores() string {
	return fmt.Sprintf("%.2f, %.2f, %.2f, %.2f", f.gatewayCores, f.nodeCores, f.consulCores, f.clientCores)
}

// A tokenFleet has a client for each of tokens, which reads a key of its own once in each interval. All first reads are due
// within one second.
type tokenFleet struct {
	tokens   []string
	keys     layout
	interval time.Duration
	// connections are shared by the clients, as behind a load balancer, unless there is one for each.
	connections int
}

// A fleetResult is the outcome of a tokenFleet's run.
type fleetResult struct {
	first, later tally // each client's first read, and its other reads
	due          int   // how many later reads were due
	phases       []phaseFigures
}

func (r *fleetResult) laterReads() string { return number(r.due) + " due, " + r.later.summary() }

func (s *scale) manyTokens(ctx context.Context) error {
	tokens := make([]string, sized(s, 10_000, 200))
	keys := layout{"app/", "", 1, len(tokens)}
	d, err := s.deploy(ctx, setup{keys: keys.shuffled, tokens: true, consulFlags: []string{consulMetrics}})
	if err != nil {
		return err
	}
	policy, err := d.createPolicy(ctx, appRules)
	if err != nil {
		return err
	}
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

	// A steady phase is long enough for a gateway to renew each token once.
	start, steady := fleetPhase{seconds: sized(s, 15, 1)}, fleetPhase{seconds: sized(s, 25, 2)}
	changing := fleetPhase{steady.seconds, func() error {
		_, err := d.createToken(ctx, policy)
		return err
	}}
	brief := fleetPhase{seconds: sized(s, 5, 2)}

	// With a connection each, 10,000 reads a second need more than two CPUs, even with one token.
	shared := tokenFleet{tokens, keys, time.Second, sized(s, 200, 10)}
	separate := tokenFleet{tokens, keys, sized(s, 5*time.Second, time.Second), len(tokens)}
	err = s.compareFleets(ctx, d, shared, []fleetPhase{start, steady}, []fleetPhase{start, steady, changing})
	if err != nil {
		return err
	}
	return s.compareFleets(ctx, d, separate, []fleetPhase{start, brief}, []fleetPhase{start, brief})
}

// compareFleets runs a fleet in phases, and before that with one token for all clients. The first phase is the start.
func (s *scale) compareFleets(ctx context.Context, d *deployment, fleet tokenFleet, referencePhases, phases []fleetPhase) error {
	withOneToken := fleet
	withOneToken.tokens = slices.Repeat(fleet.tokens[:1], len(fleet.tokens))
	one, err := d.runFleet(ctx, withOneToken, referencePhases)
	if err != nil {
		return err
	}
	many, err := d.runFleet(ctx, fleet, phases)
	if err != nil {
		return err
	}

	const reference = "one token"
	s.row(fmt.Sprintf("**%s tokens on %s connections**: first reads, all due in one second", number(len(fleet.tokens)),
		number(fleet.connections)), many.first.summary(), reference+": "+one.first.summary(), "")
	s.row(fmt.Sprintf("later reads, one in %.0f s for each token", fleet.interval.Seconds()),
		many.laterReads(), reference+": "+one.laterReads(), "")
	base := one.phases[1]
	for i, phase := range many.phases[1:] {
		when := "while no ACL changes"
		if phases[1+i].everySecond != nil {
			when = "while a token is created each second"
		}
		memory := size(phase.memory)
		memory.text += fmt.Sprintf(" (%+.1f MiB)", (phase.memory-base.memory)/(1<<20))
		s.compare(when+": the gateway's memory", memory, reference, size(base.memory))
		s.compare("calls to Consul", perSecond(phase.calls), reference, perSecond(base.calls))
		s.row("busy cores of the gateway, the nodes, Consul and the clients", phase.cores(), reference+": "+base.cores(), "")
	}
	return nil
}

// runFleet runs a fleet at a new gateway. It stops that gateway in the end, or it would keep renewing its tokens.
func (d *deployment) runFleet(ctx context.Context, fleet tokenFleet, phases []fleetPhase) (*fleetResult, error) {
	addr, err := d.addGateway(ctx)
	if err != nil {
		return nil, err
	}
	last := len(d.gateways) - 1
	gateway := d.gateways[last:]
	slices.Concat(d.agent, d.nodes, d.gateways).Settle(ctx)
	ctx, cancel := context.WithCancel(ctx)
	var connections sync.WaitGroup
	defer connections.Wait()
	defer cancel()

	began := time.Now()
	end := began
	for _, phase := range phases {
		end = end.Add(time.Duration(phase.seconds) * time.Second)
	}
	r := new(fleetResult)
	readers := make([][]*tokenReader, fleet.connections)
	for i, token := range fleet.tokens {
		share := func(d time.Duration) time.Duration { return d * time.Duration(i) / time.Duration(len(fleet.tokens)) }
		reader := &tokenReader{token: token, path: "/v1/kv/" + fleet.keys.nth(i), outcomes: &r.first,
			due: began.Add(share(time.Second)), next: began.Add(time.Second + share(fleet.interval))}
		readers[i%fleet.connections] = append(readers[i%fleet.connections], reader)
		r.due += int((end.Sub(reader.next) + fleet.interval - 1) / fleet.interval)
	}
	for _, some := range readers {
		connections.Go(func() { r.readInTurns(endpoint{addr: addr}.client(ctx), some, fleet.interval, end) })
	}
	for _, phase := range phases {
		figures, err := d.measurePhase(ctx, gateway, phase)
		if err != nil {
			return nil, err
		}
		r.phases = append(r.phases, figures)
	}
	connections.Wait()
	d.gateways = d.gateways[:last]
	return r, subprocess.Stop(ctx, gateway[0])
}

func (d *deployment) measurePhase(ctx context.Context, gateway meter, phase fleetPhase) (f phaseFigures, _ error) {
	began := time.Now()
	coresOf := func(programs pids) func() float64 {
		before := programs.CPU()
		return func() float64 { return float64(programs.CPU()-before) / float64(time.Since(began)) }
	}
	gatewayCores, nodeCores := coresOf(gateway.pids()), coresOf(d.nodes.pids())
	consulCores, clientCores := coresOf(d.agent.pids()), coresOf(pids{os.Getpid()})
	callsBefore, err := d.consulCalls(ctx)
	if err != nil {
		return f, err
	}
	var memory []float64
	for second := range phase.seconds {
		if phase.everySecond != nil {
			if err := phase.everySecond(); err != nil {
				return f, err
			}
		}
		poll.Pause(ctx, time.Until(began.Add(time.Duration(second+1)*time.Second)))
		memory = append(memory, gateway.Memory())
	}
	calls, err := d.consulCalls(ctx)
	return phaseFigures{calls: (calls - callsBefore) / time.Since(began).Seconds(), memory: mean(memory),
		gatewayCores: gatewayCores(), nodeCores: nodeCores(), consulCores: consulCores(), clientCores: clientCores()}, err
}

// A tokenReader is one client of a tokenFleet.
type tokenReader struct {
	token, path string
	outcomes    *tally    // counts the read that is due
	due, next   time.Time // of that read, and of the one after it
}

// readInTurns sends the reads of the clients that share a connection. A read's latency and its timeout begin when it is
// due, so the wait for the connection counts. A client skips the reads that are due while it waits for a response.
func (r *fleetResult) readInTurns(c *client, readers []*tokenReader, interval time.Duration, end time.Time) {
	const timeout = 15 * time.Second
	defer c.close()
	for c.ctx.Err() == nil {
		reader := slices.MinFunc(readers, func(a, b *tokenReader) int { return a.due.Compare(b.due) })
		if !reader.due.Before(end) {
			return
		}
		if wait := time.Until(reader.due); wait > 0 {
			poll.Pause(c.ctx, wait)
		}
		c.token = reader.token
		c.timeout = max(timeout-time.Since(reader.due), time.Nanosecond)
		if _, err := c.entries(reader.path, 1); err != nil {
			reader.outcomes.failed(c.ctx, err)
		} else {
			reader.outcomes.answered(time.Since(reader.due))
		}
		reader.outcomes = &r.later
		for reader.next.Before(time.Now()) {
			reader.next = reader.next.Add(interval)
		}
		reader.due = reader.next
		reader.next = reader.next.Add(interval)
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
