package coordinator

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
)

// This file is the admission control for operations on single keys. Without it, requests of thousands of clients
// would wait in the nodes' queues and time out after the work is done, which leaves writes in doubt. Instead,
// operations wait here in order of arrival before anything is sent, and their timeout begins once they are
// admitted. An operation that waits too long fails with ErrOverloaded, which is the backpressure that clients see.
//
// An operation holds its permit only while the nodes work for it. It releases the permit early if it waits for
// anything else, so that one hot key or one unavailable slot doesn't hold up the other keys.

const (
	// maxReads and maxWrites bound the concurrent reads and writes. Reads have their own permits, since writes wait
	// for disks. The bounds allow 50,000 requests a second, at a latency of 10 ms for reads and 20 ms for writes.
	maxReads  = 512
	maxWrites = 1024
	// maxDeletions bounds the recursive deletes. Each takes a write on every node.
	maxDeletions = 32
)

// queues holds a Coordinator's admission queues. Each kind of work has its own queue, so that it can't take the
// permits of other work that it is waiting for.
type queues struct {
	reads, writes *limits.Queue
	// transacting admits transactions. Each takes one permit per key, up to maxKeysInFlight, and keeps its
	// permits while it backs off.
	transacting *limits.Queue
	wide        *semaphore.Weighted // admits wide transactions: see maxWideKeys
	deleting    *limits.Queue       // admits recursive deletes, until the nodes have been told of their commit
	lists       *limits.Queue
	// intentLists admits the lists that a change makes while it holds an intent. They can't share the queue of ordinary
	// lists, because all of its permits may be held by lists that are waiting for that intent to end.
	intentLists *limits.Queue
	// scans admits the work for which nodes go through all keys of a cached folder: the lists that fill the cache,
	// and the comparisons of checksums in rejoin.go. A list that fills the cache also needs a permit from
	// queues.lists.
	scans    *limits.Queue
	disputed *limits.Queue // the reads by which lists settle single keys on which the nodes disagree
}

func newQueues(set *limits.Set, maxWait time.Duration) queues {
	const (
		do        = "send less at a time, or add gateways and nodes"
		underWay  = " are under way at this gateway: send less at a time"
		manyLists = "too many lists are under way: try again in a moment"
	)
	reads := set.Declare("reads", maxReads, "reads under way", do)
	writes := set.Declare("writes", maxWrites, "writes under way", do)
	lists := set.Declare("lists", maxLists, "lists being read at a time",
		"list less often or watch instead, or add a gateway")
	return queues{
		reads:       reads.Queue(maxReads, maxWait, "too many reads"+underWay),
		writes:      writes.Queue(maxWrites, maxWait, "too many writes"+underWay),
		wide:        semaphore.NewWeighted(maxWideTransactions),
		transacting: writes.Queue(maxWrites, maxWait, "too many transactions"+underWay),
		deleting:    writes.Queue(maxDeletions, maxWait, "too many recursive deletes"+underWay),
		lists:       lists.Queue(maxLists, maxWait, manyLists),
		intentLists: lists.Queue(maxLists, maxWait, manyLists),
		scans:       lists.Queue(maxScans, listQueueTimeout, manyLists),
		disputed:    lists.Queue(maxLists*listReads, maxWait, manyLists),
	}
}

// overloadError wraps an admission queue's refusal in ErrOverloaded. It returns nil if refusal is nil.
func overloadError(refusal error) error {
	if refusal == nil {
		return nil
	}
	return &Error{Err: limits.ErrOverloaded, NoEffect: true, Detail: refusal.Error()}
}

// admitList waits until the queue q admits a list. Set begun if the list continues work that is under way, such as
// a list of several pages. admitList then waits longer, up to listQueueTimeout, so that this work isn't wasted.
func (c *Coordinator) admitList(ctx context.Context, q *limits.Queue, begun bool) error {
	if !begun {
		return overloadError(c.AcquireThroughStall(ctx, q, 1))
	}
	ctx, cancel := context.WithTimeout(ctx, listQueueTimeout)
	defer cancel()
	return overloadError(q.Continue(ctx, 1))
}

// admit waits for a permit of the queue, and then begins an operation on key. The caller must call releasePermit.
func (c *Coordinator) admit(ctx context.Context, queue *limits.Queue, key string) (*register, error) {
	if err := c.acquire(ctx, queue, 1); err != nil {
		return nil, err
	}
	o, err := c.begin(ctx, key)
	if err != nil {
		queue.Release(1)
		return nil, err
	}
	o.permitQueue = queue
	if queue == c.writes {
		o.author = record.AuthorOf(ctx)
	}
	return o, nil
}

// acquire takes n permits of q. If it has to wait for them, it records the time in c.queuedAt as a sign of
// overload.
func (c *Coordinator) acquire(ctx context.Context, q *limits.Queue, n int) (err error) {
	if q.TryAcquire(n) {
		return nil
	}
	c.queuedAt.Store(new(time.Now()))
	if q == c.transacting {
		err = c.AcquireThroughStall(ctx, q, n)
	} else {
		err = q.Acquire(ctx, n)
	}
	c.queuedAt.Store(new(time.Now()))
	return overloadError(err)
}

// renewUnderOverload restarts the operation's timeout before its write if operations have recently waited for
// admission. It does so at most once per operation. Under such load, the read or prepare before the write has used
// up time in the nodes' queues. With only the remaining time, the write could time out before the replicas' replies
// arrive, and its outcome would be unknown.
func (o *register) renewUnderOverload() {
	if at := o.c.queuedAt.Load(); at != nil && !o.deadlineRenewed && o.began.Sub(*at) < o.c.timing.timeout {
		o.deadlineRenewed = true
		o.extendDeadline(time.Now(), o.c.timing.timeout)
	}
}

// releasePermit releases the operation's admission permit, if it still holds one.
func (o *register) releasePermit() {
	if o.permitQueue != nil {
		o.permitQueue.Release(1)
		o.permitQueue = nil
	}
}

// releasePermitIfStuck releases the operation's admission permit if fewer than a quorum of the key's replicas are
// likely to answer.
func (o *register) releasePermitIfStuck() {
	responsive := 0
	for _, replica := range o.replicas {
		if replica.Passing && !o.c.peers.Silent(replica.ID) {
			responsive++
		}
	}
	if responsive < o.quorumSize {
		o.releasePermit()
	}
}
