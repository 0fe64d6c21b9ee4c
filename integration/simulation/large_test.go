package simulation

import (
	"time"

	"ringkv/hashring/protocol/wire"
)

// This file lets some answers between zones arrive as slowly as large values do. Real large values would only make the
// runs slow.

const (
	largeOneIn = 8                     // of the answers that have a value
	largeTime  = 30 * time.Millisecond // the mean time from the first byte of a large answer to its last
)

// transferTime returns how long an answer takes from its first byte to its last. That is 0 unless it counts as large.
func (c *call) transferTime(resp *wire.Response) time.Duration {
	if c.net.w.plan.distances[0] == 0 || c.req.Op != wire.OpRead || len(resp.Record.Value) == 0 {
		return 0
	}
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if rng := c.net.randomLocked(c.back()); rng.IntN(largeOneIn) == 0 {
		return exponential(rng, largeTime)
	}
	return 0
}

// receive passes on an answer whose first byte has arrived.
func (c *call) receive(resp wire.Response, transfer time.Duration) {
	settle := func() {
		c.p.by.m.whenAwake(func() {
			c.p.noteStops(c.node, &resp)
			c.settle(wire.Reply{Response: resp})
		})
	}
	if transfer == 0 {
		settle()
		return
	}
	c.p.countArriving(c.node, 1)
	time.AfterFunc(transfer, func() {
		c.p.countArriving(c.node, -1)
		settle()
	})
}

func (p *peers) countArriving(node string, change int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.arriving[node] += change
}

// AwaitsLarge reports whether a large answer of the node is arriving, as wire.Pool does. The coordinator asks last
// of all, so each yes puts off a hedge.
func (p *peers) AwaitsLarge(node string) bool {
	p.mu.Lock()
	arriving := p.arriving[node] > 0
	p.mu.Unlock()
	if arriving {
		p.by.m.w.net.awaited.Add(1)
	}
	return arriving
}
