package wire

import (
	"errors"
	"slices"
	"time"

	"ringkv/hashring/base/poll"
)

// A call is one Send that has yet to get its Reply.
type call struct {
	id          uint64
	req         *Request
	to          chan<- Reply
	deadline    time.Time
	since       time.Time // listening time at which the timeout loop first saw the call
	size        int       // size of req in bytes
	weight      int       // how much of the send window the call takes
	left        bool      // some of its bytes may have been given to the kernel
	held        bool      // the node has said that the call waits for a hold
	isShareable bool      // see Request.isShareable
	start       int       // offset of the call in the writer's batch
}

// Only silentAfter follows the distance. The others are intervals, or far above any round trip.
const (
	checkEvery     = 10 * time.Millisecond  // how late a deadline may be noticed
	checkIdleEvery = time.Second            // check interval while no request is pending
	silentAfter    = 50 * time.Millisecond  // a node is silent once a request takes this much longer than the network
	silentFor      = time.Second            // how long a node stays silent after the last sign of it
	pingEvery      = 250 * time.Millisecond // ping interval while the node is silent
	pingWatches    = time.Second            // ping interval while the node holds watches: see watches.go
	pingWanted     = 5 * time.Second        // ping interval while Pool.Outages asks about the node
	muteAfter      = 2 * time.Second        // silence after a ping that closes the connection
)

var errMute = errors.New("the node answered nothing, not even a ping, for 2 s")

// A health is what the timeout loop remembers of one connection.
type health struct {
	due    bool // a ping is to be written
	pinged bool // a ping has no answer yet
	heard  bool // bytes were received since the time in at
	wanted bool // Pool.Outages has asked about the node since the last ping

	stopwatch stopwatch

	at    time.Time // listening time of the last ping, or of the last look for bytes behind it
	quiet time.Time // listening time since which an answer is awaited and no byte came, or zero
	until time.Time // real time until which the node counts as slow, if nothing renews that
}

// A tick is one run of the timeout loop.
//
// A saturated program reads answers late, and would take healthy nodes for slow or dead ones. It
// would then add to its own load with second round trips and new connections. So nodes are judged by
// listening time: a clock that stands still while the timeout loop waits for a CPU.
type tick struct {
	now       time.Time // real time, which deadlines are compared with
	listening time.Time
	mostSlow  bool // most nodes were slow at the last tick, so slowness alone singles out none
}

// timeoutLoop looks at all calls every 10 ms while there are any, which costs them neither timers
// nor looks at the clock.
func (p *Pool) timeoutLoop() {
	timer := time.NewTimer(checkEvery)
	defer timer.Stop()
	var stalled time.Duration
	t, busy := tick{now: time.Now(), listening: time.Now()}, false
	for {
		next, woken := p.idleInterval(), p.wake
		if busy, t.mostSlow = p.checkPeers(t); busy {
			next, woken = checkEvery, nil
		}
		due := time.Now().Add(next)
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-woken:
		case <-p.ctx.Done():
			return
		}
		// Timers jump the scheduler's queue. After a yield, this goroutine has waited in it like those
		// that read answers. It also makes the loop run less often the more there is to do.
		p.opts.yield()
		t.now = time.Now()
		late := max(t.now.Sub(due), 0)
		stalled += late
		t.listening = t.now.Add(-stalled)
		p.lag.Store(max(int64(late), p.lag.Load()*3/4))
	}
}

// checkPeers reports whether it wants to be called again soon, and whether most nodes are slow.
func (p *Pool) checkPeers(t tick) (busy, mostSlow bool) {
	nodes, slowNodes := 0, 0
	for l, n := range *p.peers.Load() {
		waiting, slow, used := n.checkTimeouts(t)
		if busy = busy || waiting; t.now.Sub(used) >= idleAfter {
			p.forget(l)
		}
		if !l.large {
			if nodes++; slow {
				slowNodes++
			}
		}
	}
	return busy, slowNodes > max(nodes/2, 1)
}

// checkTimeouts gives calls past their deadline their Reply, and watches whether the node still
// answers. It reports whether it wants to be called again soon, whether the node has been slow
// lately, and when the connection was used last.
func (n *peer) checkTimeouts(t tick) (busy, slow bool, used time.Time) {
	var late []*call
	now := t.now
	n.mu.Lock()
	if n.asked || len(n.watches) > 0 {
		n.asked, n.used = false, now
	}
	oldest, oldestForKey := t.listening, t.listening
	for _, c := range n.calls {
		// An unsent call is only waiting for the sent ones.
		if (n.sent == 0 || c.left) && !c.held {
			if c.since.IsZero() {
				c.since = t.listening
			}
			if c.since.Before(oldest) {
				oldest = c.since
			}
			if c.since.Before(oldestForKey) && (c.req.Op == OpRead || c.req.Op == OpWrite) {
				oldestForKey = c.since
			}
		}
		if !c.deadline.After(now) {
			n.removeLocked(c)
			late = append(late, c)
		}
	}
	if len(late) > 0 && len(n.queue) > 0 {
		n.queue = slices.DeleteFunc(n.queue, func(c *call) bool { return !c.deadline.After(now) })
		poll.Wake(n.wake)
	}
	if n.lingers {
		poll.Wake(n.wake)
	}
	slow = n.judgeLocked(t, t.listening.Sub(oldest), t.listening.Sub(oldestForKey))
	n.pingLocked(t.listening, slow)
	waiting := len(n.calls) > 0
	if n.leaving && !waiting && n.end != nil {
		n.end(errLeaving)
	}
	busy = waiting || (n.end != nil && (n.health.pinged || slow))
	used = n.used
	n.mu.Unlock()
	for _, c := range late {
		n.fail(c, errDeadline)
	}
	return busy, slow, used
}

// judgeLocked decides whether the node is silent, and reports whether it has been slow lately.
// unanswered is the age of the oldest call, and forKey that of the oldest read or plain write.
func (n *peer) judgeLocked(t tick, unanswered, forKey time.Duration) (slow bool) {
	h := &n.health
	heard := n.heard.Swap(false)
	if h.heard = h.heard || heard; heard || h.quiet.IsZero() {
		h.quiet = t.listening
	}
	n.unheard = t.listening.Sub(h.quiet)
	if len(n.calls) == 0 && !h.pinged {
		h.quiet = time.Time{}
	}
	var ping time.Duration
	if h.pinged {
		ping = t.listening.Sub(h.at)
	}
	n.observeLocked(ping, forKey, heard)
	unanswered = max(unanswered, ping)
	limit := silentAfter + n.pool.RoundTrip(n.node)
	if unanswered >= limit {
		h.until = t.now.Add(silentFor)
	}
	slow = t.now.Before(h.until)
	silent := n.why != nil || (slow && (!t.mostSlow || n.unheard >= limit))
	if silent && !n.silent.Load() {
		n.pool.metrics.silent.Inc()
	}
	n.silent.Store(silent)
	return slow
}

// uploadTimeLocked returns how long a ping may be behind large requests on a slow link.
func (n *peer) uploadTimeLocked() time.Duration {
	const slowestLink = 1 << 20 // bytes a second
	if !n.large || n.pool.Silent(n.node) {
		return 0
	}
	bytes := 0
	for _, c := range n.calls {
		if c.left {
			bytes += c.size
		}
	}
	return time.Duration(bytes) * time.Second / slowestLink
}

// pingLocked decides whether to ping the node, and when to give its connection up.
func (n *peer) pingLocked(listening time.Time, slow bool) {
	h := &n.health
	since := listening.Sub(h.at)
	switch {
	case n.end == nil:
	case h.pinged && since >= muteAfter+n.uploadTimeLocked():
		if !h.heard {
			n.end(errMute)
		}
		h.at, h.heard = listening, false // the pong is queued behind other answers
	case !h.pinged && ((slow && since >= pingEvery) || (len(n.watches) > 0 && since >= pingWatches) ||
		(h.wanted && since >= pingWanted) || n.wantsSampleLocked() || n.isPingPlanned(since)):
		h.due, h.pinged, h.at, h.heard, h.wanted = true, true, listening, false, false
		poll.Wake(n.wake)
	}
}
