package main

import (
	"context"
	"time"
)

const (
	defaultCacheTTL  = time.Second            // how long newCached reuses a result
	nodeQueryTimeout = 500 * time.Millisecond // timeout for querying all nodes
)

// A cached value is the result of an expensive query, such as one to all nodes. One request at a time computes it
// (single flight), and requests that arrive meanwhile or within the TTL get the same result.
type cached[T any] struct {
	ttl      time.Duration
	lock     chan struct{} // a mutex whose wait can be cancelled; guards the fields below
	key      any           // the cache key of last
	computed time.Time     // when last was computed
	last     T
}

func newCached[T any]() cached[T] { return newCachedFor[T](defaultCacheTTL) }

func newCachedFor[T any](ttl time.Duration) cached[T] {
	return cached[T]{ttl: ttl, lock: make(chan struct{}, 1)}
}

// get returns the cached result if it has the same key and hasn't expired. Otherwise it calls compute, with a context
// that ends after nodeQueryTimeout, whatever becomes of ctx. It returns the zero value if ctx is done while it waits
// for another caller.
func (c *cached[T]) get(ctx context.Context, key any, compute func(context.Context) T) (result T) {
	select {
	case c.lock <- struct{}{}: // compute holds the lock for nodeQueryTimeout, or a few seconds if Consul hangs
	case <-ctx.Done():
		return result
	}
	defer func() { <-c.lock }()
	if c.key != key || time.Since(c.computed) >= c.ttl {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeQueryTimeout)
		defer cancel()
		c.last = compute(ctx)
		c.key, c.computed = key, time.Now()
	}
	return c.last
}
