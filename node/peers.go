package main

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/limits"
	"ringkv/gateway/wire"
)

// maxOwnReads bounds how many reads wait for this node's own disk, as each may hold a thread. The
// coordinator asks the other replicas instead.
const maxOwnReads = 1024

// peers carries the requests that this node coordinates: to other nodes over the wire, to itself by
// a call.
type peers struct {
	self    string
	replica wire.Handler
	watches *wire.Watches // of the same replica
	pool    *wire.Pool

	reads   atomic.Int64  // of its own disk that are under way
	limit   *limits.Limit // of reads
	reading sync.WaitGroup
	large   chan struct{} // full while a large value is read: many at once would take much memory
}

func newPeers(self string, replica wire.Handler, watcher wire.Watcher, pool *wire.Pool) *peers {
	return &peers{self: self, replica: replica, watches: wire.NewWatches(watcher), pool: pool,
		large: make(chan struct{}, 1)}
}

func (p *peers) declareLimits(set *limits.Set) {
	p.limit = set.Declare("local_reads", maxOwnReads, "reads of its own clients waiting for its disk",
		"check its disk, and have clients ask a gateway")
}

// Send implements coordinator.Peers.
func (p *peers) Send(
	node, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply,
) {
	if node != p.self {
		p.pool.Send(node, addr, req, deadline, to)
		return
	}
	respond := func(resp wire.Response) { to <- wire.Reply{Node: node, Response: resp} }
	switch req.Op {
	case wire.OpRead:
	case wire.OpWatch:
		p.watches.Add(req, func() { respond(wire.Response{Status: wire.OK}) })
		return
	default:
		p.replica.Handle(req, respond)
		return
	}
	if p.reads.Add(1) > maxOwnReads {
		p.reads.Add(-1)
		p.limit.Reached()
		err := fmt.Errorf("%w: %w: %d reads wait for its disk already", wire.ErrNotSent,
			wire.ErrBacklog, maxOwnReads)
		to <- wire.Reply{Node: node, Err: err}
		return
	}
	p.reading.Go(func() { // the disk may be slow, and the coordinator has others to ask meanwhile
		defer p.reads.Add(-1)
		brief := *req
		brief.Brief = true
		p.replica.Handle(&brief, func(resp wire.Response) {
			if resp.Status == wire.Large { // the replica says that before all else, in this goroutine
				p.large <- struct{}{}
				defer func() { <-p.large }()
				p.replica.Handle(req, respond)
				return
			}
			respond(resp)
		})
	})
}

// wait returns once no read is under way. Send must not be called any more.
func (p *peers) wait() { p.reading.Wait() }

// Unheard implements coordinator.Hearer. This node is never unheard: the pool doesn't know it.
func (p *peers) Unheard(node string) time.Duration { return p.pool.Unheard(node) }

// Silent implements coordinator.Peers.
func (p *peers) Silent(node string) bool { return node != p.self && p.pool.Silent(node) }
