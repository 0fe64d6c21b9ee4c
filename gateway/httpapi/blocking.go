package httpapi

import (
	"context"
	"net/http"
)

// maxWaiting is how many requests may wait for a change at once. Each holds a connection, and 23 to
// 40 KB. The limit is lower where a process may open few files.
const maxWaiting = 32768

// Wait calls wait, which waits for a change on behalf of a client, for minutes if need be:
//
//	if !httpapi.Wait(c.Request, func(ctx context.Context) { record = changed(ctx, key) }) {
//		// Too many wait already: answer at once, as if the time were up.
//	}
//
// Meanwhile its connection doesn't count for NewListener's limit.
// The context ends if the client goes away or the server stops. In both cases, answer with what is
// there. Read the request's body before.
func Wait(r *http.Request, wait func(context.Context)) bool {
	c := connOf(r)
	if c == nil { // a test without a listener
		wait(r.Context())
		return true
	}
	if !c.of.setAside(c) {
		return false
	}
	defer c.of.takeBack(c)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(c.of.open, cancel)()
	wait(ctx)
	return true
}

// setAside counts c among those that wait, and reports whether there is room.
func (l *listener) setAside(c *conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) >= l.maxWaiting {
		l.waitLimit.Reached()
		return false
	}
	delete(l.conns, c)
	l.waiting[c] = struct{}{}
	l.wake()
	return true
}

// takeBack ends setAside. A connection that was closed meanwhile stays out.
func (l *listener) takeBack(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, waits := l.waiting[c]; waits {
		delete(l.waiting, c)
		l.conns[c] = struct{}{}
	}
}
