package limits

import (
	"context"
	"sync"
	"time"

	"ringkv/hashring/base/limits/clients"
)

// ClientQueues keeps a Queue for each client and name that is in use, so that a client waits only behind its own
// requests. It is safe for concurrent use.
type ClientQueues struct {
	limit   *Limit
	permits int
	maxWait time.Duration
	refusal string

	mu     sync.Mutex // guards queues and their users
	queues map[queueKey]*clientQueue
}

type queueKey struct {
	client *clients.Client
	name   string
}

type clientQueue struct {
	*Queue
	key   queueKey
	users int // requests that hold permits or wait for them
}

// ClientQueues returns ClientQueues that enforce l. The arguments are those of each Queue.
func (l *Limit) ClientQueues(permits int, maxWait time.Duration, refusal string) *ClientQueues {
	return &ClientQueues{limit: l, permits: permits, maxWait: maxWait, refusal: refusal,
		queues: map[queueKey]*clientQueue{}}
}

// A Grant is the permits that one request has of ClientQueues. It is for one goroutine. The zero Grant has none.
type Grant struct {
	of      *ClientQueues
	queue   *clientQueue
	permits int
}

// Acquire is Queue.Acquire for the queue of the client of ctx and a name, which may be empty. A request for more than
// all permits gets all. The program's own work doesn't wait. The caller releases the Grant.
func (c *ClientQueues) Acquire(ctx context.Context, name string, n int) (Grant, error) {
	client := clients.Of(ctx)
	if client == nil {
		return Grant{}, nil
	}
	return c.acquire(ctx, queueKey{client, name}, n)
}

// AcquireByAddress is Acquire for one queue that all clients at an IP address share. Unlike a token or a user agent, a
// sender can't change its address with each request.
func (c *ClientQueues) AcquireByAddress(ctx context.Context, n int) (Grant, error) {
	client := clients.Of(ctx)
	if client == nil {
		return Grant{}, nil
	}
	return c.acquire(ctx, queueKey{name: client.Address()}, n)
}

func (c *ClientQueues) acquire(ctx context.Context, key queueKey, n int) (Grant, error) {
	q, n := c.join(key), min(n, c.permits)
	if err := q.Acquire(ctx, n); err != nil {
		c.leave(q)
		return Grant{}, err
	}
	return Grant{c, q, n}, nil
}

func (c *ClientQueues) join(key queueKey) *clientQueue {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := c.queues[key]
	if q == nil {
		q = &clientQueue{Queue: c.limit.Queue(c.permits, c.maxWait, c.refusal), key: key}
		c.queues[key] = q
	}
	q.users++
	return q
}

func (c *ClientQueues) leave(q *clientQueue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	q.users--
	if q.users == 0 {
		delete(c.queues, q.key)
	}
}

// Keep gives back the permits beyond n.
func (g *Grant) Keep(n int) {
	if n < g.permits {
		g.queue.Release(g.permits - n)
		g.permits = n
	}
}

// Release gives back all permits. It may be called twice.
func (g *Grant) Release() {
	if g.queue != nil {
		g.Keep(0)
		g.of.leave(g.queue)
		*g = Grant{}
	}
}

// ResizeQueue gives the Grant's queue another number of permits, for as long as it is in use.
func (g *Grant) ResizeQueue(permits int) {
	if g.queue != nil {
		g.queue.resize(permits)
	}
}

// IsAwaited reports whether other requests wait in the Grant's queue.
func (g *Grant) IsAwaited() bool { return g.queue != nil && !g.queue.TryAcquire(0) }

// Hold is Acquire of one permit for work whose length the client decides, such as a response that it may read
// slowly. Turns are no help if no permit comes back, so one client gets only its share of them. The caller calls
// release once.
func (q *Queue) Hold(ctx context.Context) (release func(), err error) {
	q.makeShares.Do(func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.shares = q.limit.ClientQueues(clients.ShareOf(q.permits), q.maxWait, q.refusal.Detail)
	})
	share, err := q.shares.Acquire(ctx, "", 1)
	if err != nil {
		return nil, err
	}
	if err := q.Acquire(ctx, 1); err != nil {
		share.Release()
		return nil, err
	}
	return func() {
		q.Release(1)
		share.Release()
	}, nil
}
