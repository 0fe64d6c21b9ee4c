// Package fifo has a weighted semaphore that serves its waiters in the order of their arrival, and
// refuses those who have waited too long.
//
// It is for queues in which thousands of requests wait at once. All wait equally long, so the first
// waiter is always the next to time out, and one timer serves the whole queue. Elsewhere, use
// golang.org/x/sync/semaphore, which needs a context and a timer for each waiter.
package fifo

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// A Semaphore has a fixed number of places. It is safe for concurrent use.
type Semaphore struct {
	maxWait time.Duration

	mu      sync.Mutex // guards the fields below
	free    int64
	waiters list.List   // the queue of blocked Acquire calls, as *waiter, in order of arrival
	timer   *time.Timer // fires at the first waiter's deadline or earlier; nil while nobody waits
}

type waiter struct {
	places   int64
	deadline time.Time
	done     chan struct{} // closed when the waiter is taken out of the queue
	err      error         // nil if it has got its places; set before done is closed
}

// NewSemaphore returns a semaphore with that many places, for which nobody waits longer than maxWait.
func NewSemaphore(places int64, maxWait time.Duration) *Semaphore {
	return &Semaphore{free: places, maxWait: maxWait}
}

// TryAcquire takes n places if they are free and nobody waits, and reports whether it has.
func (s *Semaphore) TryAcquire(n int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiters.Len() > 0 || s.free < n {
		return false
	}
	s.free -= n
	return true
}

// Acquire waits for n places. It takes none if it returns an error: that of ctx, or
// context.DeadlineExceeded after the longest wait.
func (s *Semaphore) Acquire(ctx context.Context, n int64) error {
	w := &waiter{places: n, done: make(chan struct{})}
	s.mu.Lock()
	w.deadline = time.Now().Add(s.maxWait)
	element := s.waiters.PushBack(w)
	s.grantLocked()
	s.mu.Unlock()

	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-w.done:
		if w.err == nil {
			s.free += n
		}
	default:
		s.waiters.Remove(element)
	}
	s.grantLocked()
	return ctx.Err()
}

// Release gives back n places.
func (s *Semaphore) Release(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free += n
	s.grantLocked()
}

// grantLocked gives the free places to the first waiters, and sees to it that the timer runs while
// any are left.
func (s *Semaphore) grantLocked() {
	for first := s.waiters.Front(); first != nil; first = s.waiters.Front() {
		w := first.Value.(*waiter)
		if w.places > s.free {
			if s.timer == nil {
				s.timer = time.AfterFunc(time.Until(w.deadline), s.expire)
			}
			return
		}
		s.free -= w.places
		s.waiters.Remove(first)
		close(w.done)
	}
	s.stopTimerLocked()
}

// expire refuses the waiters whose deadline has come.
func (s *Semaphore) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for first := s.waiters.Front(); first != nil; first = s.waiters.Front() {
		w := first.Value.(*waiter)
		if now.Before(w.deadline) {
			break
		}
		w.err = context.DeadlineExceeded
		s.waiters.Remove(first)
		close(w.done)
	}
	s.stopTimerLocked()
	s.grantLocked()
}

func (s *Semaphore) stopTimerLocked() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}
