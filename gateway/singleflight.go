package main

import (
	"context"
	"time"
)

const (
	sharedFresh  = time.Second            // how long a result is reused by default
	nodesTimeout = 500 * time.Millisecond // timeout for querying all nodes
)

// A shared value is the result of querying all nodes, computed in single flight and cached briefly:
// one request computes it, and those that come meanwhile or soon after get the same.
type shared[T any] struct {
	fresh time.Duration // how long a result is reused
	turn  chan struct{} // held while computing; guards the fields below
	about any           // the cache key of last
	at    time.Time     // when last was computed
	last  T
}

func newShared[T any]() shared[T] { return newSharedFor[T](sharedFresh) }

func newSharedFor[T any](fresh time.Duration) shared[T] {
	return shared[T]{fresh: fresh, turn: make(chan struct{}, 1)}
}

// get returns the result of find, or a fresh cached result for the same key about. It returns the
// zero value if ctx is done while it waits for another caller.
func (s *shared[T]) get(ctx context.Context, about any, find func(context.Context) T) (answer T) {
	select {
	case s.turn <- struct{}{}: // the holder takes nodesTimeout, or a few seconds if Consul hangs
	case <-ctx.Done():
		return answer
	}
	defer func() { <-s.turn }()
	if s.about != about || time.Since(s.at) >= s.fresh {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodesTimeout)
		defer cancel()
		s.last = find(ctx)
		s.about, s.at = about, time.Now()
	}
	return s.last
}
