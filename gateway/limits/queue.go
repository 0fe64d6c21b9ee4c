package limits

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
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

// A Queue is admission control: it hands out a fixed number of permits in the order of arrival, and refuses
// those who have waited too long. So under overload, requests wait before they have cost anything, instead of
// timing out halfway. It is safe for concurrent use.
//
// Its limit counts as reached by a refusal, or by a quarter of the longest wait. Shorter waits are normal in
// a burst.
//
// Thousands may wait at once. Their deadlines are in the order of the queue, so one timer serves them all.
type Queue struct {
	limit   *Limit
	maxWait time.Duration
	refusal *Exceeded

	mu      sync.Mutex // guards the fields below
	free    int
	waiters list.List   // of *waiter, in order of arrival
	timer   *time.Timer // fires at the first deadline or earlier; nil while no waiter has one
}

type waiter struct {
	permits  int
	deadline time.Time     // zero for Continue
	done     chan struct{} // closed when the waiter is taken out of the queue
	granted  bool          // set before done is closed
}

// Queue returns a Queue that enforces l with so many permits. Several may share a limit. With a maxWait of
// 0, Acquire never waits. refusal is the Detail of its errors.
func (l *Limit) Queue(permits int, maxWait time.Duration, refusal string) *Queue {
	return &Queue{limit: l, maxWait: maxWait, refusal: l.exceeded(refusal), free: permits}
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

func (q *Queue) wait(ctx context.Context, n int, timed bool) error {
	w := &waiter{permits: n, done: make(chan struct{})}
	q.mu.Lock()
	began := time.Now()
	if timed {
		w.deadline = began.Add(q.maxWait)
	}
	element := q.waiters.PushBack(w)
	q.grantLocked()
	q.mu.Unlock()

	select {
	case <-w.done:
	case <-ctx.Done():
		q.withdraw(element)
	}
	timedOut := !w.granted && !errors.Is(ctx.Err(), context.Canceled)
	if timedOut || timed && time.Since(began) > q.maxWait/4 {
		q.limit.Reached()
	}
	if !w.granted {
		return q.refusal
	}
	return nil
}

// withdraw takes a waiter out of the queue, with the permits that it may have got meanwhile.
func (q *Queue) withdraw(element *list.Element) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiters.Remove(element)
	if w := element.Value.(*waiter); w.granted {
		w.granted, q.free = false, q.free+w.permits
	}
	q.grantLocked()
}

// grantLocked gives the free permits to the first waiters, and keeps the timer running while any are left.
func (q *Queue) grantLocked() {
	for first := q.waiters.Front(); first != nil; first = q.waiters.Front() {
		w := first.Value.(*waiter)
		if w.permits > q.free {
			break
		}
		w.granted, q.free = true, q.free-w.permits
		q.waiters.Remove(first)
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
			q.waiters.Remove(e)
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
