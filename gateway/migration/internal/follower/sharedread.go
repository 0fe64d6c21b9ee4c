package follower

import (
	"context"
	"sync/atomic"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
)

// A sharedRead lets concurrent requests share one read, so that a process has at most one such read in flight, however
// busy it is. Unlike with singleflight, no request gets the result of a read that began before its call.
type sharedRead[T any] struct {
	begun   atomic.Uint64 // the number of reads that have begun
	running chan struct{} // a mutex that is held during a read; guards result and err

	result T // the result of the latest read
	err    error
}

func newSharedRead[T any]() *sharedRead[T] { return &sharedRead[T]{running: make(chan struct{}, 1)} }

// do returns the result of a call of read that began after the call of do. Other requests share that call, so read gets
// a context that is never canceled, and must set a timeout of its own. That context also turns off the retries by which
// a request waits for unresponsive nodes (see coordinator.WithStallTimeout).
func (s *sharedRead[T]) do(ctx context.Context, read func(context.Context) (T, error)) (result T, _ error) {
	before := s.begun.Load()
	select {
	case s.running <- struct{}{}:
		defer func() { <-s.running }()
	case <-ctx.Done():
		return result, httpapi.NotReadyf("the request ended while it waited for the table of folders")
	}
	if s.begun.Load() == before {
		s.begun.Add(1)
		s.result, s.err = read(coordinator.WithStallTimeout(context.WithoutCancel(ctx), 0))
	}
	return s.result, s.err
}
