package coordinator

import (
	"context"
	"slices"
	"time"

	"ringkv/gateway/internal/patience"
	"ringkv/gateway/limits"
	"ringkv/hashring/poll"
)

// This file lets an operation outlast a stall of the nodes if its context has patience: see package patience.
//
// A patient operation has a later deadline, and is otherwise the same. It is never begun again: a write that
// has been sent is sent again under its own version, which takes effect once. The durations in timing still
// follow from the timeout, so patient and other operations compete for a key on equal terms.
//
// Overload is no stall. A node that reports it ends the operation at once, and a long queue keeps a request
// beyond its usual wait only while nodes are missing.

// shortLatchQueue is how many operations may wait for a key's latch before the key counts as overloaded.
// If fewer wait for long, it is because ballots are slow.
const shortLatchQueue = 64

// awaitReplicas is for an operation that has too few replicas left to ask. A patient one pauses, and then
// forgets which have failed. It reports whether to try again.
func (o *register) awaitReplicas() bool {
	if !o.patient {
		return false
	}
	o.leave()
	o.releaseBarrier()
	if !o.pauseInStall() {
		return false
	}
	o.down = nil
	o.enter(nil)
	return true
}

// pauseInStall backs off for longer than after a conflict, and reports whether there is time for another try.
func (o *call) pauseInStall() bool {
	wait := conflict{jitter: o.c.opt.Random()}.jittered(patience.RetryInterval)
	if time.Until(o.deadline) < wait+o.c.timing.hedgeAfter {
		return false
	}
	poll.Pause(o.ctx, wait)
	return o.ctx.Err() == nil
}

// latchPatience returns how much longer than usual the operation waits for its key's latch, behind so many
// others. Those that acquire a lock are patient in a queue of any length, since the losers share a ballot.
func (p *proposal) latchPatience(queued int) time.Duration {
	if p.patient && (queued < shortLatchQueue || p.intent != nil && p.intent.Locking || p.c.stalled()) {
		return max(patience.Of(p.ctx)-p.c.timing.latchWait, 0)
	}
	return 0
}

// AcquireThroughStall is q.Acquire for the queues of lists and transactions, which keep their permits during a
// stall. Operations on single keys give theirs up: see leaveIfStuck.
func (c *Coordinator) AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) (err error) {
	if q.TryAcquire(n) {
		return nil
	}
	patience.Retry(ctx, func() bool {
		before := c.stalled() // if the stall ends just before the wait does, the queue hasn't drained yet
		err = q.Acquire(ctx, n)
		return err != nil && (before || c.stalled())
	})
	return err
}

// stalled reports whether so many nodes are gone or send nothing that a slot may have no quorum.
func (c *Coordinator) stalled() bool {
	view := c.view()
	if view == nil {
		return false
	}
	hearer, hears := c.peers.(Hearer)
	missing, replicas := 0, len(view.Replicas(0))
	for _, n := range slices.Concat(view.Nodes(), view.Down()) {
		if n.Addr == "" || hears && hearer.Unheard(n.ID) >= c.timing.stallAfter {
			missing++
		}
	}
	return missing > replicas-c.quorum(replicas)
}
