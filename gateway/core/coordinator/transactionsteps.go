package coordinator

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file runs a step of a transaction on all of its keys, as one batch. A key that doesn't simply get its quorum there
// repeats the step alone, under the same ballot. So batches change only the messages, and not the protocol.

// prepareAll places the transaction's intent on all keys, and saves their current records.
func (r *transactionRun) prepareAll(id, base record.Version) error {
	// A small transaction on contended keys is likely to be preempted, which it would learn one round trip later in a batch.
	r.usesBatches = len(r.members) > maxReadFirst || !slices.ContainsFunc(r.members, r.isHot)
	parts := make([]part, 0, len(r.members))
	requests := make([]wire.Request, len(r.members))
	now := time.Now()
	for i, m := range r.members {
		m.beginTry(id, base)
		if need := majority(len(m.replicas)); r.usesBatches && m.mayBatch(need) {
			m.acquireBarrier()
			m.preparedAt = now
			requests[i] = m.prepareRequest(base)
			parts = append(parts, m.newPart(&requests[i], need))
			m.batched = &parts[len(parts)-1]
		}
	}
	r.c.runBatch(r.members[0].ctx, wire.OpPrepareBatch, parts, forQuorums)
	var begun, untouched []*member
	for _, m := range r.members {
		p := m.batched
		m.batched = nil
		switch {
		case p == nil || (!p.hasQuorum() && (p.lacksRoom || !p.isAnswered())):
			untouched = append(untouched, m)
		case !p.isPromised() || p.found.collided || !p.found.record.Pending().IsZero():
			begun = append(begun, m)
		default:
			m.takePromise(p)
			m.err = cmp.Or(r.chargeOldValue(p.found.record), r.noteOld(m, id, p.found.record))
		}
	}
	prepare := func(m *member) error { return r.prepare(m, id) }
	// Some replicas may have the intents of these keys. None is skipped, since ending an intent needs the key's promise.
	r.forEach(begun, everyMember, prepare)
	if err := r.firstError(); err != nil {
		return err
	}
	r.forEach(untouched, firstBatchAhead, prepare)
	return r.firstError()
}

// beginTry resets what the transaction's last try has left in m.
func (m *member) beginTry(id, base record.Version) {
	m.refreshReplicaSet(nil)
	m.ballot, m.highestSeen = record.BallotOf(id), base
	m.contended, m.blockingCeiling, m.ballotTime = false, record.Version{}, 0
	m.err = nil
}

// takePromise notes what proposal.prepare would, after a batch has got the promise.
func (m *member) takePromise(p *part) {
	m.c.opt.Metrics.ballots.Inc()
	m.promisedIn, m.parent = p.req.ReplicaSet, lineage.ParentOf(p.found.record)
	m.highestSeen = record.Later(m.highestSeen, p.found.record.Version)
	m.reindexed = record.Version{}
}

// prepare places the transaction's intent on the key of m alone.
func (r *transactionRun) prepare(m *member, id record.Version) error {
	held, err := m.prepare()
	if err != nil {
		return err
	}
	if err := r.chargeOldValue(held); err != nil {
		// Clear promisedIn, so that storeAll skips this key, and its intent stays until another request preempts
		// it. Ending the intent would mean storing the old value again, which doesn't fit into the memory limits.
		m.promisedIn = nil
		return err
	}
	return r.noteOld(m, id, held)
}

// noteOld saves the record that the prepare of m has found. It returns an error if the try can't go on.
func (r *transactionRun) noteOld(m *member, id record.Version, held record.Record) error {
	m.old = unchangedCopy(held)
	m.old.Key = m.key
	// A Consul index is derived from a version's time. Retry with a later transaction ID, or the old and the new value
	// could have the same index.
	if id.HLC <= m.old.Version.HLC {
		return errPreempted
	}
	// The promises may be the first news of full disks. Let refuseIfFull decide before any value is stored.
	if !r.roomChecked && r.mayLackRoom(m) && len(r.members) > firstFetchKeys {
		return errPreempted
	}
	return nil
}

// storeAll has a quorum accept a record of each key, under the transaction's ballot or its commit version. The ballot's
// promise covers both, since no version lies between them. It skips the keys that have no promise, or for which next
// returns false.
//
// It doesn't matter whether a rejected accept took effect: before the decision, the record has the key's old value, and
// after it, the value that readers would get from the decision anyway.
func (r *transactionRun) storeAll(how eachMode, version record.Version, next func(*member) (record.Record, bool)) error {
	parts := make([]part, 0, len(r.members))
	requests := make([]wire.Request, len(r.members))
	var alone []*member
	for i, m := range r.members {
		m.err = nil
		rec, stores := next(m)
		if !stores || m.promisedIn == nil {
			continue
		}
		rec.Key = m.key
		requests[i] = acceptOf(&rec, version)
		m.next = &requests[i].Record
		if !r.usesBatches || len(rec.Value) > MaxBatchedValue || !m.promisedIn.Equal(m.set) || !m.mayBatch(m.quorumSize) {
			alone = append(alone, m)
			continue
		}
		requests[i].Base, requests[i].Parent = m.highestSeen, m.parent
		parts = append(parts, m.newPart(&requests[i], m.quorumSize))
		m.batched = &parts[len(parts)-1]
	}
	var beside sync.WaitGroup
	if len(alone) > 0 {
		beside.Go(func() { r.forEach(alone, how, (*member).store) })
	}
	r.c.runBatch(r.members[0].ctx, wire.OpAcceptBatch, parts, forQuorums)
	beside.Wait()
	var unfinished []*member
	for _, m := range r.members {
		switch {
		case m.batched == nil:
		case m.batched.hasQuorum():
			m.batched = nil
			m.noteChosen(version)
			m.noteStored(nil)
		default:
			unfinished = append(unfinished, m)
		}
	}
	// None may be skipped, since a rewrite that has missed its quorum needs a void.
	r.forEach(unfinished, everyMember, (*member).store)
	return r.firstError()
}

// store has a quorum accept m.next.
func (m *member) store() error {
	rec := *m.next // a request that is still queued may share m.next
	err := m.accept(&rec, rec.Version, true)
	m.noteStored(err)
	return err
}

func (m *member) noteStored(err error) {
	m.parent = lineage.ParentOf(*m.next)
	if err == nil && m.next.Pending().IsZero() {
		m.latch.publish(*m.next, m.preparedAt)
	}
}

// oldRecord is an argument of storeAll that stores the old records again, which only ends their intents.
func oldRecord(m *member) (record.Record, bool) { return m.old, true }
