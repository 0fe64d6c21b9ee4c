package coordinator

import (
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
	"ringkv/hashring/protocol/record"
)

// This file keeps the operations of one coordinator from preempting each other. Each prepare voids the earlier
// ballots of its key, and so does each plain write. With hundreds of clients on one key, no ballot would reach its
// accept. Three mechanisms prevent that:
//
//   - Ballots hold the key's latch, which is granted in the order of arrival.
//   - An operation that changes nothing, such as a failed condition, shares the result of a ballot whose accept
//     was sent after the operation began. One ballot thus answers all waiting operations. Reads share it without
//     the latch.
//   - The write barrier keeps plain writes from being sent between a prepare and its accept.
//
// Latches only save work: safety rests on the replicas' rules. Conflicts between different coordinators are left to
// the policy in contention.go.

// A latch orders the operations on a key that has a ballot under way.
type latch struct {
	refs   int          // the number of operations that use the latch; guarded by latches.mu
	queued atomic.Int32 // number of operations that are waiting for the latch
	// ballots and barrier are FIFO locks. An operation acquires a lock by sending to its channel. ballots is the latch
	// itself, and is held through all tries of one operation. barrier is the write barrier. It is held from a prepare
	// to the end of its accept, while a plain write is being sent, and during the read before a contended prepare.
	ballots chan struct{}
	barrier chan struct{}
	last    atomic.Pointer[ballotResult] // result of the key's latest ballot; never nil
}

// A ballotResult is the record that a key's latest ballot has committed, or that a transaction has read from a
// quorum while it held the key's latch. It is immutable.
type ballotResult struct {
	record   record.Record
	since    time.Time     // the key held the record at some moment after this time
	replaced chan struct{} // closed once there is a later result
}

// publish tells the operations waiting on the latch that the key held rec at some moment after since.
func (l *latch) publish(rec record.Record, since time.Time) {
	close(l.last.Swap(&ballotResult{rec, since, make(chan struct{})}).replaced)
}

// latches is the table of the latches in use, by key. It is safe for concurrent use.
type latches struct {
	count atomic.Int32 // len(byKey); while it is zero, plain writes skip the mutex
	mu    sync.Mutex   // guards byKey
	byKey map[string]*latch
}

func (ls *latches) has(key string) bool {
	if ls.count.Load() == 0 {
		return false
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.byKey[key] != nil
}

// ref returns the latch of key, creating it if necessary. The latch exists until every ref is matched by an unref.
func (ls *latches) ref(key string) *latch {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.byKey[key]
	if l == nil {
		l = &latch{ballots: make(chan struct{}, 1), barrier: make(chan struct{}, 1)}
		l.last.Store(&ballotResult{replaced: make(chan struct{})})
		ls.byKey[key] = l
		ls.count.Add(1)
	}
	l.refs++
	return l
}

func (ls *latches) unref(key string, l *latch) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l.refs--
	if l.refs == 0 {
		delete(ls.byKey, key)
		ls.count.Add(-1)
	}
}

// changeUnderLatch acquires the key's latch and runs proposal.change. It skips the ballot if another operation's ballot
// has meanwhile returned a record that f leaves unchanged, and whose version is at least floor. f is nil for a read.
func (p *proposal) changeUnderLatch(f changeFunc, floor record.Version) (before, after record.Record, err error) {
	isRead := f == nil
	p.isReading = isRead
	if isRead {
		f = func(record.Record) *record.Record { return nil }
	}
	if p.latch != nil || p.bypassLatch {
		// Don't wait for the key's latch, for one of two reasons. If bypassLatch is set, the latch's holder may be
		// waiting for this operation's caller, so each would wait for the other. Otherwise the operation already
		// holds the latch, and is finding out whether its own accept has taken effect.
		return p.change(f, floor)
	}
	// Release the key's write barrier before waiting for the latch: the latch's holder needs the barrier to send its
	// prepare.
	p.releaseBarrier()
	l := p.c.latches.ref(p.key)
	defer p.c.latches.unref(p.key, l)
	defer p.releaseLatch()
	// Wait for the latch for at most half of the remaining time. A ballot that began later could run into the deadline,
	// and end with an unknown outcome.
	until := time.Now().Add(time.Until(p.deadline) / 2)
	if p.patient {
		until = time.Now().Add(p.c.timing.latchWait) // acquireLatch may extend this wait during a stall
	} else if isRead { // a read may wait longer: it has no outcome that could become unknown
		until = p.deadline
	}
	for {
		// Reuse the record of the key's last ballot if the key held that record at some moment during this operation. A
		// read that is limited to certain nodes can't reuse the record: such a read serves a watch, and must get its
		// answer from the nodes that will report the key's next change.
		last := l.last.Load()
		if last.since.After(p.began) && !floor.After(last.record.Version) && p.nodeFilter == nil &&
			(isRead || (p.latch != nil && p.mayDecideOn(last.record))) && f(last.record) == nil {
			p.highestSeen = record.Later(p.highestSeen, last.record.Version)
			if !isRead {
				p.c.hotKeys.add(p.key)
			}
			return last.record, last.record, nil
		}
		if p.latch != nil {
			break
		}
		// Only reads wake up after each ballot, to reuse its result. Writers just wait for the latch, since there may
		// be thousands of them.
		var newResult <-chan struct{}
		if isRead && p.nodeFilter == nil {
			newResult = last.replaced
		}
		if err := p.acquireLatch(newResult, until); err != nil {
			return before, after, err
		}
	}
	if !isRead {
		p.awaitTurn()
	}
	p.refreshReplicaSet(nil)
	began := time.Now()
	p.currentAfter = began
	if before, after, err = p.change(f, floor); err != nil {
		return before, after, err
	}
	l.publish(after, p.currentAfter)
	if after.Known() != before.Known() {
		p.answerLosersFirst(l, min(time.Since(began), p.c.timing.hedgeAfter))
	}
	return before, after, nil
}

// answerLosersFirst delays the response of the winner, an operation that has just changed a contended key. The
// winner releases the key's latch and waits for it again, for at most maxWait. The operations that were waiting for
// the latch, whose conditions probably fail, are thus answered first. Otherwise the winner's client would be the
// first to read the new value, and would win each further compare-and-set while the other clients starve.
func (p *proposal) answerLosersFirst(l *latch, maxWait time.Duration) {
	if l.queued.Load() == 0 || !p.c.hotKeys.has(p.key) {
		return
	}
	p.releaseLatch()
	if p.lock(l.ballots, nil, time.Now().Add(maxWait)) == answered {
		<-l.ballots
	}
}

// acquireLatch waits for the key's latch until the given time, or longer if the operation may wait out a stall of the
// nodes. If the channel newResult is closed first, it returns nil without the latch.
func (p *proposal) acquireLatch(newResult <-chan struct{}, until time.Time) error {
	o, l := p.register, p.c.latches.ref(p.key)
	queued := int(l.queued.Add(1) - 1)
	res := o.lock(l.ballots, newResult, until.Add(p.extraLatchWait(queued)))
	l.queued.Add(-1)
	if res == answered {
		o.latch = l
		if o.patient {
			// The operation may have waited out a long stall. Give it at least as much time for its ballot as an
			// ordinary operation has after the longest wait for a latch.
			o.extendDeadline(time.Now(), o.c.timing.latchWait)
		}
		return nil
	}
	o.c.latches.unref(o.key, l)
	if res == tryAgain {
		return nil
	}
	// The wait for the latch has timed out. Check the replicas, so that the error can say whether the key is
	// overloaded, or the earlier operations are waiting for nodes that are down.
	o.refreshReplicaSet(nil)
	o.candidates() // called only because it records in o.errs which replicas are down
	for _, replica := range o.replicas {
		if o.isUnheard(replica.ID) {
			o.errs.add(nodeDown, replica.ID, "doesn't answer")
		}
	}
	o.contended = true
	e := o.newError("earlier requests for this key took too long")
	if e.Err == limits.ErrOverloaded && o.ctx.Err() == nil {
		o.c.latchWait.Reached()
	}
	return e
}

// releaseLatch releases the key's latch and its write barrier, if the operation holds them.
func (o *register) releaseLatch() {
	o.releaseBarrier()
	if o.latch != nil {
		<-o.latch.ballots
		o.c.latches.unref(o.key, o.latch)
		o.latch = nil
	}
}

// acquireBarrier takes the key's write barrier, which keeps other operations of this coordinator from sending a
// prepare or a write of the key. It does nothing if the key has no latch. Call it before generating a version, so
// that versions are sent in order. After a quarter of its remaining time, the operation goes on without the
// barrier.
func (o *register) acquireBarrier() {
	if o.writeBarrier != nil || o.bypassLatch || !o.c.latches.has(o.key) {
		return
	}
	l := o.c.latches.ref(o.key)
	if o.lock(l.barrier, nil, time.Now().Add(time.Until(o.deadline)/4)) == answered {
		o.writeBarrier = l
	} else {
		o.c.latches.unref(o.key, l)
	}
}

func (o *register) releaseBarrier() {
	if o.writeBarrier != nil {
		<-o.writeBarrier.barrier
		o.c.latches.unref(o.key, o.writeBarrier)
		o.writeBarrier = nil
	}
}

// lock acquires fifo, which is the ballots or the barrier channel of a latch. It returns answered once it has the lock,
// tryAgain if newResult is closed first, and gaveUp if the time is up or the context ends. It releases the operation's
// admission permit before it waits.
func (o *register) lock(fifo chan<- struct{}, newResult <-chan struct{}, until time.Time) result {
	select {
	case fifo <- struct{}{}:
		return answered
	default:
	}
	o.releasePermit()
	defer reqtrace.Waited(o.ctx, reqtrace.SameKey, time.Now())
	select {
	case fifo <- struct{}{}:
		return answered
	case <-newResult:
		return tryAgain
	case <-time.After(time.Until(until)):
	case <-o.ctx.Done():
	}
	return gaveUp
}
