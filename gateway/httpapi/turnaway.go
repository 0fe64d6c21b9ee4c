package httpapi

import (
	"context"
	"net/http"
	"strings"
	"time"

	"ringkv/hashring/base/poll"
)

// This file slows down the clients of blocking queries that find no place, since they ask again as soon as they have an
// answer.
//
// Such a query pauses, and is then answered as if its time were up. But it takes nearly as much memory as one that
// waits, so paused queries get three quarters of the connections. A further one is dismissed: the server lets go of
// all but its socket, which gets an error after the same pause.

// turnAwayPause is the interval at which a client without a place polls.
const turnAwayPause = time.Second

var errManyWaiting = Overloaded.WithDetail("too many clients wait for changes here: try again, or ask another gateway")

// turnAway delays the response by turnAwayPause, or by the request's ?wait if that is shorter, once in each request.
func (c *conn) turnAway(ctx context.Context, r *http.Request) {
	if c.isTurnedAway.Swap(true) {
		return
	}
	pause := turnAwayPause
	if asked, err := time.ParseDuration(r.URL.Query().Get("wait")); err == nil && asked > 0 {
		pause = min(pause, asked)
	}
	l := c.of
	l.mu.Lock()
	mayPause := l.paused.Load() < int64(l.maxConnsLocked()*3/4)
	if mayPause {
		l.paused.Add(1)
	}
	l.mu.Unlock()
	if !mayPause {
		c.dismiss(r, pause)
		return
	}
	defer l.paused.Add(-1)
	c.pauseEvictably(ctx, pause)
}

// pauseEvictably lets the connection count as idle during a pause. Otherwise a client that leaks queries would have no
// idle connection, and each of its new ones would evict another client's.
func (c *conn) pauseEvictably(ctx context.Context, pause time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.endPause.Store(&cancel)
	c.idleSince.Store(time.Now().UnixNano())
	poll.Wake(c.of.room)
	poll.Pause(ctx, pause)
	c.idleSince.Store(0)
	c.endPause.Store(nil)
}

// dismiss takes the socket from net/http, whose writes fail from now on. After the pause, it sends errManyWaiting and
// closes the socket. Even a bare socket takes a file and a few kB, so there is no pause if too many have one already.
func (c *conn) dismiss(r *http.Request, pause time.Duration) {
	l := c.of
	l.mu.Lock()
	most := min(max(len(l.waiting), spareConns), l.maxFiles-len(l.waiting)-len(l.conns))
	l.mu.Unlock()
	if l.dismissed.Add(1) > int64(most) {
		pause = 0
	}
	status := Overloaded.Status
	if strings.Contains(r.URL.Path, "/v1/") { // Consul's clients retry only on 500
		status = http.StatusInternalServerError
	}
	c.isDismissed.Store(true)
	time.AfterFunc(pause, func() {
		defer l.dismissed.Add(-1)
		// If one of these steps fails, the client is gone.
		_ = c.SetWriteDeadline(time.Now().Add(lastLineTime))
		_ = c.writeProblem(status, errManyWaiting)
		_ = c.close()
	})
}
