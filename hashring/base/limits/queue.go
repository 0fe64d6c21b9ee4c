package limits

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"ringkv/hashring/base/limits/clients"
	"ringkv/hashring/base/reqtrace"
)

// Exceeded is the error of a request that a limit has refused. The request has had no effect, and HTTP
// clients get it as `overloaded`.
type Exceeded struct {
	Limit  string // the limit's name; empty if it wasn't declared
	Detail string // tells the client what happened, and what to do
}

// Error implements error.
func (e *Exceeded) Error() string { return e.Detail }

func (l *Limit) exceeded(detail string) *Exceeded {
	if l == nil {
		return &Exceeded{Detail: detail}
	}
	return &Exceeded{l.declared.Name, detail}
}

// admission returns what a request waits for while l holds it up. l may be nil.
func (l *Limit) admission() reqtrace.Cause {
	if l == nil {
		return reqtrace.Admission("")
	}
	return reqtrace.Admission(l.declared.Name)
}

// A Queue is admission control: it hands out a fixed number of permits, and refuses those who have waited too
// long. So under overload, requests wait before they have cost anything, instead of timing out halfway. It is safe
// for concurrent use.
//
// The requests of one client get permits in the order of arrival. For the order among clients, see turns.
//
// Its limit counts as reached by a refusal, or by a quarter of the longest wait. Shorter waits are normal in
// a burst.
//
// Thousands may wait at once. Their deadlines are in the order of the queue, so one timer serves them all.
type Queue struct {
	limit   *Limit
	maxWait time.Duration
	refusal *Exceeded

	makeShares sync.Once
	shares     *ClientQueues // see Hold

	mu      sync.Mutex // guards the fields below
	permits int
	free    int
	waiters list.List   // of *waiter, in order of arrival
	timer   *time.Timer // fires at the first deadline or earlier; nil while no waiter has one
	turns   *turns      // has the same waiters
	isTurn  bool        // the next grant goes by turns, and not by arrival
}

type waiter struct {
	permits  int
	deadline time.Time     // zero for Continue
	done     chan struct{} // closed when the waiter is taken out of the queue
	granted  bool          // set before done is closed

	inQueue *list.Element // in Queue.waiters; nil once the waiter is taken out
	line    *line
	inLine  *list.Element
}

// Queue returns a Queue that enforces l with so many permits. Several may share a limit. With a maxWait of
// 0, Acquire never waits. refusal is the Detail of its errors.
func (l *Limit) Queue(permits int, maxWait time.Duration, refusal string) *Queue {
	return &Queue{limit: l, permits: permits, maxWait: maxWait, refusal: l.exceeded(refusal), free: permits,
		turns: new(turns)}
}

// TryAcquire takes n permits if they are free and nobody waits, and reports whether it has.
func (q *Queue) TryAcquire(n int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiters.Len() > 0 || q.free < n {
		return false
	}
	q.free -= n
	return true
}

// Acquire waits for n permits, which the caller has to Release. After the longest wait, or when ctx is done,
// it takes none and returns *Exceeded.
func (q *Queue) Acquire(ctx context.Context, n int) error {
	if q.TryAcquire(n) {
		return nil
	}
	if q.maxWait == 0 {
		q.limit.Reached()
		return q.refusal
	}
	return q.wait(ctx, n, true)
}

// Continue is Acquire for work that has begun, and that a refusal would waste: it waits until ctx is done.
func (q *Queue) Continue(ctx context.Context, n int) error {
	if q.TryAcquire(n) {
		return nil
	}
	return q.wait(ctx, n, false)
}

// Release gives back n permits.
func (q *Queue) Release(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += n
	q.grantLocked()
}

// resize changes the number of permits. If more are taken, the next waiter gets one when enough have come back.
func (q *Queue) resize(permits int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += permits - q.permits
	q.permits = permits
	q.grantLocked()
}

func (q *Queue) wait(ctx context.Context, n int, timed bool) error {
	w := &waiter{permits: n, done: make(chan struct{})}
	client := clients.Of(ctx)
	q.mu.Lock()
	began := time.Now()
	if timed {
		w.deadline = began.Add(q.maxWait)
	}
	w.inQueue = q.waiters.PushBack(w)
	q.turns.add(w, client)
	q.grantLocked()
	q.mu.Unlock()
	defer reqtrace.Waited(ctx, q.limit.admission(), began)

	select {
	case <-w.done:
	case <-ctx.Done():
		q.withdraw(w)
	}
	timedOut := !w.granted && !errors.Is(ctx.Err(), context.Canceled)
	if timedOut || (timed && time.Since(began) > q.maxWait/4) {
		q.limit.Reached()
	}
	if !w.granted {
		return q.refusal
	}
	return nil
}

// withdraw takes a waiter out of the queue, with the permits that it may have got meanwhile.
func (q *Queue) withdraw(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.removeLocked(w)
	if w.granted {
		w.granted, q.free = false, q.free+w.permits
	}
	q.grantLocked()
}

// removeLocked takes a waiter out of the queue, if it is still there.
func (q *Queue) removeLocked(w *waiter) {
	if w.inQueue != nil {
		q.waiters.Remove(w.inQueue)
		q.turns.remove(w)
		w.inQueue = nil
	}
}

// grantLocked gives the free permits to the next waiters, and keeps the timer running while any are left.
func (q *Queue) grantLocked() {
	for first := q.waiters.Front(); first != nil; first = q.waiters.Front() {
		w := first.Value.(*waiter)
		if q.isTurn {
			w = q.turns.next()
		}
		if w.permits > q.free {
			break
		}
		q.isTurn = !q.isTurn
		q.turns.pass(w)
		w.granted, q.free = true, q.free-w.permits
		q.removeLocked(w)
		close(w.done)
	}
	if q.waiters.Len() == 0 {
		q.stopTimerLocked()
	}
	for e := q.waiters.Front(); e != nil && q.timer == nil; e = e.Next() {
		if w := e.Value.(*waiter); !w.deadline.IsZero() {
			q.timer = time.AfterFunc(time.Until(w.deadline), q.expire)
		}
	}
}

// expire refuses the waiters whose deadline has come.
func (q *Queue) expire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for e := q.waiters.Front(); e != nil; {
		w, next := e.Value.(*waiter), e.Next()
		if now.Before(w.deadline) {
			break
		}
		if !w.deadline.IsZero() {
			q.removeLocked(w)
			close(w.done)
		}
		e = next
	}
	q.stopTimerLocked()
	q.grantLocked()
}

func (q *Queue) stopTimerLocked() {
	if q.timer != nil {
		q.timer.Stop()
		q.timer = nil
	}
}
