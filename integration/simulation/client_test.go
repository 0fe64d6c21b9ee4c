package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"ringkv/hashring/membership"
)

var errAway = errors.New("consul is out of reach")

// A client is one process's way to Consul. What it sees may be old.
type client struct {
	c   *consul
	by  *process
	rng *rand.Rand

	// guarded by c.mu
	seen   *catalog
	number int
	frozen bool          // it sees nothing new
	lag    time.Duration // mean time until it sees something new
	wakes  [3]chan struct{}
}

func (c *consul) client(by *process) *client {
	c.mu.Lock()
	defer c.mu.Unlock()
	cl := &client{
		c: c, by: by, rng: c.w.random(fmt.Sprint("client ", by.m.name, by.life)),
		seen: c.now, number: c.changes, lag: c.w.plan.lag,
	}
	for i := range cl.wakes {
		cl.wakes[i] = make(chan struct{}, 1)
	}
	c.clients = append(c.clients, cl)
	return cl
}

func (cl *client) lagLocked() time.Duration {
	return 100*time.Microsecond + exponential(cl.rng, cl.lag)
}

// see shows the client a catalog, unless it has seen a later one.
func (cl *client) see(now *catalog, number int) {
	cl.c.mu.Lock()
	defer cl.c.mu.Unlock()
	if number <= cl.number || cl.frozen {
		return
	}
	cl.seen, cl.number = now, number
	cl.wake()
}

// wake lets the client's blocking queries look again.
func (cl *client) wake() {
	for _, wake := range cl.wakes {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

// freeze lets the clients of a machine see nothing new, or again what there is.
func (c *consul) freeze(name string, frozen bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cl := range c.clients {
		if cl.by.m.name == name {
			cl.frozen = frozen
			if !frozen {
				time.AfterFunc(cl.lagLocked(), func() { cl.catchUp() })
			}
		}
	}
}

func (cl *client) catchUp() {
	cl.c.mu.Lock()
	now, number := cl.c.now, cl.c.changes
	cl.c.mu.Unlock()
	cl.see(now, number)
}

// heal ends all that is wrong with Consul.
func (c *consul) heal() {
	c.setDown(false)
	c.mu.Lock()
	clear(c.flapping)
	c.hidesSessions = false
	var names []string
	for _, cl := range c.clients {
		cl.lag = time.Millisecond
		names = append(names, cl.by.m.name)
	}
	c.w.plan.lag = time.Millisecond
	c.mu.Unlock()
	for _, name := range names {
		c.freeze(name, false)
	}
}

// reach takes the time of one way to Consul or back, and fails where there is none.
func (cl *client) reach(ctx context.Context, way subject) error {
	d, arrives, cut := cl.c.w.net.travel(way)
	if err := sleep(ctx, d); err != nil {
		return err
	}
	cl.c.mu.Lock()
	down := cl.c.down
	cl.c.mu.Unlock()
	switch {
	case !cl.by.alive() || cut || down || cl.by.m.consul() != cl.c:
		return errAway
	case !arrives:
		<-ctx.Done()
		return ctx.Err()
	}
	return cl.awake(ctx)
}

// awake returns when the machine isn't paused.
func (cl *client) awake(ctx context.Context) error {
	woken := make(chan struct{})
	cl.by.m.whenAwake(func() { close(woken) })
	select {
	case <-woken:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (cl *client) there(ctx context.Context) error {
	return cl.reach(ctx, subject{from: cl.by.m.name, to: "consul"})
}

func (cl *client) back(ctx context.Context) error {
	return cl.reach(ctx, subject{from: "consul", to: cl.by.m.name})
}

// wait returns the catalog that this client sees, once a part of it has a higher index than asked
// for, or the wait is over.
func (cl *client) wait(ctx context.Context, of part, req membership.Question) (*catalog, error) {
	if err := cl.there(ctx); err != nil {
		return nil, err
	}
	cl.c.mu.Lock()
	life := cl.c.life
	cl.c.mu.Unlock()
	timer := time.NewTimer(req.Wait + time.Duration(cl.rng.Int64N(int64(req.Wait/16)+1)))
	defer timer.Stop()
	for over := false; ; {
		cl.c.mu.Lock()
		seen, cut := cl.seen, cl.c.life != life || cl.by.m.consul() != cl.c
		cl.c.mu.Unlock()
		switch {
		case cut:
			return nil, errAway
		case req.Index == 0 || seen.changedAt(of) > req.Index || over:
			return seen, cl.back(ctx)
		}
		select {
		case <-cl.wakes[of]:
		case <-timer.C:
			over = true
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// members is a membership.Query.
func (cl *client) members(
	ctx context.Context, q membership.Question,
) (r membership.Registrations, index uint64, err error) {
	s, err := cl.wait(ctx, theServices, q)
	if err != nil {
		return r, 0, err
	}
	for _, e := range s.services {
		r.Entries = append(r.Entries, e)
	}
	return r, s.servicesAt, nil
}

func (cl *client) newest() *catalog {
	cl.c.mu.Lock()
	defer cl.c.mu.Unlock()
	return cl.c.now
}

// placement is a membership.Query.
func (cl *client) placement(
	ctx context.Context, q membership.Question,
) (value []byte, index uint64, err error) {
	s, err := cl.wait(ctx, thePlacement, q)
	switch {
	case err != nil:
		return nil, 0, err
	case s.modified == 0:
		return nil, s.valueAt, nil
	}
	return s.value, s.valueAt, nil
}

// Get implements controller.Key.
func (cl *client) Get(ctx context.Context) ([]byte, uint64, error) {
	if err := cl.there(ctx); err != nil {
		return nil, 0, err
	}
	s := cl.newest()
	return s.value, s.modified, cl.back(ctx)
}

// CompareAndSet implements controller.Key.
func (cl *client) CompareAndSet(ctx context.Context, value []byte, modified uint64) (bool, error) {
	if err := cl.there(ctx); err != nil {
		return false, err
	}
	written := cl.c.put(value, modified)
	return written, cl.back(ctx)
}
