// Package cached keeps the result of an expensive query, such as one to all nodes, for a short time. So any number of
// clients that ask for a report cost no more than one.
package cached

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
)

// A Value is computed by one caller at a time (single flight). Callers that arrive meanwhile, or within the TTL, get the
// same result. It is safe for concurrent use.
type Value[K comparable, T any] struct {
	ttl      time.Duration
	turn     *semaphore.Weighted // guards the fields below
	key      K                   // the cache key of last
	computed time.Time           // when last was computed
	last     T
}

// New returns a Value that reuses a result for ttl.
func New[K comparable, T any](ttl time.Duration) *Value[K, T] {
	return &Value[K, T]{ttl: ttl, turn: semaphore.NewWeighted(1)}
}

// Get returns the cached result if it has the same key and hasn't expired. Otherwise it calls compute with the previous
// result. Others wait for compute, so its context isn't cancelled with ctx, and it has to set a timeout of its own. Get
// returns the zero value if ctx is done while it waits for another caller.
func (v *Value[K, T]) Get(ctx context.Context, key K, compute func(ctx context.Context, previous T) T) (result T) {
	if v.turn.Acquire(ctx, 1) != nil {
		return result
	}
	defer v.turn.Release(1)
	if v.key != key || time.Since(v.computed) >= v.ttl {
		v.last = compute(context.WithoutCancel(ctx), v.last)
		v.key, v.computed = key, time.Now()
	}
	return v.last
}
