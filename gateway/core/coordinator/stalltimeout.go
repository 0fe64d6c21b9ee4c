package coordinator

import (
	"context"
	"time"

	"ringkv/hashring/base/poll"
)

// This file marks the requests for which a late answer is better than an error. Those are the
// requests of Consul's API: its clients don't retry, because Consul holds a request while it has no leader.
//
// The router puts the stall timeout into the context, and the coordinator gives each operation that long: see stall.go.
// It is no deadline of the request, since a blocking query or a long list may meet a stall after minutes.

// StallRetryInterval is how often such a request tries again what has failed at once.
const StallRetryInterval = 200 * time.Millisecond

type stallTimeoutKey struct{}

// WithStallTimeout returns a context whose operations each outlast a stall of d. With 0, they don't.
func WithStallTimeout(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, stallTimeoutKey{}, d)
}

// StallTimeout returns the stall timeout of a context, 0 if it has none.
func StallTimeout(ctx context.Context) time.Duration {
	d, _ := ctx.Value(stallTimeoutKey{}).(time.Duration)
	return d
}

// RetryThroughStall calls try once, and again while it reports a stall and the stall timeout of ctx hasn't passed. It is
// for work that many requests share, which can't take the timeout of one of them. try must have no effect if it stalls.
func RetryThroughStall(ctx context.Context, try func() (stalled bool)) {
	for began := time.Now(); try() && time.Since(began) < StallTimeout(ctx); {
		if poll.Pause(ctx, StallRetryInterval); ctx.Err() != nil {
			return
		}
	}
}
