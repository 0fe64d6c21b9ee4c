package coordinator

import (
	"sync"
	"sync/atomic"
	"time"

	"ringkv/gateway/record"
)

// This file keeps the operations of one coordinator from preempting each other. Each prepare voids the ballots
// before it, and so does each plain write. With hundreds of clients on one key, no ballot would reach its
// accept. So:
//
//   - Ballots hold the key's latch, which is granted in the order of arrival.
//   - An operation that changes nothing, such as a failed condition, shares the result of a ballot that began
//     after it did. One ballot answers all that wait, and reads don't need the latch for that.
//   - The write barrier keeps plain writes from being sent between a prepare and its accept.
//
// Latches only save work: safety rests on the replicas' rules. Between coordinators, see contention.go.

// A latch orders the operations on a key that has a ballot under way.
type latch struct {
	refs   int          // guarded by latches.mu
	queued atomic.Int32 // operations that wait for ballots
	// Both are FIFO locks, which are held by putting an element in.
	ballots chan struct{}                // the latch itself: held through all tries of one operation
	barrier chan struct{}                // held from a prepare to the end of its accept, or while a write is sent
	last    atomic.Pointer[ballotResult] // never nil
}

// A ballotResult is what the latest ballot has committed. It is immutable.
type ballotResult struct {
	record   record.Record
	began    time.Time     // no later than the ballot's prepare
	replaced chan struct{} // closed once there is a later result
}

// publish tells those who wait that the key has held rec at some moment since began.
func (l *latch) publish(rec record.Record, began time.Time) {
	close(l.last.Swap(&ballotResult{rec, began, make(chan struct{})}).replaced)
}

// latches has the latches that are in use. It is safe for concurrent use.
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

// ref returns the latch of key, which exists until each ref has had its unref.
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
	if l.refs--; l.refs == 0 {
		delete(ls.byKey, key)
		ls.count.Add(-1)
	}
}

// changeLatched is change under the key's latch, unless the result of another operation's ballot will do.
// That has to be floor or later. f is nil for a read.
func (p *proposal) changeLatched(f changeFunc, floor record.Version) (before, after record.Record, err error) {
	isRead := f == nil
	if isRead {
		f = func(record.Record) *record.Record { return nil }
	}
	if p.latch != nil || p.bypassLatch { // one that holds the latch is resolving its own accept
		return p.change(f, floor)
	}
	p.releaseBarrier() // the holder of the latch needs it
	l := p.c.latches.ref(p.key)
	defer p.c.latches.unref(p.key, l)
	defer p.releaseLatch()
	until := time.Now().Add(time.Until(p.deadline) / 2) // a ballot begun later could end as unknown
	if p.patient {
		until = time.Now().Add(p.c.timing.latchWait) // acquireLatch may add to that
	} else if isRead { // it has no outcome that could be unknown
		until = p.deadline
	}
	for {
		// The key held that record at some moment of that ballot, and so of this operation. But a
		// watcher must hear it from the nodes that it watches.
		last := l.last.Load()
		if last.began.After(p.began) && !floor.After(last.record.Version) && p.from == nil &&
			(isRead || p.latch != nil && p.mayDecideOn(last.record)) && f(last.record) == nil {
			p.highestSeen = record.Later(p.highestSeen, last.record.Version)
			return last.record, last.record, nil
		}
		if p.latch != nil {
			break
		}
		var news <-chan struct{} // only readers wake after each ballot: there may be thousands of writers
		if isRead && p.from == nil {
			news = last.replaced
		}
		if err := p.acquireLatch(news, until); err != nil {
			return before, after, err
		}
	}
	p.enter(nil)
	began := time.Now()
	if before, after, err = p.change(f, floor); err == nil {
		l.publish(after, began)
	}
	return before, after, err
}

// acquireLatch waits for the key's latch. If news is closed first, it returns nil without the latch.
func (p *proposal) acquireLatch(news <-chan struct{}, until time.Time) error {
	o, l := p.register, p.c.latches.ref(p.key)
	queued := int(l.queued.Add(1) - 1)
	res := o.lock(l.ballots, news, until.Add(p.latchPatience(queued)))
	if l.queued.Add(-1); res == answered {
		if o.latch = l; o.patient {
			o.extendDeadline(time.Now(), o.c.timing.latchWait) // as much as others have left at least
		}
		return nil
	}
	if o.c.latches.unref(o.key, l); res == again {
		return nil
	}
	// The operations before this one may be many, or may wait for nodes that are down.
	o.enter(nil)
	o.candidates() // called for the errors that it records
	for _, replica := range o.replicas {
		if o.isUnheard(replica.ID) {
			o.errs.add(nodeDown, replica.ID, "doesn't answer")
		}
	}
	o.contended = true
	e := o.failed("earlier requests for this key took too long")
	if e.Err == ErrOverloaded && o.ctx.Err() == nil {
		o.c.latchWait.Reached()
	}
	return e
}

// releaseLatch releases the latch and the write barrier, as far as the operation holds them.
func (o *register) releaseLatch() {
	if o.releaseBarrier(); o.latch != nil {
		<-o.latch.ballots
		o.c.latches.unref(o.key, o.latch)
		o.latch = nil
	}
}

// acquireBarrier keeps others from sending a prepare or a write of the key. It must come before the version is
// made, so that versions leave in their order. After a long wait, the operation goes on without the barrier.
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

// lock takes one of a latch's locks, and then returns answered. It returns again if news is closed first,
// and gaveUp if the time is up or the client has gone.
func (o *register) lock(fifo chan<- struct{}, news <-chan struct{}, until time.Time) result {
	select {
	case fifo <- struct{}{}:
		return answered
	default:
	}
	o.leave()
	select {
	case fifo <- struct{}{}:
		return answered
	case <-news:
		return again
	case <-time.After(time.Until(until)):
	case <-o.ctx.Done():
	}
	return gaveUp
}
