package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/gateway/lineage"
	"ringkv/gateway/record"
	"ringkv/hashring"
)

// This file writes several keys atomically. With the commit version 8, and the ballot 8⁻ just before:
//
//	prepare 8⁻ on a and b, as intents
//	Decide: read other keys, and compute the changes     if it commits, it has taken effect here
//	accept at 8⁻: the old values, pending on 8
//	accept at 8: the decision, with the new values       committed
//	accept at 8: the new values. Then the decision is deleted
//
// It is atomic because one write, the decision, turns all pending records from their old values into the new.
//
//   - All intents stand before the first record is pending. Otherwise a plain write could replace that record,
//     and its client could go on to read the old value of another key.
//   - All records are pending before the decision. Otherwise another ballot could change a key unseen.
//
// Until the decision, anybody may abort the transaction, which then starts again. After it, anybody can
// finish it: decision.go has those rules.

const (
	// MaxTransactionKeys is how many keys one transaction may write.
	MaxTransactionKeys = 1024
	// MaxReplacedBytes bounds the old values of those keys, which the coordinator holds in memory.
	MaxReplacedBytes = 32 << 20

	keysAtOnce   = 128                  // keys of a transaction that have a request in flight
	maxReadFirst = 16                   // most keys for which it pays to read contended ones before a prepare
	firstKeys    = 16                   // see fetching
	timePerKey   = 2 * time.Millisecond // what a key adds to the timeout
	// decisionChoices is how many commit versions are tried to find a decision whose replicas are up.
	decisionChoices = 16
)

// ErrTooLarge: a transaction exceeds a limit. Nothing was changed.
var ErrTooLarge = errors.New("too_large")

// A Transaction is a change of several keys atomically.
type Transaction struct {
	// Keys are those that may be written: sorted, each once.
	Keys []string
	// Decide returns the new records of some of the keys, given what all of them hold. As with Change,
	// a record without a Lock keeps the key's. Decide may read other keys with ReadOptions.UnderIntent,
	// and may be called more than once. If it fails, nothing is changed and its error is returned. The keys
	// may never have held those records together, so a condition that fails returns no records, and no error.
	Decide func(held map[string]record.Record) ([]record.Record, error)
	// Locking is as in Intent.
	Locking bool
	// MaxBytes bounds the decision, which has all new keys and values. It is -max-value.
	MaxBytes int
	// Memory is charged with the old values. It may be nil.
	Memory interface {
		Take(bytes int) error
		Give(bytes int)
	}
}

// Transact runs a transaction, for which all nodes must speak wire.LocksVersion. It returns the version
// of all new records, zero if the last call of Decide returned none. Errors as for Put, and ErrTooLarge.
func (c *Coordinator) Transact(ctx context.Context, t Transaction) (record.Version, error) {
	if len(t.Keys) > MaxTransactionKeys {
		return record.Version{}, tooLarge("a transaction writes %d keys at most", MaxTransactionKeys)
	}
	if len(t.Keys) == 0 {
		_, err := t.Decide(map[string]record.Record{})
		return record.Version{}, err
	}
	r := &transactionRun{Transaction: t, c: c, ctx: ctx}
	defer r.end()
	if err := r.begin(); err != nil {
		return record.Version{}, err
	}
	if err := r.refuseIfFull(); err != nil {
		return record.Version{}, err
	}
	defer c.opt.Metrics.wrote(time.Now())
	for {
		if done, err := r.readFirst(); done {
			return record.Version{}, err
		}
		if id, err := r.try(); err != errPreempted {
			return id, err
		}
		if r.markContended(); r.contend(conflict{kind: missedQuorum}) != retry {
			return record.Version{}, r.exhausted()
		}
	}
}

func tooLarge(format string, args ...any) error {
	return &Error{Err: ErrTooLarge, NoEffect: true, Detail: fmt.Sprintf(format, args...)}
}

// A transactionRun is a Transaction from its first try to its last.
type transactionRun struct {
	Transaction
	c       *Coordinator
	ctx     context.Context
	members []*member
	places  int          // taken in Coordinator.transacting
	held    atomic.Int64 // bytes of old values, which Memory is charged with
	blamed  *member      // the one that ended the last try
}

// A member is one key of a transaction.
type member struct {
	*proposal
	open      record.Version // the open ballot that the last read has found
	inLiveTxn bool           // that read has met another transaction, which hasn't expired
	old       record.Record  // what the key holds, as a record that clients know by the same version
	err       error          // of the last call of each
}

// begin takes the latch of each key. The order of the keys rules out a deadlock.
func (r *transactionRun) begin() error {
	author := record.AuthorOf(r.ctx)
	until := time.Now().Add(r.c.timing.latchWait)
	for _, key := range r.Keys {
		o, err := r.c.begin(r.ctx, key)
		if err != nil {
			return err
		}
		o.author = author
		m := &member{proposal: o.propose(transaction, &Intent{Checks: true, Locking: r.Locking})}
		m.inTxn, r.members = true, append(r.members, m)
		if err := m.acquireLatch(nil, until); err != nil {
			return err
		}
	}
	places := min(len(r.Keys), keysAtOnce)
	if err := r.c.acquire(r.ctx, r.c.transacting, places); err != nil {
		return err
	}
	r.places = places
	for _, m := range r.members {
		m.extendDeadline(time.Now(), r.c.timing.timeout+time.Duration(len(r.Keys))*timePerKey)
		m.ctx = context.WithoutCancel(r.ctx) // readers would wait for a try that is left half-way
	}
	return nil
}

func (r *transactionRun) end() {
	for _, m := range r.members {
		m.releaseLatch()
	}
	r.c.transacting.Release(r.places)
	if len(r.members) > 0 {
		r.members[0].awaitLead()
	}
}

// exhausted is the error of a transaction that has no time for another try.
func (r *transactionRun) exhausted() error {
	m := cmp.Or(r.blamed, r.members[0])
	m.contended = true
	return m.failed("the transaction was aborted by other requests until its time was up")
}

type eachMode int

const (
	untilError eachMode = iota // members that haven't begun at an error are skipped
	fetching                   // the same, and firstKeys go ahead, so that huge old values are refused early
	everyMember
)

// each calls do for the members, concurrently. It returns the first error other than errPreempted, or
// else that one.
func (r *transactionRun) each(how eachMode, do func(*member) error) (err error) {
	var failed atomic.Bool
	var group errgroup.Group
	group.SetLimit(keysAtOnce)
	for i, m := range r.members {
		if i == firstKeys && how == fetching {
			_ = group.Wait()
		}
		run := func() error {
			if m.err = nil; how == everyMember || !failed.Load() {
				if m.err = do(m); m.err != nil {
					failed.Store(true)
				}
			}
			return nil
		}
		if i == len(r.members)-1 {
			_ = run() // this and Wait return no error
		} else {
			group.Go(run)
		}
	}
	_ = group.Wait()
	for _, m := range r.members {
		if m.err != nil && (err == nil || err == errPreempted) {
			err, r.blamed = m.err, m
		}
	}
	return err
}

// try makes one attempt, under a new ballot. After errPreempted it has had no effect.
func (r *transactionRun) try() (record.Version, error) {
	id, decision, err := r.chooseVersion()
	if err != nil {
		return record.Version{}, err
	}
	defer r.free()
	ballot := record.BallotOf(id)
	err = r.each(fetching, func(m *member) error { return r.prepare(m, id, decision.highestSeen) })
	var changes map[string]record.Record
	var value []byte
	if err == nil {
		changes, value, err = r.decide(id)
	}
	if err != nil {
		_ = r.each(everyMember, func(m *member) error { return m.store(m.old, ballot) }) // only ends the intents
		return record.Version{}, err
	}
	err = r.each(untilError, func(m *member) error {
		if _, changed := changes[m.key]; changed {
			return m.store(m.old.WithPending(id), ballot)
		}
		return m.store(m.old, ballot)
	})
	if err == nil && len(changes) == 0 {
		r.markContended()
		return record.Version{}, nil
	}
	if err == nil {
		err = decision.commit(id, value)
	} else if len(changes) > 0 {
		decision.giveUp(id)
	}
	if e, ok := errors.AsType[*Error](err); ok && !e.NoEffect {
		return record.Version{}, err
	}
	if err != nil {
		_ = r.each(everyMember, func(m *member) error { // spares readers a look at the decision
			m.old.Origin = cmp.Or(m.old.Origin, ballot) // or history would show the client's delete
			return m.store(m.old.WithPending(record.Version{}), id)
		})
		return record.Version{}, err
	}
	// What fails from here on is left to the key's next reader or writer, and to the nodes.
	if r.each(everyMember, func(m *member) error {
		if next, changed := changes[m.key]; changed {
			return m.store(next, id)
		}
		return nil
	}) == nil {
		decision.discard(id)
	}
	return id, nil
}

// chooseVersion returns the commit version of the next try, and the operation on its decision.
func (r *transactionRun) chooseVersion() (id record.Version, decision *register, err error) {
	lead := r.members[0]
	for _, m := range r.members {
		lead.highestSeen = record.Later(lead.highestSeen, m.highestSeen)
		lead.blockingCeiling = record.Later(lead.blockingCeiling, m.blockingCeiling)
		m.promised, m.old = nil, record.Record{}
	}
	for choice := 1; ; choice++ {
		var base record.Version
		if id, base = lead.nextBallot(); id.Writer == 0 { // it would have no ballot
			id.Writer = 1
		}
		for !r.c.opt.Only(hashring.SlotOf(record.DecisionKey(id))) {
			id.Writer = id.Writer*6364136223846793005 + 1 // a step of one could reach another transaction's
		}
		if decision, err = r.c.begin(lead.ctx, record.DecisionKey(id)); err != nil {
			return id, nil, err
		}
		decision.highestSeen, decision.author, decision.deadline = base, lead.author, lead.deadline
		if passing, _ := decision.candidates(); len(passing) >= decision.w || choice == decisionChoices {
			return id, decision, nil
		}
		lead.highestSeen = base
	}
}

// prepare puts an intent on a key, and finds out what it holds.
func (r *transactionRun) prepare(m *member, id, base record.Version) error {
	m.enter(nil)
	m.ballot, m.highestSeen = record.BallotOf(id), base
	m.contended, m.blockingCeiling, m.ballotTime = false, record.Version{}, 0
	held, err := m.prepare()
	if err != nil {
		return err
	}
	if err := r.hold(held); err != nil { // the intent stays, since ending it takes the value
		m.promised = nil
		return err
	}
	m.old = unchanged(held)
	m.old.Key = m.key
	if id.HLC <= m.old.Version.HLC { // the old and the new value would share a Consul index
		return errPreempted
	}
	return nil
}

// hold counts an old value against the limits, until free is called.
func (r *transactionRun) hold(old record.Record) error {
	if r.Memory != nil {
		if err := r.Memory.Take(len(old.Value)); err != nil {
			return err
		}
	}
	if r.held.Add(int64(len(old.Value))) > MaxReplacedBytes {
		return tooLarge("the values that a transaction replaces may have %d bytes together", MaxReplacedBytes)
	}
	return nil
}

func (r *transactionRun) free() {
	if held := r.held.Swap(0); r.Memory != nil {
		r.Memory.Give(int(held))
	}
}

// olds returns what the keys hold.
func (r *transactionRun) olds() map[string]record.Record {
	held := make(map[string]record.Record, len(r.members))
	for _, m := range r.members {
		held[m.key] = m.old
	}
	return held
}

// decide returns the new records by key, and the value of their decision.
func (r *transactionRun) decide(id record.Version) (map[string]record.Record, []byte, error) {
	held := r.olds()
	decided, err := r.Decide(held)
	if err != nil || len(decided) == 0 {
		return nil, nil, err
	}
	changes, records := make(map[string]record.Record, len(decided)), make([]record.Record, len(decided))
	for i, rec := range decided {
		old, ok := held[rec.Key]
		if !ok {
			panic("Transaction.Decide changes a key that isn't in Keys")
		}
		if rec.Lock == nil {
			rec.Lock = old.LockAfterWrite(rec.Deleted, r.c.clock.Now())
		}
		records[i] = rec.WithPending(record.Version{})
		changes[rec.Key] = records[i]
	}
	value := record.EncodeChanges(records)
	if len(value) > r.MaxBytes {
		return nil, nil, tooLarge("the new keys and values of a transaction may have %d bytes together "+
			"(-max-value), and these have %d", r.MaxBytes, len(value))
	}
	return changes, value, nil
}

// store accepts rec under the transaction's ballot or its commit version. The ballot's promise holds
// for both, since no version lies between them. Its outcome needn't be known: without the decision, rec
// stands for what the key held before, and with it, for what the decision has.
func (m *member) store(rec record.Record, version record.Version) error {
	if m.promised == nil {
		return nil
	}
	err := m.accept(&rec, version, true)
	if m.parent = lineage.ParentOf(rec); err == nil && rec.Pending().IsZero() {
		m.latch.publish(rec, m.prepared)
	}
	return err
}

func (r *transactionRun) markContended() {
	for _, m := range r.members {
		r.c.hot.add(m.key)
	}
}

// contend asks the contention policy on behalf of all keys. The first one keeps its state.
func (r *transactionRun) contend(seen conflict) action {
	lead := r.members[0]
	for _, m := range r.members {
		m.releaseBarrier()
		lead.ballotTime = max(lead.ballotTime, m.ballotTime)
	}
	if r.ctx.Err() == nil {
		if act := lead.contend(seen); r.ctx.Err() == nil { // the members' context outlives the client
			return act
		}
	}
	return giveUp
}

// readFirst is proposal.readFirst for all keys: it treats their highest open ballot as that of one key.
func (r *transactionRun) readFirst() (done bool, err error) {
	isHot := func(m *member) bool { return r.c.hot.has(m.key) }
	for len(r.members) <= maxReadFirst && slices.ContainsFunc(r.members, isHot) {
		if done, err := r.decideByReads(); done {
			return true, err
		}
		seen := conflict{kind: beforePrepare}
		for _, m := range r.members {
			seen.ballot = record.Later(seen.ballot, m.open)
			seen.version = record.Later(seen.version, m.old.Known())
			seen.txnLive = seen.txnLive || m.inLiveTxn
		}
		switch r.contend(seen) {
		case retry:
			r.markContended()
		case takeBallot:
			return false, nil
		case giveUp:
			if r.blamed != nil && errors.Is(r.blamed.err, ErrQuorumUnavailable) {
				return true, r.blamed.err
			}
			return true, r.exhausted()
		}
	}
	return false, nil
}

// decideByReads reports whether the transaction is done because it changes nothing of what its keys hold.
func (r *transactionRun) decideByReads() (done bool, err error) {
	defer r.free()
	if r.each(everyMember, func(m *member) error {
		err := m.readOld()
		return cmp.Or(r.hold(m.old), err)
	}) != nil {
		return false, nil
	}
	if changes, err := r.Decide(r.olds()); err != nil || len(changes) > 0 {
		return err != nil, err
	}
	r.markContended()
	// The keys have held these records while Decide read others only if they still do.
	return r.each(untilError, func(m *member) error {
		if decidedOn := m.old.Known(); m.readOld() != nil || m.old.Known() != decidedOn {
			return errPreempted
		}
		return nil
	}) == nil, nil
}

// readOld reads the key without a ballot. Errors are those of readIfChosen.
func (m *member) readOld() error {
	began, openBefore := time.Now(), m.open
	read, err := m.readIfChosen()
	m.releaseBarrier()
	m.old, m.open, m.old.Key = read.record, m.openBallot(&read), m.key
	txn := m.transactionIn(&read)
	m.inLiveTxn = txn.intent && read.transaction != m.ballot && !txn.expired() // a refused prepare may leave its own
	if !txn.pending.IsZero() {
		// A record that stays pending may have lost its gateway after the decision.
		m.open = record.Later(m.open, record.BallotOf(txn.pending))
		m.inLiveTxn = !txn.expired() && (m.open != openBefore || !m.c.isDecided(m.ctx, txn.pending))
	}
	if err == nil {
		m.latch.publish(read.record, began)
	}
	return err
}
