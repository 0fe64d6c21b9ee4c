// Package poll has the parts of polling loops: exponential backoff (Backoff), cancellable waits
// (Pause, Await, Every), and publishing the latest result to subscribers (Latest). Start reading at Every.
package poll

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A Backoff spaces retries by exponential back-off with jitter: a random part of a limit that
// doubles (https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
type Backoff struct {
	First  time.Duration  // limit of the first wait
	Last   time.Duration  // limit of the longest wait
	Random func() float64 // source of jitter in [0,1); if nil, each wait is the whole limit
	// MinShare is the part of the limit that each wait lasts at least. With 0, a retry may follow at once.
	MinShare float64

	failures int
}

// Next returns how long to wait after one more failure.
func (b *Backoff) Next() time.Duration {
	limit := min(b.Last, b.First<<min(b.failures, 16))
	b.failures++
	if b.Random == nil {
		return limit
	}
	return time.Duration((b.MinShare + (1-b.MinShare)*b.Random()) * float64(limit))
}

// Reset notes a success.
func (b *Backoff) Reset() { b.failures = 0 }

// Pause returns after d, or at once when ctx is done.
func Pause(ctx context.Context, d time.Duration) { Await(ctx, d, nil) }

// Await is a Pause that also ends when it is woken, or wake is closed.
func Await(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
}

// Wake wakes the reader of a channel that has room for one element. It never blocks.
func Wake(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// Every calls f at once, after each interval, and when it is woken, until ctx is done. wake may be
// nil, or of Latest.Subscribe.
func Every(ctx context.Context, interval time.Duration, wake <-chan struct{},
	f func(context.Context)) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		f(ctx)
		select {
		case <-ticker.C:
		case <-wake:
		case <-ctx.Done():
		}
	}
}

// Latest holds the latest value of something that changes as a whole. One goroutine publishes, and
// any number read and subscribe.
type Latest[T any] struct {
	value   atomic.Pointer[T]
	contact atomic.Pointer[time.Time]

	mu    sync.Mutex // guards wakes
	wakes []chan struct{}
}

// Snapshot returns the value, nil before the first one. It takes one atomic load.
func (l *Latest[T]) Snapshot() *T { return l.value.Load() }

// Publish replaces the value and wakes the subscribers. It never blocks.
func (l *Latest[T]) Publish(value *T) {
	l.value.Store(value)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, wake := range l.wakes {
		Wake(wake)
	}
}

// Subscribe returns a channel that wakes its reader after a change. Several changes make one
// wake-up, so that a slow reader holds up nobody. Subscribe first and read then.
func (l *Latest[T]) Subscribe() <-chan struct{} {
	wake := make(chan struct{}, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakes = append(l.wakes, wake)
	return wake
}

// Touch notes that the source has confirmed the value, changed or not.
func (l *Latest[T]) Touch() { l.contact.Store(new(time.Now())) }

// LastContact is when the source last confirmed the value; zero if never.
func (l *Latest[T]) LastContact() time.Time {
	if at := l.contact.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
