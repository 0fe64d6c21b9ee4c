package coordinator

import (
	"context"
	"time"

	"ringkv/gateway/limits"
	"ringkv/gateway/record"
)

// This file is the admission control for operations on single keys. Without it, thousands of clients
// would stand in the queues of the nodes, and their operations would time out after the work is done.
// A write would then end in doubt. Here they wait in the order of their arrival before anything is
// sent, and their timeout begins once they are admitted. One that waits too long fails with
// ErrOverloaded, which is the backpressure that clients see.
//
// An operation holds its permit only while the nodes work for it. It leaves early if it waits for
// something else, so that one hot key or one unavailable slot doesn't hold up the other keys.

const (
	// Reads have permits of their own, since writes wait for disks. Each number allows 50,000 requests
	// a second at a latency of 10 or 20 ms.
	maxReads  = 512
	maxWrites = 1024
)

// queues are the admission control of a Coordinator. They are separate so that no kind of work can take the
// permits of the work that it waits for.
type queues struct {
	reads, writes *limits.Queue
	transacting   *limits.Queue // a permit for each key, which is kept while the transaction waits
	lists         *limits.Queue
	intentLists   *limits.Queue // lists under an intent, for which all other lists may be waiting
	scans         *limits.Queue // lists that fill a cache; they need a permit of lists as well
	disputed      *limits.Queue // the single-key reads of all lists and cached folders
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
		transacting: writes.Queue(maxWrites, maxWait, "too many transactions"+underWay),
		lists:       lists.Queue(maxLists, maxWait, manyLists),
		intentLists: lists.Queue(maxLists, maxWait, manyLists),
		scans:       lists.Queue(maxScans, listQueueTimeout, manyLists),
		disputed:    lists.Queue(maxLists*listReads, maxWait, manyLists),
	}
}

// overloaded returns a queue's refusal as an error of this package, and nil for nil.
func overloaded(refusal error) error {
	if refusal == nil {
		return nil
	}
	return &Error{Err: ErrOverloaded, NoEffect: true, Detail: refusal.Error()}
}

// admitList waits for a permit for a list. One that has begun waits longer.
func (c *Coordinator) admitList(ctx context.Context, q *limits.Queue, begun bool) error {
	if !begun {
		return overloaded(c.AcquireThroughStall(ctx, q, 1))
	}
	ctx, cancel := context.WithTimeout(ctx, listQueueTimeout)
	defer cancel()
	return overloaded(q.Continue(ctx, 1))
}

// admit waits for a permit, and then begins an operation on key. The caller must call leave.
func (c *Coordinator) admit(ctx context.Context, a *limits.Queue, key string) (*register, error) {
	if err := c.acquire(ctx, a, 1); err != nil {
		return nil, err
	}
	o, err := c.begin(ctx, key)
	if err != nil {
		a.Release(1)
		return nil, err
	}
	if o.admitted = a; a == c.writes {
		o.author = record.AuthorOf(ctx)
	}
	return o, nil
}

// acquire waits for n permits, and notes when it has had to.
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
	return overloaded(err)
}

// renewUnderOverload gives the write of an operation a full timeout, once, if operations have
// lately waited for admission. The read or prepare before it has then stood in the nodes' queues,
// too. With only the rest of the time, the write would be carried out and still end in doubt.
func (o *register) renewUnderOverload() {
	if at := o.c.queuedAt.Load(); at != nil && !o.renewed && o.began.Sub(*at) < o.c.timing.timeout {
		o.renewed = true
		o.extendDeadline(time.Now(), o.c.timing.timeout)
	}
}

// leave gives up the operation's permit, if it still has one.
func (o *register) leave() {
	if o.admitted != nil {
		o.admitted.Release(1)
		o.admitted = nil
	}
}

// leaveIfStuck leaves if too few of the key's replicas are likely to answer.
func (o *register) leaveIfStuck() {
	responsive := 0
	for _, replica := range o.replicas {
		if replica.Passing && !o.c.peers.Silent(replica.ID) {
			responsive++
		}
	}
	if responsive < o.w {
		o.leave()
	}
}
