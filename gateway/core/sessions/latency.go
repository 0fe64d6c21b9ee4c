package sessions

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"
)

// This file times the lookups of sessions. They are consistent reads, so they wait for Consul's leader and its disk.

// latencyTTL is how long the time of a lookup stands for Consul's latency, unless a further one is under way.
const latencyTTL = 3 * time.Second

// A lookup that takes minStall is reported once, even if quick ones follow before the next call of Latency.
const minStall = 900 * time.Millisecond

// A stopwatch has the time of the last lookup. One that fails counts as 0: Consul is then down or out of reach, not slow.
type stopwatch struct {
	mu      sync.Mutex // guards the rest
	running int
	took    time.Duration
	ended   time.Time
	stall   time.Duration // the longest since the last call of Latency
}

// info reads a session from Consul's leader, and times that.
func (c *Consul) info(ctx context.Context, id string) (*api.SessionEntry, *api.QueryMeta, error) {
	w, began := &c.stopwatch, time.Now()
	w.mu.Lock()
	w.expireLocked()
	w.running++
	w.mu.Unlock()
	query := &api.QueryOptions{RequireConsistent: true}
	session, meta, err := c.client.Session().Info(id, query.WithContext(ctx))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running--
	w.took, w.ended = time.Since(began), time.Now()
	if err != nil {
		w.took = 0
	}
	if w.took >= minStall {
		w.stall = max(w.stall, w.took)
	}
	return session, meta, err
}

func (w *stopwatch) expireLocked() {
	if w.running == 0 && time.Since(w.ended) > latencyTTL {
		w.took = 0
	}
}

// Latency returns how long Consul has taken for the last lookup, or 0 if there was none in the last seconds. If one
// has stalled since the last call, it returns the time of that one.
func (c *Consul) Latency() time.Duration {
	w := &c.stopwatch
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expireLocked()
	took := max(w.took, w.stall)
	w.stall = 0
	return took
}

// Probe looks up a session that doesn't exist, for Latency.
func (c *Consul) Probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	_, _, _ = c.info(ctx, "00000000-0000-0000-0000-000000000000") // others report a Consul that fails
}
