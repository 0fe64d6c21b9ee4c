package wire

import (
	"time"

	"ringkv/hashring/protocol/distance"
)

// This file times a connection's pings, and one read at a time. Other requests wait for the node's disk.

// A stopwatch is part of a connection's health.
type stopwatch struct {
	estimate         distance.Estimate
	call             *call // the read that is being timed; nil if none is
	pinged, callSent time.Time
}

// startLocked times a call that is about to be written, if it can tell the distance.
func (n *peer) startLocked(c *call) {
	if w := &n.health.stopwatch; w.call == nil && !n.large && (c.req.Op == OpRead || c.req.Op == OpTime) {
		w.call, w.callSent = c, time.Now()
	}
}

// sampleLocked takes in the answer to something that was written at a time.
func (n *peer) sampleLocked(sent time.Time) {
	if now := time.Now(); n.pool.opts.Measure {
		n.roundTrip.Store(int64(n.health.stopwatch.estimate.Add(now.Sub(sent), now)))
	}
}

// wantsSampleLocked reports whether the connection is too new to have told its distance.
func (n *peer) wantsSampleLocked() bool {
	return n.pool.opts.Measure && !n.large && n.health.stopwatch.estimate.WantsSample()
}

// RoundTrip implements distance.Source. It needs PoolOptions.Measure, and keeps its result while the node is away.
func (p *Pool) RoundTrip(node string) time.Duration {
	if n := (*p.peers.Load())[link{node: node}]; n != nil {
		return time.Duration(n.roundTrip.Load())
	}
	return 0
}

// maxAwaitedQueue is how many large requests may queue for a node before other zones have to help it.
const maxAwaitedQueue = 4

// AwaitsLarge reports whether a large message of a node is arriving right now, and few requests queue behind it.
func (p *Pool) AwaitsLarge(node string) bool {
	n := (*p.peers.Load())[link{node, true}]
	if n == nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.calls) > 0 && len(n.queue) <= maxAwaitedQueue && n.unheard < checkEvery
}
