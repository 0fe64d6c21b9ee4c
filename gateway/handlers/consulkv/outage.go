package consulkv

import (
	"errors"
	"sync/atomic"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// outageTTL is how long after an answer from last replicas the outage is taken to go on.
const outageTTL = time.Minute

// An outage knows when stale reads needn't wait for a quorum. The view tells which nodes are silent. But only a read
// tells whether their handoff had ended, or whether nodes that do answer can't serve.
type outage struct {
	view func() *placement.View    // may be nil, or return nil
	seen atomic.Pointer[time.Time] // when last replicas have last answered
	// closed has, for each slot and then for lists, the Unix nanoseconds of a loss after which a quorum has answered.
	closed [hashring.Slots + 1]atomic.Int64
}

func (o *outage) goesOn() bool {
	seen := o.seen.Load()
	return seen != nil && time.Since(*seen) < outageTTL
}

// A quorumLoss is what the view says of the keys of one read. The zero quorumLoss is none.
type quorumLoss struct {
	since  time.Time
	closed *atomic.Int64
}

func (o *outage) lossOf(q *query) quorumLoss {
	if o.view == nil {
		return quorumLoss{}
	}
	view := o.view()
	switch {
	case view == nil || !(quorumLoss{view.LastQuorumLost(), &o.closed[hashring.Slots]}).isOpen(): // a list closes all
		return quorumLoss{}
	case q.prefix:
		return quorumLoss{view.LastQuorumLost(), &o.closed[hashring.Slots]}
	}
	slot := hashring.SlotOf(q.key)
	return quorumLoss{view.QuorumLost(slot), &o.closed[slot]}
}

// isOpen reports whether there is a loss, and no quorum has answered since.
func (l quorumLoss) isOpen() bool { return !l.since.IsZero() && l.closed.Load() != l.since.UnixNano() }

// closeIfAnswered takes in the result of a read that has used no last replica.
func (l quorumLoss) closeIfAnswered(err error) {
	if l.isOpen() && (err == nil || errors.Is(err, httpapi.NotFound)) {
		l.closed.Store(l.since.UnixNano())
	}
}
