package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/internal/patience"
	"ringkv/hashring/poll"
)

// A call is the state that every operation has: its deadline, and the failures that it has met so far. A list uses
// a call directly. A register adds a key to a call, and a proposal adds ballots to a register. One goroutine owns a
// call.
type call struct {
	c               *Coordinator
	ctx             context.Context
	began, deadline time.Time
	patient         bool // the context asks to wait out a stall of the nodes, under a later deadline
	contender

	errs       replicaErrors
	overloaded bool // in the current round, a node reported overload or its send queue was full
	timedOut   bool // a round has ended at the deadline
	contended  bool // concurrent writes of the key have interfered with the operation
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

// allowToFinish extends the deadline to at least half a timeout from now, until restore is called. Without the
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
	poll.Pause(o.ctx, wait)
	return act == retry && o.ctx.Err() == nil
}

// timing holds the durations that are derived from Options.Timeout. Waits that are a fraction of an operation's
// remaining time are computed where they are used.
type timing struct {
	timeout, hedgeAfter time.Duration // Options.Timeout and Options.HedgeAfter

	// latchWait is the longest wait for a key's latch. A ballot that began later could end with an unknown outcome.
	latchWait time.Duration
	// writeGrace is the least time that a write gets once it is sent, so that its outcome becomes known.
	writeGrace time.Duration
	// resolvePause is the pause between tries to resolve a write in doubt, which lets an overload pass.
	resolvePause time.Duration
	// maxBackoff is the longest backoff after a preempted ballot. It leaves time for several tries.
	maxBackoff time.Duration
	// nearDeadline is the remaining time below which a yielding writer stops preempting active ballots. Otherwise
	// all waiting writers would preempt each other just before their deadlines.
	nearDeadline time.Duration
	// minReadTime is the remaining time below which a yielding writer gives up instead of reading the key again. A
	// read that timed out would wrongly blame the nodes.
	minReadTime time.Duration
	// maxHedgeGrace is the longest extra wait after a round's first reply before it hedges.
	maxHedgeGrace time.Duration
	// maxBallotLead is how far a ballot may be dated ahead of a ceiling. The client waits until that time has come.
	maxBallotLead time.Duration
	// maxCeiling is how far in the future the ceiling of a Replace may lie. Later locks wait until that time.
	maxCeiling time.Duration
	// stallAfter is how long a node must be silent to count as stalled rather than busy.
	stallAfter time.Duration

	// listRefetch is the remaining time that a list needs to fetch missing values by another round, rather than key
	// by key.
	listRefetch time.Duration
	// slowListRound is the duration of a list round above which a failure is blamed on load: few tries fit in.
	slowListRound time.Duration
	// feedWait is how long to wait for a slow node's change feed. Going on without the feed may cost a scan.
	feedWait time.Duration
	// stragglerWait is how long a list waits for a slow node whose answer saves many single-key reads.
	stragglerWait time.Duration
	// placementWait is how long a list waits for a placement that the nodes already know, which saves a read in
	// each moved slot.
	placementWait time.Duration
	// tombstoneSumAge is the age at which a tombstone is likely to be on all replicas, so that their sums of
	// tombstones agree.
	tombstoneSumAge time.Duration
}

func newTiming(opt Options) timing {
	t := opt.Timeout
	return timing{timeout: t, hedgeAfter: opt.HedgeAfter,
		latchWait: t / 2, writeGrace: t / 2, resolvePause: t / 16, maxBackoff: t / 8, nearDeadline: t / 4,
		minReadTime: t / 16, maxHedgeGrace: t / 8, maxBallotLead: t / 8, maxCeiling: t / 2, stallAfter: t / 4,
		listRefetch: t / 2, slowListRound: t / 8, feedWait: t / 4, stragglerWait: t / 2, placementWait: t / 16,
		tombstoneSumAge: t / 2}
}
