package coordinator

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/record"
	"ringkv/gateway/wire"
)

// This file decides transactions, and deals with those that other requests meet. A decision is a hidden key, and
// a Paxos register like any other, so a transaction has one verdict.
//
//   - Only its transaction writes it without a prepare, under the lowest ballot. Everybody else can only abort,
//     by a higher ballot. An abort without one could be followed by the commit.
//   - No read passes a pending record: it asks the decision. Otherwise it could return the old value of one key
//     after another read has returned the new value of another.
//   - The decision is deleted after the last pending record, or that record would count as aborted.

// commit writes the decision. After errPreempted the transaction has aborted.
func (o *register) commit(id record.Version, changes []byte) error {
	defer o.allowToFinish()()
	a := o.attempt(wire.OpAccept, record.Record{Key: o.key, Version: id, Derived: true, Value: changes,
		Lock: new(record.Lock)})
	res := a.run()
	switch {
	case res == committed:
		return nil
	case a.noEffect() && res == rejected:
		return errPreempted
	case a.noEffect():
		return a.failure(res)
	}
	failure := a.failure(unknown)
	o.extendDeadline(time.Now(), o.c.timing.finishWrite)
	switch verdict, _, err := o.settleDecision(id); {
	case err != nil:
	case verdict == record.Aborted:
		return errPreempted
	case verdict != record.Forgotten && o.w >= a.needs():
		return nil
	}
	return failure
}

// giveUp aborts a transaction that will never write its decision, so that nobody waits for that.
func (o *register) giveUp(id record.Version) { o.sendTombstone(id, record.BallotOf(id)) }

// discard deletes a committed decision that no key needs any more.
func (o *register) discard(id record.Version) { o.sendTombstone(o.c.clock.Stamp(id), id) }

// sendTombstone doesn't wait for the replicas: if it is lost, others do the same by a ballot.
func (o *register) sendTombstone(version, origin record.Version) {
	req := &wire.Request{Op: wire.OpAccept, ReplicaSet: o.set, Key: o.key, Base: origin,
		Record: record.Record{Key: o.key, Version: version, Origin: origin, Deleted: true, Derived: true}}
	replicas, _ := o.candidates()
	replies := make(chan wire.Reply, len(replicas))
	for _, replica := range replicas {
		o.c.peers.Send(replica.ID, replica.Addr, req, time.Now().Add(o.c.timing.timeout), replies)
	}
}

// settleDecision aborts the transaction unless it has committed, and returns the final verdict with the
// value of the decision. o is an operation on that.
func (o *register) settleDecision(id record.Version) (record.Verdict, []byte, error) {
	p := o.propose(writer, nil)
	p.tag = nil
	_, after, err := p.changeLatched(func(held record.Record) *record.Record {
		if record.VerdictOf(id, held) != record.Undecided {
			return nil
		}
		o.c.opt.Metrics.aborts.Inc()
		return &record.Record{Deleted: true, Origin: record.BallotOf(id)}
	}, id)
	return record.VerdictOf(id, after), after.Value, err
}

// readDecision returns the verdict that a quorum has, Undecided if there is none. It takes no ballot.
func (o *register) readDecision(id record.Version) (record.Verdict, []byte, error) {
	f, err := o.queryQuorum(allValues)
	if err != nil || !f.isChosen(o.w) {
		return record.Undecided, nil, err
	}
	return record.VerdictOf(id, f.record), f.record.Value, nil
}

// isDecided reports whether a quorum is known to have the verdict of a transaction.
func (c *Coordinator) isDecided(ctx context.Context, id record.Version) bool {
	o, err := c.begin(ctx, record.DecisionKey(id))
	if err != nil {
		return false
	}
	verdict, _, _ := o.readDecision(id) // it is Undecided after an error
	return verdict != record.Undecided
}

// Outcome returns the verdict of a transaction, which is never Undecided: it waits a moment for one that
// is under way, and then aborts it. If the verdict is Committed, it also returns the new records by key.
func (c *Coordinator) Outcome(ctx context.Context, id record.Version) (
	record.Verdict, map[string]record.Record, error,
) {
	if last := c.transactions.committed.Load(); last != nil && last.id == id {
		return record.Committed, last.changes, nil
	}
	o, err := c.begin(ctx, record.DecisionKey(id))
	if err != nil {
		return record.Undecided, nil, err
	}
	verdict, value, err := o.readDecision(id)
	for err == nil && verdict == record.Undecided {
		if o.contend(conflict{kind: undecided, txn: o.meet(record.BallotOf(id))}) == retry {
			verdict, value, err = o.readDecision(id)
		} else {
			verdict, value, err = o.settleDecision(id)
		}
	}
	if e, ok := err.(*Error); ok {
		return record.Undecided, nil, &Error{Err: e.Err, NoEffect: true,
			Detail: "the key is in a transaction whose outcome can't be read: " + e.Detail}
	}
	if err != nil || verdict != record.Committed {
		return verdict, nil, err
	}
	changes, err := record.DecodeChanges(id, value)
	if len(changes) > 2 {
		c.transactions.committed.Store(&committedTxn{id, changes})
	}
	return verdict, changes, err
}

// resolve returns what rec, which a ballot has found, stands for. It returns errPreempted if the key has
// to be read again.
func (p *proposal) resolve(rec record.Record) (record.Record, error) {
	id := rec.Pending()
	if id.IsZero() {
		return rec, nil
	}
	// The decision of a commit outlasts its pending records. So a record that is still pending belongs to an abort.
	if rec.Key = p.key; id == p.forgotten {
		return rec.Resolved(nil), nil
	}
	p.leave()
	verdict, changes, err := p.c.Outcome(p.ctx, id)
	if err == nil && (verdict == record.Finished || verdict == record.Forgotten) {
		p.forgotten, err = id, errPreempted
	}
	return rec.Resolved(changes), err
}

// transactionIn describes the transaction that a read has found in its way, if any. A read that bypasses the
// latch doesn't wait for a transaction's intent either, whose owner may be waiting for the caller's.
func (o *register) transactionIn(f *found) (txn txnConflict) {
	if id := f.record.Pending(); !id.IsZero() {
		txn = o.meet(record.Later(f.transaction, record.BallotOf(id)))
		txn.pending = id
	} else if f.transaction.After(f.record.Version) && f.transaction != o.ownIntent {
		txn = o.meet(f.transaction)
		txn.intent = !o.bypassLatch
	}
	return txn
}

// meet says how long the transaction with that ballot has been in the way.
func (o *register) meet(ballot record.Version) txnConflict {
	if o.met == nil || o.met.ballot != ballot {
		o.met = o.c.transactions.see(ballot)
	}
	return txnConflict{waited: time.Since(o.met.at), age: time.Since(ballot.Time())}
}

// Settle makes sure that a quorum holds a record of key at or above floor that isn't pending. With the
// ID of a transaction as floor, no later read finds the key pending on that.
func (c *Coordinator) Settle(ctx context.Context, key string, floor record.Version) error {
	_, err := c.get(ctx, key, getOptions{floor: floor})
	return err
}

// Finish ends a transaction that its gateway has left: it aborts it, or stores its new values. Then it
// deletes the decision.
func (c *Coordinator) Finish(ctx context.Context, id record.Version) error {
	o, err := c.begin(ctx, record.DecisionKey(id))
	if err != nil {
		return err
	}
	verdict, value, err := o.settleDecision(id)
	if err != nil || verdict != record.Committed {
		return err
	}
	changes, err := record.DecodeChanges(id, value)
	if err != nil {
		return err
	}
	var keys errgroup.Group
	keys.SetLimit(listReads)
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		keys.Go(func() error { return c.Settle(ctx, key, id) })
	}
	if err := keys.Wait(); err != nil {
		return err
	}
	_, _, err = c.Change(ctx, o.key, func(held record.Record) *record.Record {
		if !held.Exists() {
			return nil
		}
		return &record.Record{Deleted: true, Origin: id}
	})
	return err
}

// seenTransactions is what a coordinator remembers of the transactions that its requests have met, so that a
// list of a thousand keys waits for one only once, and reads its decision only once.
type seenTransactions struct {
	first     [256]atomic.Pointer[firstSeen] // each has one place, which another may take
	committed atomic.Pointer[committedTxn]   // the last one with more than two keys
}

// firstSeen is when the transaction with a ballot was first in the way.
type firstSeen struct {
	ballot record.Version
	at     time.Time
}

type committedTxn struct {
	id      record.Version
	changes map[string]record.Record
}

func (t *seenTransactions) see(ballot record.Version) *firstSeen {
	place := &t.first[(ballot.HLC^ballot.Writer)*0x9e3779b97f4a7c15>>56] // Fibonacci hashing
	seen := place.Load()
	if seen == nil || seen.ballot != ballot {
		seen = &firstSeen{ballot, time.Now()}
		place.Store(seen)
	}
	return seen
}
