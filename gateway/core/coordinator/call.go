package coordinator

import (
	"context"
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/distance"
)

// A call is the state that every operation has: its deadline, and the failures that it has met so far. A list uses
// a call directly. A register adds a key to a call, and a proposal adds ballots to a register. One goroutine owns a
// call.
type call struct {
	c               *Coordinator
	ctx             context.Context
	began, deadline time.Time
	patient         bool            // the context asks the operation to wait out a stall of the nodes, so its deadline is later
	distances       *distance.Table // as of began
	contender

	errs       replicaErrors
	overloaded bool // in the current round, a node reported overload or its send queue was full
	timedOut   bool // a round has ended at the deadline
	contended  bool // concurrent writes of the key have interfered with the operation
}

func (c *Coordinator) newCall(ctx context.Context) call {
	outlasts := StallTimeout(ctx)
	o := call{c: c, ctx: ctx, began: time.Now(), patient: outlasts > 0}
	o.distances = c.distances.Table(c.view(), o.began)
	o.extendDeadline(o.began, max(c.timing.timeout, outlasts))
	return o
}

// beginList starts an operation on many keys.
func (c *Coordinator) beginList(ctx context.Context) (*call, error) {
	if view := c.view(); view == nil || len(view.Replicas(0)) == 0 {
		return nil, noRing()
	}
	return new(c.newCall(ctx)), nil
}

func noRing() error {
	return &Error{Err: ErrNoRing, NoEffect: true,
		Detail: "no nodes are known yet: wait until they pass checks, or see /health-check"}
}

// extendDeadline moves the operation's deadline to from+timeout if that is later. The deadline never exceeds the
// deadline of the operation's context.
func (o *call) extendDeadline(from time.Time, timeout time.Duration) {
	if d := from.Add(timeout); d.After(o.deadline) {
		o.deadline = d
	}
	if d, ok := o.ctx.Deadline(); ok && d.Before(o.deadline) {
		o.deadline = d
	}
}

// allowToFinish extends the deadline to at least half of Options.Timeout from now, until restore is called. Without the
// extension, a write that got the key's latch at the last moment would end with an unknown outcome.
func (o *call) allowToFinish() (restore func()) {
	deadline := o.deadline
	o.extendDeadline(time.Now(), o.c.timing.writeGrace)
	return func() { o.deadline = deadline }
}

// consultPolicy asks the contention policy what to do about a conflict, and how long to wait before a retry.
func (o *call) consultPolicy(seen conflict) (action, time.Duration) {
	seen.timeLeft, seen.jitter = time.Until(o.deadline), o.c.opt.Random()
	return o.contender.next(&o.c.timing, seen)
}

// backOffList waits before a list asks the nodes again, and reports whether there is time for another try.
func (o *call) backOffList() bool {
	if o.patient && o.c.stalled() {
		// Wait longer during a stall: each try checks all slots, and makes the healthy nodes read their pages
		// again.
		return o.backOffInStall()
	}
	act, wait := o.consultPolicy(conflict{kind: missedQuorum})
	o.pause(reqtrace.Quorum, wait)
	return act == retry && o.ctx.Err() == nil
}

// timing holds the durations that are derived from Options.Timeout. Waits that are a fraction of an operation's
// remaining time are computed where they are used. Only hedgeAfter is as short as a round trip between zones, so its users
// add the distance. The others divide the client's time, and -timeout has to be ten round trips or more.
//
// This package's constants of a second or more needn't follow the distance: they bound a queue, or say how long a hint
// about a node or key is kept.
type timing struct {
	timeout    time.Duration // limits a whole operation, with all its rounds
	hedgeAfter time.Duration // how long a round waits for a replica before it asks another

	// latchWait is the longest that a writer waits for a key's latch, unless it may wait out a stall. After a
	// longer wait, the writer's ballot could run into the deadline, and end with an unknown outcome.
	latchWait time.Duration
	// writeGrace is the least time that an accept gets for its replies, so that its outcome becomes known. Each
	// try to resolve a write in doubt gets as much. See allowToFinish.
	writeGrace time.Duration
	// resolvePause is the pause between tries to learn whether a write has taken effect. It lets an overload pass.
	resolvePause time.Duration
	// maxBackoff limits the backoff after a preempted ballot, before jitter is applied. It leaves time for
	// several tries.
	maxBackoff time.Duration
	// nearDeadline is the remaining time below which a writer that waits for other gateways' ballots preempts
	// only a ballot that seems abandoned. Otherwise all waiting writers would preempt each other just before
	// their deadlines.
	nearDeadline time.Duration
	// minReadTime is the remaining time below which a writer that waits for other gateways' ballots gives up, instead
	// of reading the key again. If that read timed out, the error would wrongly blame the nodes.
	minReadTime time.Duration
	// maxHedgeGrace is the longest extra wait after a round's first reply before the round hedges. It leaves time
	// for the hedge to help.
	maxHedgeGrace time.Duration
	// After replicas have refused a ballot for being below their ceiling, the next ballot is dated later than that
	// ceiling. maxBallotLead limits how much later. A larger lead adds latency, because the client's response waits
	// until the clock reaches the ballot's time.
	maxBallotLead time.Duration
	// maxCeiling is how far in the future the ceiling of a Replace may lie. Lock acquisitions in the same slot have to
	// wait until that time.
	maxCeiling time.Duration
	// batchWait is how long a batch of ballots waits for its quorums. Its keys then go on one by one, with hedges.
	batchWait time.Duration
	// stallAfter is how long a node must be silent to count as stalled rather than busy.
	stallAfter time.Duration

	// listRefetch is the time that a list must have left to ask all nodes again for values that the first answers
	// lacked. With less time left, the list returns those keys without their values, which the caller reads one by one.
	listRefetch time.Duration
	// slowListRound is how long one try of a list may take before its failure is reported as overload. Tries that are
	// this slow leave time for only a few retries.
	slowListRound time.Duration
	// feedWait is how long to wait for a slow node's feed of changed keys. Without that feed, a cached folder may have
	// to be listed again in full. A silent node isn't waited for if the others can answer.
	feedWait time.Duration
	// stragglerWait is how long a list waits for a slow node if the other nodes disagree on many keys. The slow node's
	// answer can settle those keys, which the list would otherwise read one by one.
	stragglerWait time.Duration
	// placementWait is how long a list waits for this process to learn of a newer placement that the nodes already
	// have. Without that placement, the list needs a read in each moved slot to find its replicas.
	placementWait time.Duration
	// tombstoneSumAge is how old a tombstone must be to have probably reached all replicas. When nodes answer a
	// list request, they send a checksum in place of tombstones that are older than this.
	tombstoneSumAge time.Duration
}

func newTiming(opt Options) timing {
	t := opt.Timeout
	return timing{timeout: t, hedgeAfter: opt.HedgeAfter,
		latchWait: t / 2, writeGrace: t / 2, resolvePause: t / 16, maxBackoff: t / 8, nearDeadline: t / 4,
		minReadTime: t / 16, maxHedgeGrace: t / 8, maxBallotLead: t / 8, maxCeiling: t / 2, stallAfter: t / 4,
		listRefetch: t / 2, slowListRound: t / 8, feedWait: t / 4, stragglerWait: t / 2, placementWait: t / 16,
		tombstoneSumAge: t / 2, batchWait: t / 2}
}
