package simulation

import (
	"context"
	"time"

	"ringkv/hashring/protocol/wire"
)

// This file has what a watch owes to the connection that it waits on; see wire/watches.go.
//
//   - No request overtakes a watch that was sent before it. Other messages may overtake each other.
//   - If one side dies, the other one gets an error for each watch.
//   - The gateway sends pings. So it notices as well if it's cut off from a node, or a node stands
//     still.

const (
	pingEvery  = time.Second
	mostMissed = 2 // pings, then the connection is given up
)

// inOrder returns how long a request takes that must not overtake a watch.
func (p *peers) inOrder(c *call, d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.req.Op == wire.OpWatch { // what is behind a late one would be late, too
		d = min(d, time.Millisecond-c.apart)
	}
	if first := time.Until(p.watched[c.node]); d <= first {
		d += first
	}
	if c.req.Op == wire.OpWatch {
		p.watched[c.node] = time.Now().Add(d)
	}
	return d
}

// watch notes a watch at its node, even if that is paused: nothing may overtake it there. A node
// tells of a change in any order.
func (c *call) watch(h *host) {
	tell := func() {
		time.AfterFunc(c.apart, func() {
			h.by.m.whenAwake(func() { c.answer(h, wire.Response{Status: wire.OK}) })
		})
	}
	unwatch := h.handler.Watch(c.req, tell)
	unhook := context.AfterFunc(h.by.ctx, func() { time.AfterFunc(c.apart, c.hungUp) })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget = func() { unwatch(); unhook() }
}

func (c *call) hungUp() { c.p.by.m.whenAwake(c.timedOut) }

// ping gives up a watch whose connection is dead.
func (c *call) ping() {
	from, to := c.p.by, c.p.by.m.w.node(c.node)
	reached := to.up() && c.net.connects(from.m.name, c.node)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.missed++; reached && !c.lost {
		c.missed = 0
	}
	if c.missed < mostMissed && from.alive() {
		c.late.Reset(pingEvery)
	} else {
		time.AfterFunc(c.apart, c.hungUp)
	}
}
