package coordinator

import (
	"context"
	"slices"
	"time"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/reqtrace"
)

// This file lets an operation wait out a stall: a time in which so many nodes are gone or silent that a slot may
// have no quorum. An operation waits, and is called patient, if WithStallTimeout has marked its context with a time
// to wait.
//
// A patient operation has a later deadline, keeps trying when too few replicas can be reached, and may wait longer
// in queues. It is never restarted: a write that has been sent is sent again under the same version, so it takes
// effect once. The durations in the type timing are still derived from Options.Timeout, so patient and ordinary
// operations compete for a key on equal terms.
//
// Overload doesn't count as a stall. If a round misses its quorum and a node has reported overload, the operation
// ends at once. A request stays in a long queue beyond the usual wait only during a stall, except that lock
// acquisitions always may (see extraLatchWait).

// shortLatchQueue is how many operations may wait for a key's latch before the key counts as overloaded. A long
// wait in a shorter queue is blamed on slow ballots.
const shortLatchQueue = 64

// awaitReplicas reports whether an operation that has too few replicas left to ask should try again. It should only if
// its context lets it wait out a stall of the nodes. It then backs off, and forgets which replicas have failed.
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
	wait := conflict{jitter: o.c.opt.Random()}.jittered(StallRetryInterval)
	if time.Until(o.deadline) < wait+o.c.timing.hedgeAfter {
		return false
	}
	o.pause(reqtrace.Quorum, wait)
	// The cluster is closed once all its nodes are given up. Their empty successors must not answer a waiting request.
	view := o.c.view()
	return o.ctx.Err() == nil && (view == nil || !view.Document().Closed)
}

// extraLatchWait returns how much longer than usual the operation may wait for its key's latch, with queued operations
// ahead of it. Only an operation that may wait out a stall gets extra time, and only if the queue is short or the nodes
// are stalled. If the operation acquires a lock, the queue may have any length: once one ballot finds the lock held,
// all waiting acquisitions reuse that result, so the queue drains quickly.
func (p *proposal) extraLatchWait(queued int) time.Duration {
	if p.patient && (queued < shortLatchQueue || (p.intent != nil && p.intent.Locking) || p.c.stalled()) {
		return max(StallTimeout(p.ctx)-p.c.timing.latchWait, 0)
	}
	return 0
}

// AcquireThroughStall takes n permits of q. If ctx lets the request wait out a stall of the nodes (WithStallTimeout),
// it keeps trying while the stall lasts. It is for the queues of lists and transactions, which stay full during a
// stall. Operations on single keys release their permits instead.
func (c *Coordinator) AcquireThroughStall(ctx context.Context, q *limits.Queue, n int) (err error) {
	if q.TryAcquire(n) {
		return nil
	}
	RetryThroughStall(ctx, func() bool {
		// Retry if the nodes were stalled before or after the wait for the permits. If a stall ends during that wait,
		// the queue may still be full because of it.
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
	missing, replicas := 0, len(view.Replicas(0))
	for _, n := range slices.Concat(view.Nodes(), view.Down()) {
		if n.Addr == "" || c.peers.Unheard(n.ID) >= c.timing.stallAfter {
			missing++
		}
	}
	return missing > replicas-c.quorum(replicas)
}
