package consulproxy

import (
	"context"
	"math"
	"sync"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/hashring/base/limits"
	"ringkv/hashring/base/limits/clients"
)

// An agent accepts a number of connections from one machine, and each request in flight takes one. This file
// divides them. With the default of 200:
//
//	152  blocking queries, which give theirs up when short requests need more
//	 24  short requests
//	 24  the gateway's own client, and the machine's other programs
//
// If the agent refuses a connection all the same, the other programs have more, and the proxy takes fewer.
//
// Over HTTP/2, requests share connections, so only a refusal limits them: see http2.go.

const (
	// defaultConnections is the default of the agent's http_max_conns_per_client.
	defaultConnections = 200
	// othersConnections are those that the proxy leaves alone.
	othersConnections = 24
	// shortConnections are those of the proxy that no blocking query takes.
	shortConnections = 24
	// shedTime is how long the agent gets to notice the connections that were closed.
	shedTime = 250 * time.Millisecond
	// limitMemory is how long a refusal counts, and what the agent has said of its limit.
	limitMemory = time.Minute
	// limitTimeout bounds the question for the agent's limit, which blocking queries wait for.
	limitTimeout = time.Second
)

// connections counts the proxy's requests at the agent. It is safe for concurrent use.
type connections struct {
	limit         *limits.Limit
	isMultiplexed func() bool // reports whether requests share connections

	asking chan struct{} // held while the agent is asked for its limit; guards asked
	asked  time.Time

	mu        sync.Mutex // guards the rest
	accepted  int        // the agent's limit
	reduced   int        // what the proxy may take after a refusal
	refusedAt time.Time  // when reduced was set
	short     int
	waits     map[*wait]struct{}
	waitsOf   map[*clients.Client]int // how many of waits each client has
}

// A wait is a blocking query that has a connection.
type wait struct {
	shed   context.CancelFunc
	client *clients.Client // nil for the gateway's own
}

func newConnections() *connections {
	return &connections{asking: make(chan struct{}, 1), accepted: defaultConnections, waits: map[*wait]struct{}{},
		waitsOf: map[*clients.Client]int{}, isMultiplexed: func() bool { return false }}
}

// learnLimit asks the agent for its limit, unless that was done recently. If it doesn't say, as to a token
// without agent:read, the last number stands.
func (c *connections) learnLimit(ctx context.Context, own *consul.Client) {
	select {
	case c.asking <- struct{}{}:
		defer func() { <-c.asking }()
	case <-ctx.Done():
		return
	}
	if own == nil || time.Since(c.asked) < limitMemory {
		return
	}
	c.asked = time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limitTimeout)
	defer cancel()
	var self struct {
		DebugConfig struct{ HTTPMaxConnsPerClient *int }
	}
	_, err := own.Raw().Query(selfPath, &self, new(consul.QueryOptions).WithContext(ctx))
	if err != nil || self.DebugConfig.HTTPMaxConnsPerClient == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.accepted = *self.DebugConfig.HTTPMaxConnsPerClient; c.accepted <= 0 { // the agent has no limit
		c.accepted = math.MaxInt
	}
	c.shedLocked()
}

// beginShort makes room for a short request. The caller calls end once, when the connection is free again.
func (c *connections) beginShort() (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.short++
	c.shedLocked()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.short--
	}
}

// beginWait reports whether a blocking query may take a connection. w.shed is called if that is needed before endWait.
func (c *connections) beginWait(w *wait) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waits) >= c.maxWaitsLocked() {
		c.limit.Reached()
		if !c.shedForLocked(w.client) {
			return false
		}
	}
	c.waits[w] = struct{}{}
	c.waitsOf[w.client]++
	return true
}

// shedForLocked ends a blocking query of a client that has more than its share against the given one, and reports
// whether there was one. That query polls from then on. So no connection has to be kept free for other clients.
func (c *connections) shedForLocked(client *clients.Client) bool {
	own := int64(c.waitsOf[client]) + 1
	for other, held := range c.waitsOf {
		if !clients.ExceedsShare(int64(held), own) {
			continue
		}
		for w := range c.waits {
			if w.client == other {
				w.shed()
				return c.removeLocked(w)
			}
		}
	}
	return false
}

// removeLocked forgets a blocking query, and reports whether it had a connection.
func (c *connections) removeLocked(w *wait) bool {
	if _, has := c.waits[w]; !has {
		return false
	}
	delete(c.waits, w)
	c.waitsOf[w.client]--
	if c.waitsOf[w.client] == 0 {
		delete(c.waitsOf, w.client)
	}
	return true
}

// endWait reports whether w has kept its connection. If so, it won't be shed any more.
func (c *connections) endWait(w *wait) (kept bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.removeLocked(w)
}

// refused makes room after the agent has refused a connection. Each refusal frees more.
func (c *connections) refused() {
	c.limit.Reached()
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.refusedAt) < shedTime { // the refusal may be older than the last shedding
		return
	}
	c.reduced = max(min(c.roomLocked(), c.short+len(c.waits))-othersConnections, 0)
	c.refusedAt = time.Now()
	c.shedLocked()
}

// roomLocked returns how many connections the proxy may take.
func (c *connections) roomLocked() int {
	room := c.accepted - othersConnections
	if c.isMultiplexed() {
		room = math.MaxInt
	}
	if time.Since(c.refusedAt) < limitMemory {
		return min(room, c.reduced)
	}
	return room
}

func (c *connections) maxWaitsLocked() int {
	return max(c.roomLocked()-max(c.short, shortConnections), 0)
}

// shedLocked ends the blocking queries for which there is no room.
func (c *connections) shedLocked() {
	most := c.maxWaitsLocked()
	for w := range c.waits {
		if len(c.waits) <= most {
			return
		}
		c.limit.Reached()
		w.shed()
		c.removeLocked(w)
	}
}
