package coordinator

import (
	"context"
	"time"

	"ringkv/hashring/poll"
)

// A call is what every operation has: its time, and what has gone wrong so far. A list needs no more. A
// register adds a key, and a proposal adds ballots. One goroutine owns it.
type call struct {
	c               *Coordinator
	ctx             context.Context
	began, deadline time.Time
	contender

	errs       replicaErrors
	overloaded bool // a node has reported overload in this round, or its queue was full
	timedOut   bool // a round has ended at the deadline
	contended  bool // concurrent writes of the key have interfered
}

func (c *Coordinator) newCall(ctx context.Context) call {
	o := call{c: c, ctx: ctx, began: time.Now()}
	o.extendDeadline(o.began, c.timing.timeout)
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
	act, wait := o.consult(conflict{kind: missedQuorum})
	poll.Pause(o.ctx, wait)
	return act == retry && o.ctx.Err() == nil
}
