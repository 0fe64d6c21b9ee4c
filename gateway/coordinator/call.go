package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/internal/patience"
	"ringkv/hashring/poll"
)

// A call is what every operation has: its time, and what has gone wrong so far. A list needs no more. A
// register adds a key, and a proposal adds ballots. One goroutine owns it.
type call struct {
	c               *Coordinator
	ctx             context.Context
	began, deadline time.Time
	patient         bool // the call outlasts a stall: see stall.go
	contender

	errs       replicaErrors
	overloaded bool // a node has reported overload in this round, or its queue was full
	timedOut   bool // a round has ended at the deadline
	contended  bool // concurrent writes of the key have interfered
}

func (c *Coordinator) newCall(ctx context.Context) call {
	outlasts := patience.Of(ctx)
	o := call{c: c, ctx: ctx, began: time.Now(), patient: outlasts > 0}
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

// extendDeadline gives the operation at least so much time from a moment on, within its context's.
func (o *call) extendDeadline(from time.Time, timeout time.Duration) {
	if d := from.Add(timeout); d.After(o.deadline) {
		o.deadline = d
	}
	if d, ok := o.ctx.Deadline(); ok && d.Before(o.deadline) {
		o.deadline = d
	}
}

// allowToFinish gives a write that has been sent half a timeout from now, until restore is called.
// Without it, a write that got the latch at the last moment would end as unknown.
func (o *call) allowToFinish() (restore func()) {
	deadline := o.deadline
	o.extendDeadline(time.Now(), o.c.timing.finishWrite)
	return func() { o.deadline = deadline }
}

// consult asks the contention policy what to do.
func (o *call) consult(seen conflict) (action, time.Duration) {
	seen.left, seen.jitter = time.Until(o.deadline), o.c.opt.Random()
	return o.contender.next(&o.c.timing, seen)
}

// pauseList backs off before a list asks again, and reports whether it may.
func (o *call) pauseList() bool {
	if o.patient && o.c.stalled() { // each try looks at all slots, and has the other nodes read their pages
		return o.pauseInStall()
	}
	act, wait := o.consult(conflict{kind: missedQuorum})
	poll.Pause(o.ctx, wait)
	return act == retry && o.ctx.Err() == nil
}

// timing has the durations that follow from -timeout. Those that are a part of an operation's remaining
// time stand where they are used.
type timing struct {
	timeout, hedgeAfter time.Duration // see Options

	latchWait     time.Duration // longest wait for a key's latch: a ballot begun later could end as unknown
	finishWrite   time.Duration // what a write that has been sent gets in any case, so that it isn't left unknown
	resolvePause  time.Duration // between tries to resolve a write in doubt: the overload needs time to pass
	maxBackoff    time.Duration // leaves time for several tries
	nearDeadline  time.Duration // with less time left, a writer preempts nobody: all that waited would at once
	lastRead      time.Duration // with less, it stops reading: a read that timed out would blame the nodes
	maxHedgeGrace time.Duration // longest wait for other replicas after the first, so that a hedge can help
	maxBallotLead time.Duration // how far a ballot may lead a ceiling: its client has to wait for that time
	maxCeiling    time.Duration // how far ahead the ceiling of a Replace may lie: later locks wait for that time
	stallAfter    time.Duration // silence after which a node counts as stalled, and not as busy

	listRefetch   time.Duration // time that a list needs to ask again for values, rather than read each key
	slowListRound time.Duration // a longer round leaves so few tries that load is to blame for a failure
	feedWait      time.Duration // wait for a slow node's change feed, whose loss may cost a scan
	stragglerWait time.Duration // wait for a slow node whose answer spares a list many single reads
	placementWait time.Duration // wait for a placement that the nodes know, which spares a read of each slot
	sumAfter      time.Duration // age at which a tombstone is likely to be on all replicas, so that their sums agree
}

func newTiming(opt Options) timing {
	t := opt.Timeout
	return timing{timeout: t, hedgeAfter: opt.HedgeAfter,
		latchWait: t / 2, finishWrite: t / 2, resolvePause: t / 16, maxBackoff: t / 8, nearDeadline: t / 4,
		lastRead: t / 16, maxHedgeGrace: t / 8, maxBallotLead: t / 8, maxCeiling: t / 2, stallAfter: t / 4,
		listRefetch: t / 2, slowListRound: t / 8, feedWait: t / 4, stragglerWait: t / 2, placementWait: t / 16,
		sumAfter: t / 2}
}
