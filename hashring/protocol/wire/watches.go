package wire

import (
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/base/limits"
)

// This file has the watches, by which a gateway learns that a key has changed. An OpWatch is a
// request like all others, but the node answers it only after a change. That may take minutes. So
// neither end counts it among the requests that should be answered soon.
//
//	gateway ──► OpWatch k, OpRead k ──► node      the node notes the watch first, then reads
//	        ◄── k is "old"           ◄──
//	        ◄── OpWatch is answered  ◄──          somebody has written k: read again
//
// If the connection ends, the gateway gets an error for each watch, and reads again as well. To
// notice a dead connection, it sends a ping every second while it has watches there.

const (
	maxWatches = 1 << 16 // watches of one gateway at one node; one more evicts another
	// After watchTime a node answers even if nothing has changed. So watches of clients that have
	// gone don't stay for long.
	watchTime = 10 * time.Minute
)

// A Watcher reports changes.
type Watcher interface {
	// Watch calls tell once: when the key or prefix in req has changed, and a read finds the
	// change. It may also call tell if nothing has changed. It holds no lock of its own meanwhile.
	// forget ends the watch, but a call of tell may be under way then.
	Watch(req *Request, tell func()) (forget func())
}

// Watches are those that a node holds for one gateway or other node. They are safe for concurrent
// use.
type Watches struct {
	watcher Watcher
	limit   *limits.Limit // reports that maxWatches was reached; may be nil

	mu   sync.Mutex // guards open
	open map[*Request]openWatch
}

type openWatch struct {
	tell   func()
	expiry *time.Timer
	forget func() // nil while the Watcher is being asked
}

// NewWatches returns Watches that get their reports from w.
func NewWatches(w Watcher) *Watches { return &Watches{watcher: w, open: map[*Request]openWatch{}} }

// Add watches what req names. It calls tell once: see Watcher. tell must not block, since the goroutine that has stored
// the change calls it. So a report leaves in one packet with the answer to that write.
//
// If there are too many watches, another one is answered, as if there were a change. Most are of clients that have
// gone. A gateway whose clients still wait reads again, and sends a new watch.
func (ws *Watches) Add(req *Request, tell func()) {
	if other := ws.surplus(); other != nil {
		ws.limit.Reached()
		ws.end(other)()
	}
	changed := func() { ws.end(req)() }
	ws.mu.Lock()
	ws.open[req] = openWatch{tell: tell, expiry: time.AfterFunc(watchTime, changed)}
	ws.mu.Unlock()

	forget := ws.watcher.Watch(req, changed)
	ws.mu.Lock()
	w, open := ws.open[req]
	if w.forget = forget; open {
		ws.open[req] = w
	}
	ws.mu.Unlock()
	if !open {
		forget()
	}
}

// surplus returns some watch if there is no room for another, or else nil.
func (ws *Watches) surplus() *Request {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if len(ws.open) >= maxWatches {
		for req := range ws.open {
			return req
		}
	}
	return nil
}

// end ends a watch, and returns its tell. If the watch has ended before, the result does nothing.
func (ws *Watches) end(req *Request) (tell func()) {
	ws.mu.Lock()
	w, open := ws.open[req]
	delete(ws.open, req)
	ws.mu.Unlock()
	if !open {
		return func() {}
	}
	if w.expiry.Stop(); w.forget != nil {
		w.forget()
	}
	return w.tell
}

// forget ends all watches, and calls no tell. Add must not be called any more.
func (ws *Watches) forget() {
	ws.mu.Lock()
	all := slices.Collect(maps.Keys(ws.open))
	ws.mu.Unlock()
	for _, req := range all {
		ws.end(req)
	}
}

// watch takes an OpWatch, on the node's side.
func (c *serverConn) watch(id uint64, req *Request) {
	if c.server.opts.Watcher == nil {
		c.refuse(id, "this node tells nobody of changes")
		return
	}
	c.watches.Add(req, func() { c.answer(id, 0, Response{Status: OK}) })
}

// ForgetWatches frees the memory of the watches whose Replies would go to one of the given channels. They get no Reply.
// The nodes keep them until watchTime. It looks at all watches, so call it for many at once.
func (p *Pool) ForgetWatches(to map[chan<- Reply]bool) {
	for _, n := range *p.peers.Load() {
		n.mu.Lock()
		maps.DeleteFunc(n.watches, func(_ uint64, c *call) bool { return c.to == nil || to[c.to] })
		for _, c := range n.queue {
			if to[c.to] {
				c.to = nil // a later call removes it, once it has been sent
			}
		}
		n.mu.Unlock()
	}
}
