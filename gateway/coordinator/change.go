package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/record"
)

// This file is compare-and-set as in CASPaxos (Rystsov, 2018). contention.go says when to try again.
//
//	prepare   a majority promises to refuse all below a ballot, and says what it holds
//	decide    f makes the new record from that: nothing else can be accepted below the ballot any more
//	accept    a quorum stores the record under the ballot
//
// Without a change, what was found is accepted once more before a client learns of it. One replica alone may
// have held it, and the next read would find something older.

// A Condition says whether a write may happen, given what is there: the record may not exist. It
// compares versions by Known, has no effects, and may be asked more than once.
type Condition func(present record.Record) bool

// PutIf is Put if the condition holds. Check and write are one step. Errors as for Put, and
// ErrPreconditionFailed.
func (c *Coordinator) PutIf(ctx context.Context, rec record.Record, holds Condition) (record.Version, error) {
	_, v, err := c.changeIf(ctx, rec, holds)
	return v, err
}

// DeleteIf is to Delete as PutIf is to Put.
func (c *Coordinator) DeleteIf(ctx context.Context, key string, holds Condition) (
	v record.Version, deleted bool, err error,
) {
	before, v, err := c.changeIf(ctx, record.Record{Key: key, Deleted: true}, holds)
	return v, before.Exists() && err == nil, err
}

func (c *Coordinator) changeIf(ctx context.Context, rec record.Record, holds Condition) (
	record.Record, record.Version, error,
) {
	ok := false
	before, after, err := c.Change(ctx, rec.Key, func(held record.Record) *record.Record {
		if ok = holds(held); !ok || rec.Deleted && !held.Exists() {
			return nil
		}
		return &rec
	})
	if err == nil && !ok {
		err = preconditionFailed(before)
	}
	return before, after.Version, err
}

// Change replaces what key holds by f of it, in one step. f returns nil for no change. It has no
// effects, and may be called more than once. Both records have the versions by which clients know
// them. If f gives its record an Origin, clients go on knowing the value by that version.
// If f gives it no Lock, the key keeps its lock: see record.LockAfterWrite.
func (c *Coordinator) Change(ctx context.Context, key string,
	f func(held record.Record) *record.Record) (before, after record.Record, err error) {
	return c.change(ctx, key, nil, f)
}

func (c *Coordinator) change(ctx context.Context, key string, intent *Intent,
	f func(held record.Record) *record.Record) (before, after record.Record, err error) {
	o, err := c.admit(ctx, c.writes, key)
	if err != nil {
		return before, after, err
	}
	defer o.leave()
	defer c.opt.Metrics.wrote(time.Now())
	p := o.propose(writer, intent)
	if p.checksOthers() {
		p.role = fencedWriter
	}
	if held, done, err := p.refuseIfFull(f); done {
		return held, held, err
	}
	defer p.awaitLead()
	return p.changeLatched(f, record.Version{})
}

// A changeFunc returns what is to replace a key's record, or nil for no change.
type changeFunc func(held record.Record) *record.Record

func preconditionFailed(present record.Record) error {
	e := &Error{Err: ErrPreconditionFailed, NoEffect: true,
		Detail: "no value is stored under this key"}
	if present.Exists() {
		e.Present = present.Known()
		e.Detail = "the condition doesn't hold for the stored value: its version is in ETag"
	}
	return e
}

// change replaces what the key holds by f of it, atomically. The result is floor or later. Errors are *Error.
func (p *proposal) change(f changeFunc, floor record.Version) (before, after record.Record, err error) {
	p.highestSeen = record.Later(p.highestSeen, floor)
	for {
		if held, done, err := p.readFirst(f, floor); done {
			return held, held, err
		}
		if before, err = p.prepare(); err == nil {
			after, err = p.decideAndAccept(before, f)
		}
		if err != errPreempted {
			return before, after, err
		}
	}
}

// decideAndAccept ends a ballot whose prepare has found before.
func (p *proposal) decideAndAccept(before record.Record, f changeFunc) (after record.Record, err error) {
	next := f(before)
	p.renewUnderOverload()
	switch {
	case next == nil && before.Version.IsZero() && p.tag != nil:
		p.tag = nil // the tombstone has no Origin, so history would take it for the client's delete
		return after, errPreempted
	case next == nil:
		p.c.hot.add(p.key)
		after = unchanged(before)
	case p.checksOthers() && !time.Now().Before(p.deadline): // no time to learn the outcome: only end the intent
		p.c.hot.add(p.key)
		p.timedOut = true
		_ = p.accept(new(unchanged(before)), p.ballot, true)
		return before, p.failed("reading the other keys of the transaction took too long")
	case p.ballot.HLC <= before.Version.HLC: // they would share a Consul index
		return after, errPreempted
	default:
		if after = *next; after.Lock == nil {
			after.Lock = before.LockAfterWrite(after.Deleted, p.c.clock.Now())
		}
	}
	if err = p.accept(&after, p.ballot, next == nil); err != nil {
		return after, err
	}
	if p.highestSeen = record.Later(p.highestSeen, p.ballot); next != nil {
		p.c.hot.won(p.key)
	}
	return after, nil
}

// readFirst reads a contended key until the contention policy says to prepare. It is done if the time is up, or
// if the read will do: it finds floor or a later version, and f changes nothing and checks no other keys.
func (p *proposal) readFirst(f changeFunc, floor record.Version) (held record.Record, done bool, err error) {
	for p.contended || p.c.hot.has(p.key) {
		if p.contended {
			p.c.hot.add(p.key)
		}
		read, err := p.readIfChosen()
		if err == nil && p.mayDecideOn(read.record) && !floor.After(read.record.Version) && f(read.record) == nil {
			p.c.hot.add(p.key)
			return read.record, true, nil
		}
		switch p.contend(conflict{kind: beforePrepare, ballot: p.openBallot(&read), version: read.record.Version}) {
		case takeBallot:
			return held, false, nil
		case giveUp:
			p.contended = true
			return held, true, p.failed("the key didn't come to rest at a quorum in time")
		}
	}
	return held, false, nil
}

// openBallot returns the highest ballot that is known above the record of a read, zero if there is none.
func (o *register) openBallot(read *found) (ballot record.Version) {
	if o.highestSeen.After(read.record.Version) {
		return o.highestSeen
	}
	return ballot
}

// Delete removes key, and returns the tombstone's version once W replicas hold it durably. deleted
// says whether there was a value. If there was none, Delete writes nothing. Errors as for Put.
func (c *Coordinator) Delete(ctx context.Context, key string) (v record.Version, deleted bool, err error) {
	o, err := c.admit(ctx, c.writes, key)
	if err != nil {
		return record.Version{}, false, err
	}
	defer o.leave()
	f, err := o.queryQuorum(versions)
	if err != nil {
		return record.Version{}, false, err
	}
	if !f.record.Pending().IsZero() { // only its transaction tells whether there is a value
		if f.record, err = o.read(versions, record.Version{}); err != nil {
			return record.Version{}, false, err
		}
	} else if !f.record.Exists() && f.isChosen(o.w) {
		return f.record.Version, false, nil
	}
	v, err = o.write(record.Record{Key: key, Deleted: true}, writeOptions{askedFirst: true})
	return v, f.record.Exists() && err == nil, err
}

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
	// lock is then certain to come before it. Reads wait longer for such an intent, so that the change has
	// time to ask Consul for its session.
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
