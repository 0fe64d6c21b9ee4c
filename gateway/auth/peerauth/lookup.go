package peerauth

import (
	"context"
	"maps"
	"time"
)

// This file is for gateways, which don't poll the allowlist: if each of them fetched all entries
// repeatedly, Consul's load would grow with the square of their number. A gateway looks up single
// keys: its own until it is listed, and that of another gateway that requests /readers or /top.

// isListedKey looks up one key in Consul. An error counts as not listed.
func (c *Callers) isListedKey(ctx context.Context, key string) bool {
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	found, err := c.opt.Find(ctx, key)
	return err == nil && found
}

// knowsByLookup is Knows on a gateway. A key that was found is cached for pollInterval, like a
// node's list.
func (c *Callers) knowsByLookup(ctx context.Context, key string) bool {
	c.mu.Lock()
	at, found := c.found[key]
	c.mu.Unlock()
	if found && time.Since(at) < pollInterval {
		return true
	}
	turn, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	if c.lookups.Wait(turn) != nil || !c.isListedKey(ctx, key) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.found, func(_ string, at time.Time) bool { return time.Since(at) >= pollInterval })
	c.found[key] = time.Now()
	return true
}
