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

// A countedCluster is a gateway, and nodes whose requests are counted.
type countedCluster struct {
	clients  []asker
	requests func() ([]float64, error) // returns how many each node has got so far
}

// A nodeLoad is the number of requests that one operation costs.
type nodeLoad struct {
	busiest float64 // at the node that gets the most
	total   float64 // at all nodes together
}

// count runs an operation for each i below times, and returns its mean load.
func (c *countedCluster) count(
	ctx context.Context, times int, operation func(ask asker, i int) error,
) (nodeLoad, error) {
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
	after, err := c.requests()
	var l nodeLoad
	for node, requests := range after {
		requests -= before[node]
		l.busiest = max(l.busiest, requests/float64(times))
		l.total += requests / float64(times)
	}
	return l, err
}
