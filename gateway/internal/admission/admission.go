// Package admission is admission control for requests that fan out into many operations, such as
// imports and exports. It is not for requests about one key, which httpapi.Values bounds.
//
// Without a bound, a few hundred of them fill the queues to the nodes. Then each fails halfway, and
// the work that it has done is lost. Here they wait before they begin, in the order of their arrival,
// and are refused before they have cost anything.
//
// Start reading at Queue.Enter.
package admission

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/limits"
)

// MaxWait is how long a request waits to be admitted.
const MaxWait = 5 * time.Second

// A Queue admits requests up to a total weight. It is safe for concurrent use.
type Queue struct {
	room  *semaphore.Weighted
	limit *limits.Limit
	what  string
}

// New returns a Queue with room for that weight. what names the requests, in the plural.
func New(room int, what string, limit *limits.Limit) *Queue {
	return &Queue{semaphore.NewWeighted(int64(room)), limit, what}
}

// Enter waits until there is room. Unless it returns an error, the caller has to call Leave.
func (q *Queue) Enter(ctx context.Context, weight int) error {
	if q.room.TryAcquire(int64(weight)) {
		return nil
	}
	q.limit.Reached()
	ctx, cancel := context.WithTimeout(ctx, MaxWait)
	defer cancel()
	if q.room.Acquire(ctx, int64(weight)) != nil {
		return httpapi.Overloaded.WithDetail(
			"too many " + q.what + " are under way here: try again in a moment")
	}
	return nil
}

// Leave gives back the room that Enter took.
func (q *Queue) Leave(weight int) { q.room.Release(int64(weight)) }
