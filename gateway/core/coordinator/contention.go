package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/hashring/protocol/record"
)

// This file is the contention policy: what an operation does when another coordinator's ballot blocks it. The
// policy affects only progress: whatever it decides, the replicas' rules keep each key linearizable. Its main
// callers are the retry loops in proposal.change and Transact.
//
// A ballot commits only if no later ballot is prepared while it runs. Backoff alone can't leave such gaps between
// hundreds of coordinators: they would preempt each other until all time out. So a writer
//
//  1. waits, after its ballot was preempted, for a multiple of the time that the ballot took;
//  2. reads the key before each further prepare. A condition that fails then costs no fsync and preempts nobody;
//  3. keeps waiting while new ballots appear and the key's version stays the same, so that the last ballot wins;
//  4. prepares in three cases. No ballot is open (promised, and not yet accepted). Or the same ballot is still open
//     after a wait, so its owner may be dead. Or the key has changed during the wait and the deadline isn't near: a
//     writer that went on waiting could be starved by a busy coordinator.
//
// A transaction follows the same rules for all of its keys. It waits txnAbortAfter for another transaction before
// it treats that transaction as dead.

const (
	// txnAbortAfter is how long requests wait for a transaction before they abort it. A large transaction needs
	// this much time. If a transaction's gateway has died, its keys stall for this long.
	txnAbortAfter = 500 * time.Millisecond
	// txnTrips is how many round trips a transaction gets besides txnAbortAfter.
	txnTrips = 8
	// txnStaleAfter is the age of a transaction beyond which requests abort it without waiting. The age is the local
	// time minus a time from the transaction's gateway, so the limit allows for clock skew.
	txnStaleAfter = 2 * record.DefaultMaxSkew
)

// A role says what an operation is doing on its key, and selects the operation's entry in roleRules.
type role int

const (
	reader       role = iota
	writer            // runs a ballot, for a write or to complete a read
	fencedWriter      // a writer that reads other keys while it holds an intent on its own key
	transaction       // a writer of several keys
	inDoubt           // a writer that is finding out whether its own write has taken effect
)

// roleRules holds the parameters of the contention policy for each role.
var roleRules = [...]struct {
	// intentWaits is how many times a read waits for the same intent before it assumes that the intent's gateway is
	// dead, and preempts the intent. For the intent of a transaction or a lock acquisition, the read may go on
	// waiting up to txnAbortAfter. With 0 the read never waits, so the operation can start its own ballot even if
	// other operations' intents follow each other without a gap.
	intentWaits int
	// longBackoff makes an operation that holds the key's latch back off for a multiple of the time that its preempted
	// ballot took. Another gateway then has time to finish a whole ballot before this operation retries.
	longBackoff bool
}{
	// A read's three backoffs for one intent total about 14 ms, which gives the intent's writer time to finish.
	reader:       {intentWaits: 3},
	writer:       {intentWaits: 1, longBackoff: true},
	fencedWriter: {longBackoff: true},
	transaction:  {longBackoff: true},
	inDoubt:      {}, // never waits for intents: it must learn its write's outcome before the deadline
}

// A conflictKind says in which situation an operation consults the contention policy.
type conflictKind int

const (
	missedQuorum  conflictKind = iota // replicas had a later ballot or version, or too few of them answered
	metIntent                         // a read is blocked by an intent or a pending record
	undecided                         // the operation needs the outcome of a transaction that has no decision yet
	beforePrepare                     // a writer has read a contended key, and asks whether to start its ballot
)

// A conflict is the input of the contention policy: what an operation has observed, and how much time it has left.
type conflict struct {
	kind conflictKind
	// ballot is the highest ballot that replicas have reported. For the kind beforePrepare, it is zero unless that
	// ballot is above the key's record, and so may still be running.
	ballot     record.Version
	version    record.Version // the version that the writer read before its prepare; zero in other conflicts
	txn        txnConflict
	txnLive    bool          // for the kind beforePrepare: another transaction that may be running blocks this one
	ballotTime time.Duration // how long the operation's last preempted ballot had run; 0 if it had none
	latched    bool          // the operation holds the key's latch
	timeLeft   time.Duration // time until the operation's deadline
	jitter     float64       // random number in [0,1) that spreads the waits
}

// A txnConflict describes a transaction that blocks an operation. It is zero if no transaction does. The intent
// of a lock acquisition counts as a transaction here, so that reads wait as long for it.
type txnConflict struct {
	pending     record.Version // the transaction's ID, if the key's record is pending on it
	intent      bool           // the transaction has only an intent on the key, and the operation may wait for it
	waited, age time.Duration  // time since this coordinator first saw the transaction, and since it began
}

func (t txnConflict) expired() bool { return t.waited >= txnAbortAfter || t.age >= txnStaleAfter }

// An action is what the policy tells an operation to do.
type action int

const (
	retry        action = iota // wait, and then repeat the read or the request to the replicas
	takeBallot                 // start a ballot, which preempts the other ballot, or aborts its transaction
	awaitOutcome               // wait for the outcome of the record's pending transaction, then read again
	giveUp
)

// A contender is the state that the contention policy keeps for one operation.
type contender struct {
	role     role
	backoffs int

	waitedFor   record.Version // the last ballot for which a read has waited
	intentWaits int            // how many times the read has waited for the ballot waitedFor
	awaited     record.Version // the last transaction whose outcome the read has awaited

	// While a writer waits for another gateway's ballot, yieldedTo is that ballot, and yieldedAt is the version that
	// the key had at the writer's last read. The next read compares them to see whether anything has changed.
	yieldedTo, yieldedAt record.Version
}

// next returns the action to take for a conflict and, if the action is retry, how long to wait first. It reads no
// clock and sends nothing.
func (c *contender) next(t *timing, seen conflict) (action, time.Duration) {
	switch seen.kind {
	case metIntent:
		return c.awaitIntent(t, seen)
	case beforePrepare:
		return c.yield(t, seen)
	case undecided:
		if seen.txn.expired() {
			return takeBallot, 0
		}
	}
	return c.backOff(t, seen)
}

// backOff returns a wait that grows with each call. It gives up if no time would be left for the replies of another
// try, because a write whose replies come too late would end with an unknown outcome.
func (c *contender) backOff(t *timing, seen conflict) (action, time.Duration) {
	c.backoffs++
	wait := time.Millisecond << min(c.backoffs, 5) // each try takes a round trip besides
	if roleRules[c.role].longBackoff && seen.latched && seen.ballotTime > 0 {
		wait = min(seen.ballotTime<<min(2*c.backoffs, 10), t.maxBackoff)
	}
	wait = seen.jittered(wait)
	if seen.timeLeft < wait+t.hedgeAfter {
		return giveUp, 0
	}
	return retry, wait
}

// awaitIntent decides whether a read waits for an intent or preempts it. The read keeps waiting as long as new
// ballots appear: a writer is then alive, and thousands of readers that each started a ballot would preempt each
// other forever.
func (c *contender) awaitIntent(t *timing, seen conflict) (action, time.Duration) {
	if seen.ballot != c.waitedFor {
		c.waitedFor, c.intentWaits = seen.ballot, 0
	}
	c.intentWaits++
	switch most := roleRules[c.role].intentWaits; {
	case most == 0, seen.txn.waited >= txnAbortAfter:
		// Preempt the intent at once: either the operation's role never waits, or this coordinator has waited long
		// enough for the transaction. The wait counts from when the coordinator first saw the transaction on any
		// key, because a list may meet the same transaction on each of a thousand keys.
	case c.intentWaits <= most, seen.txn.intent && !seen.txn.expired():
		return c.backOff(t, seen)
	case !seen.txn.pending.IsZero() && seen.txn.pending != c.awaited:
		c.awaited = seen.txn.pending
		return awaitOutcome, 0
	}
	return takeBallot, 0
}

// yield decides whether a writer that has read a contended key starts its ballot, or waits for another coordinator's
// unfinished ballot (rules 3 and 4 at the top of this file). The wait is about as long as a ballot takes. It doesn't
// grow, because the other ballot may have been abandoned long ago.
func (c *contender) yield(t *timing, seen conflict) (action, time.Duration) {
	abandoned := seen.ballot == c.yieldedTo && !seen.txnLive
	overtaken := !c.yieldedTo.IsZero() && seen.version != c.yieldedAt && seen.timeLeft >= t.nearDeadline
	c.yieldedTo = record.Version{}
	switch {
	case seen.timeLeft <= 0:
		return giveUp, 0
	case seen.ballot.IsZero() && !seen.txnLive, abandoned, overtaken:
		return takeBallot, 0
	case seen.timeLeft < t.minReadTime:
		return giveUp, 0
	}
	c.yieldedTo, c.yieldedAt = seen.ballot, seen.version
	return retry, seen.jittered(min(max(seen.ballotTime, 2*time.Millisecond), t.hedgeAfter, seen.timeLeft/4))
}

func (seen conflict) jittered(wait time.Duration) time.Duration {
	return wait/2 + time.Duration(seen.jitter*float64(wait))
}

// contendedKeys remembers for one second the keys on which a ballot was preempted or changed nothing. It is a hash
// table with one key per bucket, so a key may evict another. It is safe for concurrent use.
type contendedKeys [256]atomic.Pointer[contendedKey]

type contendedKey struct {
	key string
	at  time.Time
	won bool // a write of the key has succeeded since the entry was added
}

func (ks *contendedKeys) bucket(key string) *atomic.Pointer[contendedKey] {
	return &ks[uint8(xxhash.Sum64String(key))]
}

func (ks *contendedKeys) has(key string) bool {
	k := ks.bucket(key).Load()
	return k != nil && k.key == key && time.Since(k.at) < time.Second
}

func (ks *contendedKeys) add(key string) { ks.bucket(key).Store(&contendedKey{key, time.Now(), false}) }

// noteSuccess records a successful write of key. After the second success in a row, the key stops counting as
// contended, so that its writers skip the read that precedes a prepare on a contended key.
func (ks *contendedKeys) noteSuccess(key string) {
	if k := ks.bucket(key).Load(); k != nil && k.key == key && k.won {
		ks.bucket(key).Store(nil)
	} else if k != nil && k.key == key {
		ks.bucket(key).Store(&contendedKey{key, k.at, true})
	}
}
