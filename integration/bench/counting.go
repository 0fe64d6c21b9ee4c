//go:build linux

package main

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

// countingClients is the number of operations that are under way at a time. With many more, a small machine would
// answer so late that gateways hedge their reads.
const countingClients = 4

// An asker sends a request to a gateway, as client.do does.
type asker func(method, path, body string) (answer, error)

// A countedCluster is a gateway, and nodes whose requests are counted.
type countedCluster struct {
	clients  []asker
	requests func() ([]float64, error) // returns how many each node has got so far
	idle     []float64                 // each node's requests a second without clients; nil if idle nodes get none
}

// A nodeLoad is the number of requests that one operation costs.
type nodeLoad struct {
	busiest float64 // at the node that gets the most
	total   float64 // at all nodes together
}

// count runs an operation for each i below times, and returns its mean load, less the idle traffic.
func (c *countedCluster) count(
	ctx context.Context, times int, operation func(ask asker, i int) error,
) (nodeLoad, error) {
	began := time.Now()
	before, err := c.requests()
	if err != nil {
		return nodeLoad{}, err
	}
	clients, running := errgroup.WithContext(ctx)
	for first, ask := range c.clients {
		clients.Go(func() error {
			for i := first; i < times && running.Err() == nil; i += len(c.clients) {
				if err := operation(ask, i); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	if err := clients.Wait(); err != nil {
		return nodeLoad{}, err
	}
	poll.Pause(ctx, 300*time.Millisecond) // third replicas, and the cleanup of transactions, come after the answer
	took := time.Since(began)
	after, err := c.requests()
	var l nodeLoad
	for node, requests := range after {
		requests -= before[node]
		if c.idle != nil {
			requests -= c.idle[node] * took.Seconds()
		}
		l.busiest = max(l.busiest, requests/float64(times))
		l.total += requests / float64(times)
	}
	return l, err
}

// measureIdle sets c.idle to each node's quietest second of three, since nodes that have just started work in bursts.
func (c *countedCluster) measureIdle(ctx context.Context) error {
	var before []float64
	var began time.Time
	for second := range 4 {
		if second > 0 {
			poll.Pause(ctx, time.Second)
		}
		now := time.Now()
		after, err := c.requests()
		if err != nil {
			return err
		}
		for node := range before {
			rate := (after[node] - before[node]) / now.Sub(began).Seconds()
			if second == 1 {
				c.idle = append(c.idle, rate)
			}
			c.idle[node] = min(c.idle[node], rate)
		}
		before, began = after, now
	}
	return nil
}

// deployCounted starts a Consul, nodes, and a gateway with further flags. It waits until the cluster is idle.
// The clients' connections end with ctx.
func (s *scale) deployCounted(ctx context.Context, nodes int, gatewayFlags ...string) (
	*deployment, *countedCluster, error,
) {
	d, err := s.deployNodes(ctx, make([]string, nodes), gatewayFlags...)
	if err != nil {
		return nil, nil, err
	}
	if err := d.awaitIndex(ctx); err != nil {
		return nil, nil, err
	}
	c := &countedCluster{requests: func() ([]float64, error) {
		return d.metricByNode(ctx, "ringkv_wire_server_requests_total")
	}}
	for range countingClients {
		c.clients = append(c.clients, d.client(ctx).do)
	}
	return d, c, c.measureIdle(ctx)
}
