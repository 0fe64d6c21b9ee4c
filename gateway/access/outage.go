package access

import (
	"context"
	"time"
)

// This file decides what a token may do while Consul doesn't answer. Nobody can revoke a token then,
// so the rights that were in use go on. But an answer that is merely still in the cache may be of a
// token that was deleted long ago:
//
//	10:00 Consul allows it     10:05 it is deleted     10:20 Consul stops     10:21 refused
//	10:19 Consul allows it                             10:20 Consul stops     12:00 allowed

// maxAge is how old an answer may be when an outage begins, or when Consul is too slow to renew it.
// Rights in use are renewed after rightLife, and an outage is noticed within lookEvery.
const maxAge = 2 * time.Minute

// standsIn reports whether an answer that is due for renewal holds in place of a new one.
func (ac *Control) standsIn(r right) bool {
	until := time.Now()
	if began := ac.outage.Load(); began != nil {
		until = *began
	}
	return !r.at.IsZero() && until.Sub(r.at) < maxAge && (r.unknown || r.expiryKnown)
}

// An expirer is a Consul whose tokens may expire.
type expirer interface {
	// Expiry returns when a token expires, and the zero Time if it never does.
	Expiry(ctx context.Context, token string) (time.Time, error)
}

// learnExpiry asks when a valid token expires, unless that is known: it never changes. As long as it
// is unknown, the token's rights don't outlast their time in the cache. The caller has t's turn.
func (c Client) learnExpiry(ctx context.Context, t *token) {
	if t.expiryKnown {
		return
	}
	var expires time.Time
	if consul, ok := c.control.Consul.(expirer); ok && !c.Anonymous() {
		var err error
		if expires, err = consul.Expiry(ctx, c.token); err != nil {
			c.control.complain("Consul doesn't say when a client's token expires, so that token won't "+
				"work during an outage of Consul", "error", err)
			return
		}
	}
	c.control.mu.Lock()
	defer c.control.mu.Unlock()
	t.expires, t.expiryKnown = expires, true
}
