package main

import (
	"context"
	"time"
)

const (
	sharedFresh  = time.Second            // for so long, all get the same answer
	nodesTimeout = 500 * time.Millisecond // for the answers of all nodes
)

// A shared answer takes questions to all nodes. So one request finds it, and others that come in the
// meantime, or soon after, get the same.
type shared[T any] struct {
	turn  chan struct{} // held by who finds it; guards the rest
	about any           // what last is about
	at    time.Time     // of last
	last  T
}

func newShared[T any]() shared[T] { return shared[T]{turn: make(chan struct{}, 1)} }

// get returns what find returns, or what it returned a moment ago about the same thing. The answer is
// zero if nobody waits for it any more.
func (s *shared[T]) get(ctx context.Context, about any, find func(context.Context) T) (answer T) {
	select {
	case s.turn <- struct{}{}: // soon: who holds it waits for nodesTimeout at most
	case <-ctx.Done():
		return answer
	}
	defer func() { <-s.turn }()
	if s.about != about || time.Since(s.at) >= sharedFresh {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodesTimeout)
		defer cancel()
		s.last = find(ctx)
		s.about, s.at = about, time.Now()
	}
	return s.last
}
