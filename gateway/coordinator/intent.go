package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/record"
	"ringkv/hashring/poll"
)

// An Intent says why a change needs a ballot that no read may pass. Take "if session s holds lock,
// set k", by which a leader fences its writes:
//
//	prepare 8, as an intent   the replicas of k refuse all below 8, and don't count for reads of k
//	read lock                 an ordinary read: s holds it. The write takes effect here
//	accept k at 8
//
// If the gateway freezes before the last line, the next leader's read of k meets the intent, waits a
// moment, and takes ballot 9. So the write shows in that read, or never.
type Intent struct {
	// Checks says that the change depends on other keys, which it reads with ReadOptions.UnderIntent.
	Checks bool
	// Locking says that the change may acquire the key's lock. A Replace whose read doesn't show the
	// lock is then certain to come before it.
	Locking bool
}

// ChangeWithIntent is Change under an intent, for which all nodes must speak wire.LocksVersion. If f
// fails, nothing is changed and its error is returned.
func (c *Coordinator) ChangeWithIntent(ctx context.Context, key string, intent Intent,
	f func(held record.Record) (*record.Record, error)) (before, after record.Record, err error) {
	var failed error
	before, after, err = c.change(ctx, key, &intent, func(held record.Record) (next *record.Record) {
		if next, failed = f(held); failed != nil {
			return nil // storing the record again ends the intent
		}
		return next
	})
	if failed != nil {
		err = failed
	}
	return before, after, err
}

// checksOthers reports whether the operation's change reads other keys. Only its own ballot will do
// then, since the key must be at rest meanwhile.
func (o *operation) checksOthers() bool { return o.intent != nil && o.intent.Checks }

// nextBallot returns the ballot for the next prepare, and the version that it follows.
//
// If a ceiling was in the way, the ballot leads it by more than a try takes, since in a busy slot it
// rises all the time. A node that has just restarted has one in the future. The operation first waits
// for that time, or its write would be dated ahead.
func (o *operation) nextBallot() (ballot, base record.Version) {
	if !o.transaction.IsZero() {
		return o.transaction, o.above
	}
	if o.barrier.IsZero() {
		return o.c.clock.Stamp(o.above).By(o.author), o.above
	}
	ahead := min(3*time.Since(o.prepared), o.c.timing.maxBallotLead)
	if wait := o.barrier.Moment().Sub(o.c.clock.Now()); wait > 0 && wait <= record.MaxCeilingLead &&
		!o.waitedOut {
		o.waitedOut = true
		poll.Pause(o.ctx, min(wait, time.Until(o.deadline)/2))
	}
	base, o.barrier = record.Later(o.above, record.At(o.barrier.Moment().Add(ahead))), record.Version{}
	o.led = o.c.clock.Stamp(base).By(o.author)
	return o.led, base
}

// awaitLead is the commit wait of an operation whose ballot has led a ceiling. So its client is answered
// only once the time of its version has come, provided that clocks agree.
func (o *operation) awaitLead() {
	if o.led.IsZero() {
		return
	}
	if wait := o.led.Moment().Sub(o.c.clock.Now()); wait > 0 && wait <= record.MaxCeilingLead+o.c.timing.maxBallotLead {
		o.leave()
		poll.Pause(o.ctx, wait)
	}
}
