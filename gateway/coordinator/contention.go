package coordinator

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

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
		if r.c.hot.has(m.key) {
			return true
		}
	}
	return false
}

// lose notes that a try was in vain.
func (r *transactionRun) lose() {
	for _, m := range r.members {
		r.c.hot.add(m.key)
	}
}

// backOff waits after the nth try was preempted, and reports whether there is time for another.
func (r *transactionRun) backOff(n int) bool {
	r.lose()
	took := time.Millisecond
	for _, m := range r.members {
		m.releaseBarrier()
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
		if m.releaseBarrier(); !ok {
			return rec, errUnsettled
		}
		m.latch.publish(rec, began)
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

// A duel is what one operation's reads of a contended key have shown of other coordinators' ballots.
//
// A ballot commits only if no later one is prepared while it runs. Backoff alone can't leave such gaps
// between hundreds of coordinators, so nobody joins a duel: while ballots follow each other and the
// key stays the same, all wait, and the last ballot wins.
type duel struct {
	ballot, version record.Version // of the read before; zero unless the operation has yielded after it
}

// yields takes the highest ballot and the newest version that a read has found. It reports whether to
// wait and read again, rather than prepare.
//
// A ballot that is still there after a wait counts as abandoned. If the key has changed meanwhile, it is
// this operation's turn, or a busy coordinator could starve it. A patient operation claims no turn,
// and prepares only if the key is at rest or its ballot is abandoned.
func (d *duel) yields(ballot, version record.Version, patient bool) bool {
	before := *d
	*d = duel{}
	if !ballot.After(version) || ballot == before.ballot {
		return false
	}
	if !before.ballot.IsZero() && version != before.version && !patient {
		return false
	}
	*d = duel{ballot, version}
	return true
}

// contendedKeys remembers for a second the keys on which a ballot was preempted or changed nothing. Each key
// has one place, which another may take. It is safe for concurrent use.
type contendedKeys [256]atomic.Pointer[contendedKey]

type contendedKey struct {
	key string
	at  time.Time
	won bool // a write has succeeded since
}

func (ks *contendedKeys) place(key string) *atomic.Pointer[contendedKey] {
	return &ks[uint8(xxhash.Sum64String(key))]
}

func (ks *contendedKeys) has(key string) bool {
	k := ks.place(key).Load()
	return k != nil && k.key == key && time.Since(k.at) < time.Second
}

func (ks *contendedKeys) add(key string) { ks.place(key).Store(&contendedKey{key, time.Now(), false}) }

// won forgets a key at its second successful write in a row, so that a steady winner is spared the read.
func (ks *contendedKeys) won(key string) {
	if k := ks.place(key).Load(); k != nil && k.key == key && k.won {
		ks.place(key).Store(nil)
	} else if k != nil && k.key == key {
		ks.place(key).Store(&contendedKey{key, k.at, true})
	}
}
