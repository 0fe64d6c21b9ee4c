package coordinator

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringkv/hashring/protocol/record"
)

// This file has what a transaction does when its keys are contended: it reads them before it prepares, and asks the
// contention policy whether to wait.

func (r *transactionRun) isHot(m *member) bool { return r.c.hotKeys.has(m.key) }

func (r *transactionRun) markContended() {
	for _, m := range r.members {
		r.c.hotKeys.add(m.key)
	}
}

// handleConflict asks the contention policy what to do, once for all of the transaction's keys. The policy's state is
// kept with the first key.
func (r *transactionRun) handleConflict(seen conflict) action {
	lead := r.members[0]
	for _, m := range r.members {
		m.releaseBarrier()
		lead.ballotTime = max(lead.ballotTime, m.ballotTime)
	}
	if r.ctx.Err() == nil {
		if act := lead.handleConflict(seen); r.ctx.Err() == nil {
			// r.ctx, the client's context, is checked both before and after the wait in lead.handleConflict. That wait
			// doesn't notice that the client has gone, because the operations on a transaction's keys ignore
			// cancellation.
			return act
		}
	}
	return giveUp
}

// readBeforePrepare reads the keys of a small, contended transaction until the contention policy allows a prepare. The
// policy sees the keys as one, with the highest unfinished ballot of any of them. done is set if no ballot should
// follow: the reads have answered the request, or the transaction has failed.
func (r *transactionRun) readBeforePrepare() (done bool, err error) {
	for len(r.members) <= maxReadFirst && slices.ContainsFunc(r.members, r.isHot) {
		if done, err := r.decideByReads(everyMember); done {
			return true, err
		}
		seen := conflict{kind: beforePrepare}
		for _, m := range r.members {
			seen.ballot = record.Later(seen.ballot, m.open)
			seen.version = record.Later(seen.version, m.old.Known())
			seen.txnLive = seen.txnLive || m.inLiveTxn
		}
		switch r.handleConflict(seen) {
		case retry:
			r.markContended()
		case takeBallot:
			return false, nil
		case giveUp:
			if r.failedMember != nil && errors.Is(r.failedMember.err, ErrQuorumUnavailable) {
				return true, r.failedMember.err
			}
			return true, r.outOfTimeError()
		}
	}
	return false, nil
}

// decideByReads reads the keys without a ballot and calls Decide. It sets done if Decide fails, if a stop
// refuses its changes, or if Decide changes nothing and a second read finds the same records.
func (r *transactionRun) decideByReads(how eachMode) (done bool, err error) {
	defer r.releaseOldValues()
	if r.forEachMember(how, func(m *member) error {
		err := m.readOld()
		return cmp.Or(r.chargeOldValue(m.old), err)
	}) != nil {
		return false, nil
	}
	if changes, err := r.Decide(r.oldRecords()); err != nil || len(changes) > 0 {
		err = cmp.Or(err, r.checkStops(changes))
		return err != nil, err
	}
	r.markContended()
	// Read the keys again. If none has changed, they all held these records during the whole call of Decide, so its
	// result stands without a ballot.
	return r.forEachMember(untilError, func(m *member) error {
		if decidedOn := m.old.Known(); m.readOld() != nil || m.old.Known() != decidedOn {
			return errPreempted
		}
		return nil
	}) == nil, nil
}

// readOld reads one key of the transaction into m.old without a ballot, and notes any unfinished ballot or
// transaction on the key. It returns errPreempted if no quorum agrees on a record or the record stays pending, and
// an *Error if too few replicas answer.
func (m *member) readOld() error {
	began, openBefore := time.Now(), m.open
	read, err := m.readIfChosen()
	m.releaseBarrier()
	m.old, m.open, m.old.Key = read.record, m.openBallot(&read), m.key
	txn := m.transactionIn(&read)
	// Ignore this transaction's own intent, which a refused prepare may have left on some replica.
	m.inLiveTxn = txn.intent && read.transaction != m.ballot && !txn.expired()
	if !txn.pending.IsZero() {
		// If a record stays pending, its transaction's gateway may have died after writing the decision. So check
		// the decision before treating the transaction as live.
		m.open = record.Later(m.open, record.BallotOf(txn.pending))
		m.inLiveTxn = !txn.expired() && (m.open != openBefore || m.c.peekVerdict(m.ctx, txn.pending) == record.Undecided)
	}
	if err == nil {
		m.latch.publish(read.record, began)
	}
	return err
}
