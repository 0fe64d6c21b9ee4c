// Package patience marks the requests for which a late answer is better than an error. Those are the
// requests of Consul's API: its clients don't retry, because Consul holds a request while it has no leader.
//
// The router puts the patience into the context, and the coordinator gives each operation that long: see
// coordinator/stall.go. It is no deadline of the request, since a blocking query or a long list may meet
// a stall after minutes.
package patience

import (
	"context"
	"time"

	"ringkv/hashring/poll"
)

// RetryInterval is how often a patient request tries again what has failed at once.
const RetryInterval = 200 * time.Millisecond

type key struct{}

// With returns a context whose operations each outlast a stall of d. With 0, they don't.
func With(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, key{}, d)
}

// Of returns the patience of a context, 0 if it has none.
func Of(ctx context.Context) time.Duration {
	d, _ := ctx.Value(key{}).(time.Duration)
	return d
}

// Retry calls try once, and again while it reports a stall and ctx has patience left. It is for work that
// many requests share, which can't have the patience of one of them. try must have no effect if it stalls.
func Retry(ctx context.Context, try func() (stalled bool)) {
	for began := time.Now(); try() && time.Since(began) < Of(ctx); {
		if poll.Pause(ctx, RetryInterval); ctx.Err() != nil {
			return
		}
	}
}
