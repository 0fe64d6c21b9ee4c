package callers

import (
	"context"
	"time"
)

// This file is for gateways, which don't follow the list: if each of them read all entries again
// and again, Consul's work would grow with the square of their number. A gateway looks up single
// keys: its own until it is listed, and that of another gateway that asks for /readers. It reads
// the list only when somebody asks for its /status.

// isListedKey asks Consul for one key.
func (c *Callers) isListedKey(ctx context.Context, key string) bool {
	ctx, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	found, err := c.opt.Find(ctx, key)
	return err == nil && found
}

// knowsByLookup is Knows without a list. An answer counts for as long as a node's list does.
func (c *Callers) knowsByLookup(ctx context.Context, key string) bool {
	c.mu.Lock()
	at, found := c.found[key]
	c.mu.Unlock()
	if found && time.Since(at) < lookEvery {
		return true
	}
	turn, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if c.lookups.Wait(turn) != nil || !c.isListedKey(ctx, key) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for other, at := range c.found {
		if time.Since(at) >= lookEvery {
			delete(c.found, other)
		}
	}
	c.found[key] = time.Now()
	return true
}

// reportTime is how long Refresh waits for Consul.
const reportTime = 500 * time.Millisecond

// Refresh brings Report up to date where Options.Find is set. It asks Consul every 15 s at most. If
// the answer is slow, it returns early, and a later Report has it.
func (c *Callers) Refresh(ctx context.Context) {
	c.mu.Lock()
	looked, fresh := c.looked, time.Since(c.lookedAt) < lookEvery
	c.mu.Unlock()
	if c.opt.Find == nil || fresh || !c.IsListed() {
		return
	}
	c.Look()
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	select {
	case <-looked:
	case <-ctx.Done():
	}
}

// lookOnDemand reads the list whenever Refresh asks for it, until ctx is done.
func (c *Callers) lookOnDemand(ctx context.Context) {
	for {
		select {
		case <-c.wanted:
			c.look(ctx)
		case <-ctx.Done():
			return
		}
		select {
		case <-c.wanted: // of a Refresh that this look has served
		default:
		}
	}
}
