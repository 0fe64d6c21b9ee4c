package wire

import (
	"context"
	"sync"
	"time"

	"ringkv/gateway/limits"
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
	ctx     context.Context // parent context of all watches
	end     context.CancelFunc
	ending  sync.WaitGroup
	limit   *limits.Limit // reports that maxWatches was reached; may be nil

	mu   sync.Mutex                      // guards open
	open map[*Request]context.CancelFunc // cancel function of each open watch
}

// NewWatches returns Watches that get their reports from w.
func NewWatches(w Watcher) *Watches {
	ws := &Watches{watcher: w, open: map[*Request]context.CancelFunc{}}
	ws.ctx, ws.end = context.WithCancel(context.Background())
	return ws
}

// Add watches what req names. It calls tell once: see Watcher. If there are too many watches,
// another one is answered, as if there were a change. Most are of clients that have gone. A gateway
// whose clients still wait reads again, and sends a new watch.
func (ws *Watches) Add(req *Request, tell func()) {
	ctx, changed := context.WithTimeout(ws.ctx, watchTime)
	ws.mu.Lock()
	if len(ws.open) >= maxWatches {
		ws.limit.Reached()
		for other, end := range ws.open {
			delete(ws.open, other)
			end()
			break
		}
	}
	ws.open[req] = changed
	ws.mu.Unlock()
	forget := ws.watcher.Watch(req, changed)
	ws.ending.Add(1)
	context.AfterFunc(ctx, func() {
		defer ws.ending.Done()
		forget()
		ws.mu.Lock()
		delete(ws.open, req)
		ws.mu.Unlock()
		if ws.ctx.Err() == nil {
			tell()
		}
	})
}

// forget ends all watches, and calls no tell. Add must not be called any more.
func (ws *Watches) forget() {
	ws.end()
	ws.ending.Wait()
}

// watch takes an OpWatch, on the node's side.
func (c *serverConn) watch(id uint64, req *Request) {
	if c.server.opts.Watcher == nil {
		c.refuse(id, "this node tells nobody of changes")
		return
	}
	c.watches.Add(req, func() { c.answer(id, 0, Response{Status: OK}) })
}
