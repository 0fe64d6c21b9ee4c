package coordinator

import (
	"errors"
	"time"

	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// This file keeps the transactions of different coordinators from aborting each other. A prepare voids
// the intents before it, and a transaction needs its own for two fsyncs. So on keys that are contended, a
// transaction reads first: that waits for those under way, and a condition that fails costs no ballot.

// maxReadFirst is the most keys for which that is worth it.
const maxReadFirst = 16

var errUnsettled = errors.New("a key is not at rest")

// isHot reports whether some key has lately been contended.
func (r *transactionRun) isHot() bool {
	for _, m := range r.members {
		if r.c.hot.Has(m.key) {
			return true
		}
	}
	return false
}

// lose notes that a try was in vain.
func (r *transactionRun) lose() {
	for _, m := range r.members {
		r.c.hot.Lose(m.key)
	}
}

// backOff waits after the nth try was preempted, and reports whether there is time for another.
func (r *transactionRun) backOff(n int) bool {
	r.lose()
	took := time.Millisecond
	for _, m := range r.members {
		m.openGate()
		took = max(took, m.ballotTime)
	}
	wait := time.Duration(r.c.opt.Random() * float64(min(took<<min(n, 10), r.c.timing.maxBackoff)))
	if time.Until(r.members[0].deadline) < wait+r.c.timing.hedgeAfter {
		return false
	}
	poll.Pause(r.ctx, wait)
	return r.ctx.Err() == nil
}

// readFirst waits until the keys are at rest. It reports whether the transaction is done, because it
// changes nothing of what they hold.
func (r *transactionRun) readFirst() (done bool, err error) {
	if len(r.members) > maxReadFirst || !r.isHot() {
		return false, nil
	}
	defer r.free()
	// Others must not keep it waiting for ever: after a while it preempts them.
	until := time.Now().Add(time.Until(r.members[0].deadline) / 4)
	read := func(m *member) (record.Record, error) {
		defer func(deadline time.Time) { m.deadline, m.timedOut = deadline, false }(m.deadline)
		m.deadline, m.ballotTime, m.pauses = until, 0, 0
		began := time.Now()
		rec, ok := m.peek(true)
		if m.openGate(); !ok {
			return rec, errUnsettled
		}
		m.joined.Publish(rec, began)
		return rec, nil
	}
	if r.each(false, func(m *member) (err error) {
		if m.old, err = read(m); err != nil {
			return err
		}
		m.old.Key = m.key
		return r.hold(m.old)
	}) != nil {
		return false, nil
	}
	if changes, err := r.Decide(r.olds()); err != nil || len(changes) > 0 {
		return err != nil, err
	}
	r.lose()
	// The keys have held these records while Decide read others only if they still do.
	return r.each(false, func(m *member) error {
		if rec, err := read(m); err != nil || rec.Known() != m.old.Known() {
			return errUnsettled
		}
		return nil
	}) == nil, nil
}
