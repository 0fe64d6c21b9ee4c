package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"ringkv/gateway/record"
)

// This file is the contention policy: what an operation does when another coordinator's ballot is in its way.
// It decides progress only. Whatever it says, the replicas' rules keep each key linearizable. The loops that
// obey it are proposal.change in change.go, and Transact in transaction.go.
//
// A ballot commits only if no later one is prepared while it runs. Backoff alone can't leave such gaps between
// hundreds of coordinators: they would preempt each other until all time out. So a writer
//
//  1. waits a multiple of the time that its ballot took, if that was preempted;
//  2. reads the key before each further prepare. A condition that fails then costs no fsync and preempts nobody;
//  3. yields while it sees ballots follow each other and the key stay the same, so that the last ballot wins;
//  4. prepares if no ballot is open (promised, and not yet accepted), if the same one is still open after a wait
//     (its owner may be dead), or if the key has changed meanwhile (or a busy coordinator could starve it) and
//     the deadline isn't near.
//
// A transaction does the same for all of its keys, but leaves another one txnAbortAfter before it counts as dead.

const (
	// txnAbortAfter is how long requests wait for a transaction before they abort it. A large one needs that
	// time, and if its gateway has died, it is how long its keys stall.
	txnAbortAfter = 500 * time.Millisecond
	// Nobody waits for a transaction that began longer ago than txnStaleAfter, by the two clocks.
	txnStaleAfter = 2 * record.DefaultMaxSkew
)

// A role is what an operation is doing on its key.
type role int

const (
	reader       role = iota
	writer            // takes a ballot, be it for a read
	fencedWriter      // a writer that reads other keys under its intent
	transaction       // a writer of several keys
	inDoubt           // finds out what became of its write
)

var rules = [...]struct {
	// intentWaits is how often a read waits for the same intent before its owner counts as dead. With 0 the
	// read never waits: the operation needs a ballot even if intents follow each other without a gap.
	intentWaits int
	// longBackoff has the holder of a latch leave gaps as long as a ballot takes.
	longBackoff bool
}{
	reader:       {intentWaits: 3}, // about 14 ms; otherwise readers would abort every intent that they meet
	writer:       {intentWaits: 1, longBackoff: true},
	fencedWriter: {longBackoff: true},
	transaction:  {longBackoff: true},
	inDoubt:      {}, // must have its answer before the deadline
}

type conflictKind int

const (
	missedQuorum  conflictKind = iota // a round was preempted, or too few replicas answered
	metIntent                         // a read found an intent or a pending record, which it may not pass
	undecided                         // a transaction has no decision yet
	beforePrepare                     // a writer has read a contended key
)

// A conflict is what an operation has seen, and all else that the policy needs to know.
type conflict struct {
	kind    conflictKind
	ballot  record.Version // the highest that replicas have named; beforePrepare: zero unless it is open
	version record.Version // beforePrepare: of the record that was read
	txn     txnConflict
	txnLive bool          // beforePrepare: a transaction has met another one, which hasn't expired
	took    time.Duration // how long the operation's last preempted ballot had run; 0 if it had none
	latched bool          // the operation holds the key's latch
	left    time.Duration // until its deadline
	jitter  float64       // in [0,1)
}

// A txnConflict is a transaction that is in the way. It is zero if there is none.
type txnConflict struct {
	pending     record.Version // its ID, if the key's record is pending on it
	intent      bool           // it has come no further than an intent, and the operation may wait for that
	waited, age time.Duration  // since this coordinator first met it; since it began
}

func (t txnConflict) expired() bool { return t.waited >= txnAbortAfter || t.age >= txnStaleAfter }

// An action is what the policy tells an operation to do.
type action int

const (
	retry        action = iota // wait, and then repeat the read or the round
	takeBallot                 // prepare, which preempts the other ballot, or aborts its transaction
	awaitOutcome               // of the transaction on which the record is pending; then read again
	giveUp
)

// A contender is what the policy remembers of one operation.
type contender struct {
	role     role
	backoffs int

	waitedFor   record.Version // the last ballot for which a read has waited
	intentWaits int            // how often it has
	awaited     record.Version // the last transaction whose outcome it has awaited

	yieldedTo, yieldedAt record.Version // ballot and version of the last read, if the writer yielded after it
}

// next says what to do about a conflict, and for retry how long to wait. It reads no clock and sends nothing.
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

// backOff waits longer each time. There is no next try without time for its replies: it would only bring
// what is certain by now into doubt.
func (c *contender) backOff(t *timing, seen conflict) (action, time.Duration) {
	c.backoffs++
	wait := time.Millisecond << min(c.backoffs, 5)
	if rules[c.role].longBackoff && seen.latched && seen.took > 0 {
		wait = min(seen.took<<min(2*c.backoffs, 10), t.maxBackoff)
	}
	if wait = seen.jittered(wait); seen.left < wait+t.hedgeAfter {
		return giveUp, 0
	}
	return retry, wait
}

// awaitIntent waits as long as ballots keep coming. Somebody is at work then, and thousands of readers that
// all took their own ballot would preempt each other for ever.
func (c *contender) awaitIntent(t *timing, seen conflict) (action, time.Duration) {
	if seen.ballot != c.waitedFor {
		c.waitedFor, c.intentWaits = seen.ballot, 0
	}
	c.intentWaits++
	switch most := rules[c.role].intentWaits; {
	case most == 0, seen.txn.waited >= txnAbortAfter:
		// No more waits: a list may meet that transaction on each of a thousand keys.
	case c.intentWaits <= most, seen.txn.intent && !seen.txn.expired():
		return c.backOff(t, seen)
	case !seen.txn.pending.IsZero() && seen.txn.pending != c.awaited:
		c.awaited = seen.txn.pending
		return awaitOutcome, 0
	}
	return takeBallot, 0
}

// yield is rules 3 and 4. Its wait is about as long as a ballot takes, and doesn't grow: the other ballot may
// as well have been given up long ago.
func (c *contender) yield(t *timing, seen conflict) (action, time.Duration) {
	abandoned := seen.ballot == c.yieldedTo && !seen.txnLive
	overtaken := !c.yieldedTo.IsZero() && seen.version != c.yieldedAt && seen.left >= t.nearDeadline
	c.yieldedTo = record.Version{}
	switch {
	case seen.left <= 0:
		return giveUp, 0
	case seen.ballot.IsZero() && !seen.txnLive, abandoned, overtaken:
		return takeBallot, 0
	case seen.left < t.lastRead:
		return giveUp, 0
	}
	c.yieldedTo, c.yieldedAt = seen.ballot, seen.version
	return retry, seen.jittered(min(max(seen.took, 2*time.Millisecond), t.hedgeAfter, seen.left/4))
}

func (seen conflict) jittered(wait time.Duration) time.Duration {
	return wait/2 + time.Duration(seen.jitter*float64(wait))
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
