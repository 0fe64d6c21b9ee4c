package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

// A Condition says whether a write may happen, given what is there: the record may not exist. It
// compares versions by Known, has no effects, and may be asked more than once.
type Condition func(present record.Record) bool

// PutIf is Put if the condition holds. Check and write are one step. Errors as for Put, and
// ErrPreconditionFailed.
func (c *Coordinator) PutIf(ctx context.Context, rec record.Record, holds Condition) (
	record.Version, error,
) {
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
	o.intent, o.role = intent, writer
	if o.checksOthers() {
		o.role = fencedWriter
	}
	defer o.awaitLead()
	return o.changeLatched(f, record.Version{})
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

// change replaces what the key holds by f of it, in one step: compare-and-set as in CASPaxos
// (Rystsov, 2018). f returns nil for no change. Errors are *Error. The operation has the key's
// latch: see changeLatched.
//
// First, a quorum promises a ballot, which is a version: it refuses everything below from now on.
// What the quorum holds is what is there, since nothing else can be accepted any more. Then the
// replicas accept f of that under the ballot.
//
// Without a change they accept what is there once more. Only then may a client learn of it: one
// replica alone may have held it, and the next read would find something older.
//
// If other writes are in the way, a ballot would preempt theirs or leave them in doubt. So change
// first tries a plain read, which will do if it finds floor or a later version, and f changes nothing
// and checks no other keys. Otherwise the contention policy says when to prepare.
func (o *operation) change(
	f func(held record.Record) *record.Record, floor record.Version,
) (before, after record.Record, err error) {
	o.above = record.Later(o.above, floor)
	defer func(author record.Author) { o.author = author }(o.author)
	for {
		if o.contended {
			o.c.hot.add(o.key)
		}
		if o.contended || o.c.hot.has(o.key) {
			read, ok := o.readIfChosen()
			rec := read.record
			if ok && !o.checksOthers() && !floor.After(rec.Version) && f(rec) == nil {
				o.c.hot.add(o.key)
				return rec, rec, nil
			}
			seen := conflict{kind: beforePrepare, version: rec.Version}
			if o.above.After(rec.Version) {
				seen.ballot = o.above
			}
			switch o.contend(seen) {
			case giveUp:
				o.contended = true
				return before, after, o.failed("the key didn't come to rest at a quorum in time")
			case retry:
				continue
			}
		}
		found, err := o.queryQuorum(promise)
		if err == errPreempted {
			continue
		}
		if err != nil {
			return before, after, err
		}
		if before, err = o.resolve(found.record); err == errPreempted && time.Now().Before(o.deadline) {
			continue
		} else if err == errPreempted {
			return before, after, o.failed("a transaction on the key took too long")
		} else if err != nil {
			return before, after, err
		}
		next := f(before)
		o.renewUnderOverload()
		late := o.checksOthers() && next != nil && !time.Now().Before(o.deadline)
		if late { // there is no time to find out what becomes of the write, but the intent has to end
			next, o.timedOut = nil, true
		}
		if next != nil && found.ballot.HLC <= before.Version.HLC { // they would share a Consul index
			continue
		}
		if next == nil && before.Version.IsZero() && o.author != nil && !late {
			o.author = nil // the tombstone has no Origin, so history would take it for the client's delete
			continue
		}
		if next != nil {
			if after = *next; after.Lock == nil {
				after.Lock = before.LockAfterWrite(after.Deleted, o.c.clock.Now())
			}
		} else { // clients know a value by its first version, however often it is stored again
			o.c.hot.add(o.key)
			after = before
			after.Origin, after.Deleted = before.Known(), !before.Exists()
		}
		after.Key, after.Version, after.Derived = o.key, found.ballot, true
		a := o.attempt(wire.OpAccept, after)
		a.restoring, a.parent = next == nil, lineage.ParentOf(found.record)
		res := a.run()
		if late {
			return before, before, o.failed("reading the other keys of the transaction took too long")
		}
		if res == committed && next != nil {
			o.c.hot.won(o.key)
		}
		if res == committed {
			o.above = record.Later(o.above, after.Version)
			return before, after, nil
		}
		if res != rejected || o.pause() != again {
			return before, after, a.failure(res)
		}
	}
}

// Delete removes key, and returns the tombstone's version once W replicas hold it durably. deleted
// says whether there was a value. If there was none, Delete writes nothing. Errors as for Put.
func (c *Coordinator) Delete(ctx context.Context, key string) (
	v record.Version, deleted bool, err error,
) {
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
	v, err = o.write(record.Record{Key: key, Deleted: true}, true)
	return v, f.record.Exists() && err == nil, err
}
