package coordinator

import (
	"errors"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// A result says how a round, or a step that is made of rounds, has ended.
type result int

const (
	gaveUp      result = iota // there is no time for another try, or a retry would do harm
	tryAgain                  // nothing is decided: try again, perhaps in a newer epoch
	keepWaiting               // more replies are needed; only the callback of fanOut.gather returns this
	answered                  // the step has what it was waiting for, such as the replies of a quorum
	committed                 // a write quorum has accepted the record
	rejected                  // replicas have a newer version or ballot
	unknown                   // the record may have taken effect before a newer record replaced it
)

// maxHedgeInterval is the longest interval between two hedges of a round that is waiting for slow replicas. A hedge
// never repeats a pending request, so it needn't follow the distance.
const maxHedgeInterval = 100 * time.Millisecond

// A round sends a request to replicas of one epoch, and collects their replies until a quorum is
// reached. It hedges: if a replica fails or is slow, others are asked. One goroutine owns it.
type round struct {
	o               *register
	req             *wire.Request       // the request to send to replicas that are asked later
	unasked         []placement.Replica // replicas not asked yet
	reserve         []placement.Replica // replicas that fail their health checks; asked last
	failed          []placement.Replica // replicas whose request failed; retried at the next hedge
	diskFullReplies int                 // number of replies that refused the request for a full disk
	pending         int                 // replies that are still to come
	pendingMask     uint64              // bit i is set while a reply of o.replicas[i] is pending
	// skipSlowReplicas makes the round end with the result `rejected`, rather than wait for slow replicas or hedge.
	// It is set when the caller can start another round instead, usually because a replica has already reported a
	// newer record or ballot.
	skipSlowReplicas bool
	// slowReplicaWait is how long after its start the round keeps waiting for slow replicas, even if skipSlowReplicas
	// is set.
	slowReplicaWait time.Duration

	valueFrom string // the replica that alone was asked for the value, until it replies
	preempted bool   // a replica has refused the round's prepare

	// replies receives the replicas' replies, and errSlow from the timer, because waiting on one channel is cheaper
	// than on two. Its buffer never fills, since a replica is asked again only after it has replied.
	replies       chan wire.Reply
	timer         *time.Timer
	hedgeInterval time.Duration // time between hedges; doubles up to maxHedgeInterval

	began           time.Time
	gotReply        bool          // some replica has replied
	timerFiredFirst bool          // the hedge timer fired before any replica had replied
	hedgeDelay      time.Duration // the earliest hedge, as a time since the round began; set by the first reply

	isLate        bool      // the timer has fired
	askedLate     time.Time // when the round last sent a request since then
	askedLateMask uint64    // like pendingMask, for the replicas that were asked since then
}

// errSlow is the error of the pseudo-reply that a round's timer sends when it fires.
var errSlow = errors.New("replies are slow to come")

// newRound starts a round, reusing a pooled round if it can. The caller sends the first requests, and must call
// end. The round sends req to the replicas in unasked and reserve if the first replicas fail or are slow.
func (o *register) newRound(req *wire.Request, unasked, reserve []placement.Replica) *round {
	now := time.Now()
	wait := o.c.timing.hedgeAfter
	if req.Op == wire.OpRead { // a write that a near replica has refused doesn't wait for the far ones
		wait += o.distances.ToQuorum(len(o.replicas)-len(unasked)-len(reserve), o.replicas)
	}
	wait = min(wait, o.deadline.Sub(now))
	r, _ := o.c.rounds.Get().(*round)
	if r == nil || cap(r.replies) <= len(o.replicas) || !r.drainLateReplies(&o.c.fullDisks) {
		replies := make(chan wire.Reply, len(o.replicas)+1)
		slow := func() { replies <- wire.Reply{Err: errSlow} }
		r = &round{replies: replies, timer: time.AfterFunc(wait, slow)}
	} else {
		r.timer.Reset(wait)
	}
	*r = round{o: o, req: req, unasked: unasked, reserve: reserve, began: now,
		replies: r.replies, timer: r.timer, hedgeInterval: o.c.timing.hedgeAfter}
	o.overloaded = false
	return r
}

// end finishes the round without waiting for pending replies, and returns it to the pool. A round whose timer
// can't be stopped any more isn't reused, because the next operation could receive that timer's errSlow.
func (r *round) end() {
	rounds := &r.o.c.rounds
	if r.timer.Stop() {
		*r = round{pending: r.pending, began: r.began, replies: r.replies, timer: r.timer}
		rounds.Put(r)
	}
}

// drainLateReplies reports whether all replies to a pooled round's previous operation have arrived, and if so
// discards them. It first notes in fullDisks what they say about disk space, since a replica that always replies
// last reports a full disk only in such late replies.
func (r *round) drainLateReplies(fullDisks *fullDisks) bool {
	if len(r.replies) < r.pending {
		return false
	}
	for range r.pending {
		reply := <-r.replies
		fullDisks.note(&reply, r.began)
	}
	return true
}

func (r *round) send(replica placement.Replica, req *wire.Request) {
	r.pending++
	r.pendingMask |= r.replicaBit(replica.ID)
	if r.isLate {
		r.askedLate = time.Now()
		r.askedLateMask |= r.replicaBit(replica.ID)
	}
	r.o.c.peers.Send(replica.ID, replica.Addr, req, r.o.deadline, r.replies)
}

// replicaBit returns the bit that stands for node in r.pendingMask, or 0 if node isn't a replica.
func (r *round) replicaBit(node string) uint64 {
	for i := range r.o.replicas {
		if r.o.replicas[i].ID == node {
			return 1 << i
		}
	}
	return 0
}

// nextReply waits for the next reply, and hedges while it waits. Any result other than answered ends the round
// without a quorum. Before it returns tryAgain, it has done any backoff that is due, and has moved the operation to
// the latest known epoch.
func (r *round) nextReply() (wire.Reply, result) {
	for r.pending > 0 {
		reply := <-r.replies
		r.isLate = r.isLate || reply.Err == errSlow
		if r.isLate {
			r.noteLateReplicas()
		}
		if reply.Err != errSlow {
			r.pending--
			r.pendingMask &^= r.replicaBit(reply.Node)
			if !r.gotReply {
				r.noteFirstReply()
			}
			return reply, r.handleReply(&reply)
		}
		// The context is checked only when the timer fires. Selecting on it for every reply would cost more than
		// the work that is wasted on clients that have gone.
		left := time.Until(r.o.deadline)
		r.o.releasePermitIfStuck()
		switch {
		case left <= 0 || r.o.ctx.Err() != nil:
			r.noteTimeouts()
			return wire.Reply{}, gaveUp
		case r.skipSlowReplicas && time.Since(r.began) >= r.slowReplicaWait:
			return wire.Reply{}, rejected
		case !r.gotReply && r.pending > len(r.unasked)+len(r.reserve):
			// Don't hedge yet: no replica has replied, and the replicas not yet asked are too few to replace all
			// that were asked. When no replica replies, this process is probably the slow one, and more requests
			// would slow it further.
			r.timerFiredFirst = true
			r.timer.Reset(min(maxHedgeInterval, left))
			continue
		}
		if grace := r.hedgeDelay - time.Since(r.began); grace > 0 || len(r.replies) > 0 || r.awaitsNearValue() {
			r.timer.Reset(min(max(grace, time.Millisecond), left))
			continue
		}
		if r.sparesBusyDisks() {
			r.timer.Reset(min(r.o.c.timing.hedgeAfter, left))
			continue
		}
		r.hedgeInterval = min(2*r.hedgeInterval, maxHedgeInterval)
		r.timer.Reset(min(r.hedgeInterval, left))
		r.hedge()
	}
	return wire.Reply{}, r.endWithoutQuorum()
}

// noteFirstReply delays hedging after the round's first reply: the other replicas get as much time again as that
// reply took, up to maxHedgeGrace. A read also waits for a multiple of the usual first reply. In a busy cluster one
// quick reply is luck, and hedges would add to the load. One slow node doesn't delay first replies.
func (r *round) noteFirstReply() {
	took := time.Since(r.began)
	more := took
	if r.req.Op == wire.OpRead {
		usual := time.Duration(r.o.c.usualFirstReply.Load())
		sample := min(took, r.o.c.timing.maxHedgeGrace/4)             // one stall shall not put off hedges for long
		r.o.c.usualFirstReply.Store(int64(usual + (sample-usual)/16)) // a concurrent sample may be lost
		more = max(took, 4*usual-took)
	}
	more = min(more, r.o.c.timing.maxHedgeGrace)
	r.gotReply, r.hedgeDelay = true, took+more
	if r.timerFiredFirst && r.timer.Stop() { // if Stop fails, the timer has fired, and nextReply will reset it
		r.timer.Reset(min(more, time.Until(r.o.deadline)))
	}
}

// sparesBusyDisks is called when a hedge is due. It notes that the round's value is late, and reports whether to put off
// the hedge because the replicas that it would ask are late with values too. Versions come from memory, so the first
// reply says nothing about busy disks, and hedges would double their load. A node that sends nothing isn't waited for.
func (r *round) sparesBusyDisks() bool {
	if r.valueFrom == "" || len(r.unasked) == 0 {
		return false
	}
	c := r.o.c
	ttl := c.timing.maxHedgeGrace
	c.lateValues.add(r.valueFrom, ttl)
	for _, replica := range r.unasked {
		lateDuringRound := c.lateValues.hasAt(replica.ID, r.began.Add(ttl))
		if !lateDuringRound || !c.lateValues.has(replica.ID) {
			return false
		}
	}
	hasTime := time.Since(r.began) < min(time.Until(r.o.deadline), c.timing.timeout/2)
	return hasTime && c.peers.Unheard(r.valueFrom) < c.timing.maxHedgeGrace
}

// noteTimeouts marks the operation as timed out, and records an error for each replica that hasn't replied.
func (r *round) noteTimeouts() {
	r.o.timedOut = true
	for i, replica := range r.o.replicas {
		if r.pendingMask&(1<<i) != 0 {
			r.o.errs.add(nodeLate, replica.ID, "didn't answer in time")
		}
	}
}

// noteNodeState takes in what a reply says about its node. sent is when the request was sent.
func (c *Coordinator) noteNodeState(reply *wire.Reply, sent time.Time) {
	c.fullDisks.note(reply, sent)
	for stop := range reply.Response.Stops() {
		c.stops.note(reply.Node, stop)
	}
	if reply.Response.CaughtUp {
		c.catchingUp.add(reply.Node, catchingUpTTL)
	}
}

// handleReply updates the operation and the round from one reply. After a failure or a rejection it asks one more
// replica, if any is left. It returns answered unless the round has to end.
func (r *round) handleReply(reply *wire.Reply) result {
	o, resp := r.o, &reply.Response
	o.c.noteNodeState(reply, r.began)
	if resp.Status == wire.TooFarAhead && r.req.Op == wire.OpRead {
		// The replica refuses the ceiling of a Replace. Read again without a ceiling; Replace then writes by a
		// ballot.
		o.ceiling = record.Version{}
		return tryAgain
	}
	if resp.Status == wire.BelowCeiling && o.c.clock.TooFarAhead(resp.Version, r.req.Ballot) {
		resp.Status, resp.Detail = wire.TooFarAhead, "has had a clock that was too far ahead: see ringkv status"
	}
	o.tooFarAhead = o.tooFarAhead || resp.Status == wire.TooFarAhead
	switch resp.Status {
	case wire.OK:
		o.errs.clear(reply.Node)
		return answered
	case wire.OldEpoch:
		// An accept can't move to the new epoch, because its ballot ends with the old epoch. It keeps collecting
		// replies to learn its outcome.
		if r.req.Op != wire.OpAccept {
			return r.followEpoch(resp.ReplicaSet)
		}
	case wire.BelowCeiling: // only a prepare gets this status, and collectPromises handles it
	case wire.Rejected:
		o.contended, o.outbid = true, true
		if !o.preparedAt.IsZero() {
			o.ballotTime = max(time.Since(o.preparedAt), time.Millisecond)
		}
		if r.req.Op == wire.OpAccept && resp.Version.IsReservation() {
			// The reported version isn't a rival's ballot, but a bound that the replica has set itself. It is
			// either a ceiling, or the end of a range of ballots that the replica had reserved on disk: after a
			// crash, a replica treats that whole range as promised. Don't raise highestSeen to that bound. If the
			// bound still blocks the next prepare, the refusal reports it again, and a ballot above it follows.
			r.setSlowReplicaWait(resp.Version)
		} else {
			o.highestSeen = record.Later(o.highestSeen, resp.Version)
		}
	case wire.Overloaded:
		o.overloaded = true
	case wire.Full:
		r.diskFullReplies++
	default:
		backlog := errors.Is(reply.Err, wire.ErrBacklog)
		o.timedOut = o.timedOut || (backlog && !time.Now().Before(o.deadline))
		if backlog && errors.Is(reply.Err, wire.ErrNotSent) && o.isAlive(reply.Node, o.replicas) {
			o.overloaded = true // the queue to the node is full, and retries would keep it full
		} else {
			r.noteFailure(reply)
		}
	}
	o.errs.addReply(*reply)
	for _, list := range []*[]placement.Replica{&r.unasked, &r.reserve} {
		if len(*list) > 0 {
			r.send((*list)[0], r.req)
			*list = (*list)[1:]
			break
		}
	}
	return answered
}

// setSlowReplicaWait makes the round wait for slow replicas if the ceiling that a refusing replica has reported is
// more than record.MaxCeilingLead ahead of the local clock. The slow replicas may still complete the quorum,
// whereas a retry with a ballot above that ceiling would date the write in the future.
func (r *round) setSlowReplicaWait(ceiling record.Version) {
	r.slowReplicaWait = 0
	if ceiling.Moment().Sub(r.o.c.clock.Now()) > record.MaxCeilingLead {
		r.slowReplicaWait = min(r.o.c.timing.timeout, time.Until(r.o.deadline)) / 4
	}
}

// noteFailure queues the replica of a failed request for a retry at the next hedge. If the replica also fails its
// health check, and is unreachable or reports an internal failure, later rounds of the operation skip it.
func (r *round) noteFailure(reply *wire.Reply) {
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

// hedge sends the request to all replicas that could answer in place of the slow replicas. A replica that has failed is
// asked again only if there is time for its reply. Without that reply, the coordinator couldn't tell whether the
// replica has stored a write.
func (r *round) hedge() {
	if len(r.unasked) > 0 {
		r.o.c.opt.Metrics.hedges.Inc()
	}
	replicas := r.unasked
	r.unasked = nil
	// Once the interval between hedges has grown to its maximum, also ask the replicas that fail their Consul health
	// checks.
	if r.hedgeInterval == maxHedgeInterval {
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

// endWithoutQuorum ends a round in which too few replicas have answered. It backs off for a retry, unless the nodes
// are overloaded, or full disks have refused a value. Tombstones and prepares are retried on full disks, because
// compaction makes room for them.
func (r *round) endWithoutQuorum() result {
	if r.o.overloaded || (r.diskFullReplies > len(r.o.replicas)-r.o.quorumSize && r.req.Record.Exists()) {
		return gaveUp
	}
	return r.backOffForRetry()
}

// followEpoch moves the operation to the later replica set that a replica has reported, and returns tryAgain. If
// that set isn't later than the operation's own, it backs off instead.
func (r *round) followEpoch(later *placement.ReplicaSet) result {
	if later == nil || later.Epoch <= r.o.set.Epoch {
		return r.backOffForRetry()
	}
	r.o.refreshReplicaSet(later)
	return tryAgain
}

// backOffForRetry waits before the next round. It returns at once if a replica has refused the prepare of a
// transaction or a lock acquisition. A transaction backs off in Transact, after it has released its other keys. A
// lock acquisition waits, if it has to, in readBeforePrepare for a rival's ballot, or in nextBallot for a
// ceiling.
func (r *round) backOffForRetry() result {
	if r.req.Transaction && r.preempted {
		return tryAgain
	}
	return r.o.backOffForRetry()
}
