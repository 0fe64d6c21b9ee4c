// Package hedge tells when the nodes that have yet to answer a list are late. They are measured
// against the first answer: if that took long too, the gateway or the whole cluster is busy, and
// asking more nodes would only add to the load. Recent remembers the nodes to ask last.
package hedge

import (
	"context"
	"time"

	"ringkv/gateway/wire"
)

// Tick is the least wait before a list proceeds without slow nodes.
const Tick = 20 * time.Millisecond

// A Wait is the wait for the replies to requests that were sent together.
type Wait struct {
	Began time.Time
	Late  time.Duration // time after Began at which unanswered nodes count as late
	heard bool          // some node has answered
	tick  *time.Ticker
}

// Start begins a Wait, which the caller must stop. late is its Late until the first reply.
func Start(late time.Duration) *Wait {
	return &Wait{Began: time.Now(), Late: late, tick: time.NewTicker(Tick)}
}

// Stop frees the Wait's timer.
func (w *Wait) Stop() { w.tick.Stop() }

// Next returns the next reply. While the replies are late, it returns every Tick without one. The
// error is that of ctx.
func (w *Wait) Next(ctx context.Context, replies <-chan wire.Reply) (_ wire.Reply, got bool, _ error) {
	for {
		select {
		case reply := <-replies:
			if !w.heard {
				w.heard, w.Late = true, 2*time.Since(w.Began)
			}
			return reply, true, nil
		case <-ctx.Done():
			return wire.Reply{}, false, ctx.Err()
		case <-w.tick.C:
			if len(replies) == 0 && time.Since(w.Began) >= w.Late {
				return wire.Reply{}, false, nil
			}
		}
	}
}
