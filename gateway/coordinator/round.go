package coordinator

import (
	"errors"
	"time"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
	"ringkv/hashring/placement"
)

// A result says how a round, or a step that is made of rounds, has ended.
type result int

const (
	gaveUp    result = iota // there is no time for another try, or it would do harm
	again                   // nothing is decided: try again, perhaps in a newer epoch
	waiting                 // more replies are needed: see fanOut.gather
	answered                // a reply, or a quorum of replies, has arrived
	committed               // W replicas have accepted the record
	rejected                // a newer version or ballot is in the way
	unknown                 // the record may have taken effect, before something newer did
)

// maxWait is the longest time until replicas are asked again while others are still waited for.
const maxWait = 100 * time.Millisecond

// A round sends a request to replicas of one epoch, and collects their replies until a quorum is
// reached. It hedges: if a replica fails or is slow, others are asked. One goroutine owns it.
type round struct {
	o       *register
	req     *wire.Request       // the request to send to replicas that are asked later
	rest    []placement.Replica // replicas not asked yet
	reserve []placement.Replica // replicas to ask after rest: see register.candidates
	failed  []placement.Replica // replicas that failed; retried if the others are slow
	full    int                 // number of replicas whose disk is full
	pending int                 // replies that are still to come
	waiting uint64              // bit i is set while a reply of o.replicas[i] is pending
	hasty   bool                // a newer record exists, so slow replicas aren't awaited
	linger  time.Duration       // how long they are awaited all the same

	preempted bool // a replica has refused the round's prepare

	// One channel costs less to wait for than two, so the timer puts errSlow among the replies. A
	// replica is asked again only after it has replied: there is always room.
	replies chan wire.Reply
	timer   *time.Timer
	wait    time.Duration // interval after which the timer fires next

	began   time.Time
	heard   bool          // some replica has replied
	stalled bool          // the timer fired before any reply
	grace   time.Duration // time after began at which the others count as slower than the first replier
}

var errSlow = errors.New("replies are slow to come")

// round begins a round, which must be ended. The caller sends the first requests.
func (o *register) round(req *wire.Request, rest, reserve []placement.Replica) *round {
	now := time.Now()
	wait := min(o.c.timing.hedgeAfter, o.deadline.Sub(now))
	r, _ := o.c.rounds.Get().(*round)
	if r == nil || cap(r.replies) <= len(o.replicas) || !r.quiet(&o.c.full) {
		replies := make(chan wire.Reply, len(o.replicas)+1)
		slow := func() { replies <- wire.Reply{Err: errSlow} }
		r = &round{replies: replies, timer: time.AfterFunc(wait, slow)}
	} else {
		r.timer.Reset(wait)
	}
	*r = round{o: o, req: req, rest: rest, reserve: reserve, began: now,
		replies: r.replies, timer: r.timer, wait: o.c.timing.hedgeAfter}
	o.overloaded = false
	return r
}

// end doesn't wait for the replies that are still to come. Another operation may have the round,
// unless the timer has fired and may tell that one of slow replies.
func (r *round) end() {
	rounds := &r.o.c.rounds
	if r.timer.Stop() {
		*r = round{pending: r.pending, began: r.began, replies: r.replies, timer: r.timer}
		rounds.Put(r)
	}
}

// quiet reports whether all replies of the last operation have come, and drops them. A replica that always
// replies last tells of its disk only in those.
func (r *round) quiet(full *fullDisks) bool {
	if len(r.replies) < r.pending {
		return false
	}
	for range r.pending {
		reply := <-r.replies
		full.note(&reply, r.began)
	}
	return true
}

func (r *round) send(replica placement.Replica, req *wire.Request) {
	r.pending++
	r.waiting |= r.bit(replica.ID)
	r.o.c.peers.Send(replica.ID, replica.Addr, req, r.o.deadline, r.replies)
}

// bit returns the bit of a replica in r.waiting.
func (r *round) bit(node string) uint64 {
	for i := range r.o.replicas {
		if r.o.replicas[i].ID == node {
			return 1 << i
		}
	}
	return 0
}

// next waits for the next reply. Any other result than answered ends the round without a quorum. If
// there may be another one, next has paused before it, and has gone on to the latest epoch.
func (r *round) next() (wire.Reply, result) {
	for r.pending > 0 {
		reply := <-r.replies
		if reply.Err != errSlow {
			r.pending--
			r.waiting &^= r.bit(reply.Node)
			if !r.heard {
				r.hear()
			}
			return reply, r.take(&reply)
		}
		// The context is looked at only here: to wait for it as well would cost each operation more
		// than what is done in vain for clients that have gone.
		left := time.Until(r.o.deadline)
		r.o.leaveIfStuck()
		switch {
		case left <= 0 || r.o.ctx.Err() != nil:
			r.noteLate()
			return wire.Reply{}, gaveUp
		case r.hasty && time.Since(r.began) >= r.linger:
			return wire.Reply{}, rejected
		case !r.heard && r.pending > len(r.rest)+len(r.reserve):
			// The others are too few without one of these. If none replies, it is likely this program
			// that is slow, and more requests would make it slower.
			r.stalled = true
			r.timer.Reset(min(maxWait, left))
			continue
		}
		if grace := r.grace - time.Since(r.began); grace > 0 || len(r.replies) > 0 {
			r.timer.Reset(min(max(grace, time.Millisecond), left))
			continue
		}
		r.wait = min(2*r.wait, maxWait)
		r.timer.Reset(min(r.wait, left))
		r.hedge()
	}
	return wire.Reply{}, r.missed()
}

// hear notes the first reply. The others get as long again, within bounds, before a hedge.
func (r *round) hear() {
	took := time.Since(r.began)
	more := min(took, r.o.c.timing.maxHedgeGrace)
	r.heard, r.grace = true, took+more
	if r.stalled && r.timer.Stop() { // if Stop fails, errSlow is already on its way
		r.timer.Reset(min(more, time.Until(r.o.deadline)))
	}
}

// noteLate notes the replicas whose replies are still to come.
func (r *round) noteLate() {
	r.o.timedOut = true
	for i, replica := range r.o.replicas {
		if r.waiting&(1<<i) != 0 {
			r.o.errs.add(nodeLate, replica.ID, "didn't answer in time")
		}
	}
}

// take learns from a reply what has to be done in this round.
func (r *round) take(reply *wire.Reply) result {
	o, resp := r.o, &reply.Response
	o.c.full.note(reply, r.began)
	if resp.CaughtUp {
		o.c.catchingUp.add(reply.Node, catchUpTime)
	}
	if resp.Status == wire.TooFarAhead && r.req.Op == wire.OpRead { // see Coordinator.Replace
		o.ceiling = record.Version{}
		return again
	}
	if resp.Status == wire.BelowCeiling && o.c.clock.TooFarAhead(resp.Version, r.req.Ballot) {
		resp.Status, resp.Detail = wire.TooFarAhead, "has had a clock that was too far ahead: see ringkv status"
	}
	switch resp.Status {
	case wire.OK:
		o.errs.clear(reply.Node)
		return answered
	case wire.OldEpoch:
		if r.req.Op != wire.OpAccept { // an accept's ballot ends with the epoch, so it needs all replies
			return r.follow(resp.ReplicaSet)
		}
	case wire.BelowCeiling: // see proposal.collectPromises
	case wire.Rejected:
		o.contended = true
		if !o.prepared.IsZero() {
			o.ballotTime = max(time.Since(o.prepared), time.Millisecond)
		}
		if r.req.Op == wire.OpAccept && resp.Version.IsReservation() { // a ceiling, which the next prepare meets
			r.lingerFor(resp.Version)
		} else {
			o.highestSeen = record.Later(o.highestSeen, resp.Version)
		}
	case wire.Overloaded:
		o.overloaded = true
	case wire.Full:
		r.full++
	default:
		backlog := errors.Is(reply.Err, wire.ErrBacklog)
		o.timedOut = o.timedOut || backlog && !time.Now().Before(o.deadline)
		if backlog && errors.Is(reply.Err, wire.ErrNotSent) && o.isAlive(reply.Node, o.replicas) {
			o.overloaded = true // the queue to the node is full, and retries would keep it full
		} else {
			r.fail(reply)
		}
	}
	o.errs.addReply(*reply)
	for _, list := range []*[]placement.Replica{&r.rest, &r.reserve} {
		if len(*list) > 0 {
			r.send((*list)[0], r.req)
			*list = (*list)[1:]
			break
		}
	}
	return answered
}

// lingerFor has the round wait for slow replicas if a ceiling comes from a clock that is ahead of this one.
// Passing it would date the write ahead.
func (r *round) lingerFor(ceiling record.Version) {
	if r.linger = 0; ceiling.Moment().Sub(r.o.c.clock.Now()) > record.MaxCeilingLead {
		r.linger = min(r.o.c.timing.timeout, time.Until(r.o.deadline)) / 4
	}
}

func (r *round) fail(reply *wire.Reply) {
	for _, replica := range r.o.replicas {
		if replica.ID != reply.Node {
			continue
		}
		r.failed = append(r.failed, replica)
		broken := reply.Err == nil && reply.Response.Status == wire.Failed
		if !replica.Passing && (broken || errors.Is(reply.Err, wire.ErrNotSent)) {
			r.o.down = append(r.o.down, replica.ID)
		}
	}
}

// hedge asks all replicas that could answer instead of the slow ones. A replica that has failed is
// asked again only if there is time for its reply: else one more copy would be in doubt.
func (r *round) hedge() {
	if len(r.rest) > 0 {
		r.o.c.opt.Metrics.hedges.Inc()
	}
	replicas := r.rest
	r.rest = nil
	if r.wait == maxWait { // by now, the operation would fail without the reserve
		replicas = append(replicas, r.reserve...)
		r.reserve = nil
	}
	if time.Until(r.o.deadline) > r.o.c.timing.hedgeAfter {
		replicas = append(replicas, r.failed...)
		r.failed = nil
	}
	for _, replica := range replicas {
		r.send(replica, r.req)
	}
}

// missed ends a round in which too few have answered. There is another try, unless it would add to
// the load, or would find the disks as full as they are. For tombstones and promises, compaction makes room.
func (r *round) missed() result {
	if r.o.overloaded || r.full > len(r.o.replicas)-r.o.w && r.req.Record.Exists() {
		return gaveUp
	}
	return r.pause()
}

// follow goes on in the epoch that a replica has promised.
func (r *round) follow(later *placement.ReplicaSet) result {
	if later == nil || later.Epoch <= r.o.set.Epoch {
		return r.pause()
	}
	r.o.enter(later)
	return again
}

// pause backs off before the next round. A preempted transaction does that once it has released its other keys.
func (r *round) pause() result {
	if r.req.Transaction && r.preempted {
		return again
	}
	return r.o.pause()
}
