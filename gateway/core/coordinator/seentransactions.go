package coordinator

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/record"
)

// seenTransactions caches what a coordinator knows of the transactions that have blocked its requests, so that a
// list of a thousand keys waits for a transaction only once, and reads its decision only once.
type seenTransactions struct {
	first [256]atomic.Pointer[firstSeen] // hash table by ballot; an entry may evict another
	// committed caches the new records of the last committed transaction that Outcome has read, among those that change
	// more than two keys.
	committed atomic.Pointer[committedTxn]

	mu      sync.Mutex // guards reading
	reading map[outcomeQuery]*outcomeRead
}

// firstSeen records when the transaction with a given ballot first blocked a request of this coordinator.
type firstSeen struct {
	ballot record.Version
	at     time.Time
}

type committedTxn struct {
	id      record.Version
	changes map[string]record.Record
	read    time.Time
}

func (t *seenTransactions) firstSeenOf(ballot record.Version) *firstSeen {
	bucket := &t.first[(ballot.HLC^ballot.Writer)*0x9e3779b97f4a7c15>>56] // Fibonacci hashing
	seen := bucket.Load()
	if seen == nil || seen.ballot != ballot {
		seen = &firstSeen{ballot, time.Now()}
		bucket.Store(seen)
	}
	return seen
}

// An outcomeQuery says which calls of Outcome share a read: those that would wait equally long for it.
type outcomeQuery struct {
	id           record.Version
	stallTimeout time.Duration
}

// An outcomeRead is a read of a decision. A verdict is final, so all keys of its transaction can share it. Otherwise each
// would fetch the new values of all others.
type outcomeRead struct {
	query outcomeQuery
	done  chan struct{} // closed once the other fields are set

	verdict record.Verdict
	changes map[string]record.Record
	err     error
	// isAbandoned says that the read has failed because its own request has ended.
	isAbandoned bool
}

// join returns the read of a decision that is under way. If isFirst is set, the caller has to make that read, and call end.
func (t *seenTransactions) join(ctx context.Context, id record.Version) (read *outcomeRead, isFirst bool) {
	query := outcomeQuery{id, StallTimeout(ctx)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if read = t.reading[query]; read != nil {
		return read, false
	}
	if t.reading == nil {
		t.reading = map[outcomeQuery]*outcomeRead{}
	}
	read = &outcomeRead{query: query, done: make(chan struct{})}
	t.reading[query] = read
	return read, true
}

func (t *seenTransactions) end(read *outcomeRead) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.reading, read.query)
	close(read.done)
}

// await reports whether the read has ended before ctx.
func (r *outcomeRead) await(ctx context.Context) bool {
	defer reqtrace.Waited(ctx, reqtrace.Transaction, time.Now())
	select {
	case <-r.done:
		return true
	case <-ctx.Done():
		return false
	}
}
