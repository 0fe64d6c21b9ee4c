package coordinator

import (
	"context"
	"slices"
	"time"

	"ringkv/gateway/internal/patience"
	"ringkv/gateway/limits"
	"ringkv/hashring/poll"
)

// This file lets an operation wait out a stall of the nodes. An operation does so, and is called patient, if
// package patience has marked its context with a time to wait.
//
// A patient operation differs only in its later deadline. It is never restarted: a write that has been sent is sent
// again under the same version, so it takes effect once. The durations in timing are still derived from
// Options.Timeout, so patient and ordinary operations compete for a key on equal terms.
//
// Overload doesn't count as a stall. A node that reports overload ends the operation at once, and a request stays
// in a long queue beyond the usual wait only while nodes are missing.

// shortLatchQueue is how many operations may wait for a key's latch before the key counts as overloaded. A long
// wait in a shorter queue is blamed on slow ballots.
const shortLatchQueue = 64

// awaitReplicas reports whether an operation that has too few replicas left to ask should try again. Only a patient
// operation does: it backs off, and then forgets which replicas have failed.
func (o *register) awaitReplicas() bool {
	if !o.patient {
		return false
	}
	o.releasePermit()
	o.releaseBarrier()
	if !o.backOffInStall() {
		return false
	}
	o.down = nil
	o.refreshReplicaSet(nil)
	return true
}

// backOffInStall backs off for longer than after a conflict, and reports whether there is time for another try.
func (o *call) backOffInStall() bool {
	wait := conflict{jitter: o.c.opt.Random()}.jittered(patience.RetryInterval)
	if time.Until(o.deadline) < wait+o.c.timing.hedgeAfter {
		return false
	}
	poll.Pause(o.ctx, wait)
	return o.ctx.Err() == nil
}

// extraLatchWait returns how much longer than usual the operation may wait for its key's latch, when queued
// operations are ahead of it. A patient lock acquisition gets the extra time in a queue of any length, since all
// losing acquisitions share one ballot.
func (p *proposal) extraLatchWait(queued int) time.Duration {
	if p.patient && (queued < shortLatchQueue || p.intent != nil && p.intent.Locking || p.c.stalled()) {
		return max(patience.Of(p.ctx)-p.c.timing.latchWait, 0)
	}
	return 0
}

// AcquireThroughStall takes n permits of q, and keeps trying while the nodes are stalled if ctx is patient. It is
// for the queues of lists and transactions, which keep their permits during a stall. Operations on single keys
// release their permits instead.
func (c *Coordinator) AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) (err error) {
	if q.TryAcquire(n) {
		return nil
	}
	patience.Retry(ctx, func() bool {
		// Check for a stall before the wait too: if the stall ends just before the wait does, the queue hasn't
		// drained yet.
		before := c.stalled()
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
