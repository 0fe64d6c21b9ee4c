package coordinator

import (
	"context"
	"errors"
	"time"

	"ringkv/gateway/internal/fifo"
	"ringkv/gateway/limits"
	"ringkv/gateway/record"
)

// This file is the admission control for operations on single keys. Without it, thousands of clients
// would stand in the queues of the nodes, and their operations would time out after the work is done.
// A write would then end in doubt. Here they wait in the order of their arrival before anything is
// sent, and their timeout begins once they are admitted. One that waits too long fails with
// ErrOverloaded, which is the backpressure that clients see.
//
// An operation holds its place only while the nodes work for it. It leaves early if it waits for
// something else, so that one hot key or one unavailable slot doesn't hold up the other keys.

const (
	// Reads have places of their own, since writes wait for disks. Each number allows 50,000 requests
	// a second at a latency of 10 or 20 ms.
	maxReads  = 512
	maxWrites = 1024
)

// An admission bounds the operations of one kind that are under way.
type admission struct {
	places *fifo.Semaphore
	limit  *limits.Limit
	what   string
}

func newAdmissions(set *limits.Set, maxWait time.Duration) (reads, writes *admission) {
	const do = "send less at a time, or add gateways and nodes"
	return &admission{fifo.NewSemaphore(maxReads, maxWait),
			set.Declare("reads", maxReads, "reads under way", do), "reads"},
		&admission{fifo.NewSemaphore(maxWrites, maxWait),
			set.Declare("writes", maxWrites, "writes under way", do), "writes"}
}

// admit waits for a place, and then begins an operation on key. The caller must call leave.
func (c *Coordinator) admit(ctx context.Context, a *admission, key string) (*operation, error) {
	if err := c.takePlaces(ctx, a, 1); err != nil {
		return nil, err
	}
	o, err := c.begin(ctx, key)
	if err != nil {
		a.places.Release(1)
		return nil, err
	}
	if o.admitted = a; a == c.writes {
		o.author = record.AuthorOf(ctx)
	}
	return o, nil
}

// takePlaces waits for so many places in a.
func (c *Coordinator) takePlaces(ctx context.Context, a *admission, n int64) error {
	if a.places.TryAcquire(n) {
		return nil
	}
	began := time.Now()
	c.queuedAt.Store(&began)
	err := a.places.Acquire(ctx, n)
	c.queuedAt.Store(new(time.Now()))
	if errors.Is(err, context.DeadlineExceeded) || time.Since(began) > c.opt.Timeout/4 {
		a.limit.Reached() // only a long wait counts: a short one is normal in a burst
	}
	if err != nil {
		return &Error{Err: ErrOverloaded, NoEffect: true,
			Detail: "too many " + a.what + " are under way at this gateway: send less at a time"}
	}
	return nil
}

// renewUnderOverload gives the write of an operation a full timeout, once, if operations have
// lately waited for admission. The read or prepare before it has then stood in the nodes' queues,
// too. With only the rest of the time, the write would be carried out and still end in doubt.
func (o *operation) renewUnderOverload() {
	if at := o.c.queuedAt.Load(); at != nil && !o.renewed && o.began.Sub(*at) < o.c.opt.Timeout {
		o.renewed = true
		o.extendDeadline(time.Since(o.began) + o.c.opt.Timeout)
	}
}

// leave gives up the operation's place, if it still has one.
func (o *operation) leave() {
	if o.admitted != nil {
		o.admitted.places.Release(1)
		o.admitted = nil
	}
}

// leaveIfStuck leaves if too few of the key's replicas are likely to answer.
func (o *operation) leaveIfStuck() {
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
