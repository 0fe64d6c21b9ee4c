package replica

import (
	"context"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
)

// Background copying yields to requests. It measures how long each step takes, here and on the
// nodes that it asks, and rests in proportion. So it slows down when any of them is busy. The time
// on the network burdens nobody and doesn't count.
const (
	restFactor = 3 // a slot rests this many times as long as it has worked
	// restMost caps a rest, so that one long wait isn't followed by a longer one. Rests are for work,
	// so it needn't follow the distance.
	restMost = 250 * time.Millisecond
	// However many slots are in flight, on average only one works on a full page. A step with few
	// keys mostly waits for a sync, which it shares with other slots, so up to syncSharers of those
	// work at a time.
	syncSharers = 3
)

// A pace spaces the steps of all slots that are being copied.
type pace struct {
	mu sync.Mutex // guards the rest
	// roundTrips is the shortest time that each node has taken to answer, by identity. It stands
	// for the network's share of every answer. Unlike the distance, it includes what even an idle node
	// takes, such as the sync of a promise, which is no reason to rest.
	roundTrips map[string]time.Duration
	next       time.Time // when the rest that the work so far requires is over
}

// answered notes that a node has answered within some time, and returns its shortest round trip.
func (p *pace) answered(identity string, took time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if shortest, known := p.roundTrips[identity]; known && shortest <= took {
		return shortest
	}
	if p.roundTrips == nil {
		p.roundTrips = map[string]time.Duration{}
	}
	p.roundTrips[identity] = took
	return took
}

// rest waits after work on so many keys that took so long, and until it is this slot's turn again.
func (p *pace) rest(ctx context.Context, worked time.Duration, keys int) error {
	worked = min(max(worked, 0), restMost/restFactor)
	unshared := worked * time.Duration(min(keys, copyKeys)) / copyKeys
	now := time.Now()
	p.mu.Lock()
	if p.next.Before(now) {
		p.next = now
	}
	p.next = p.next.Add(unshared + (worked-unshared)/syncSharers)
	wait := max(restFactor*worked, p.next.Sub(now))
	p.mu.Unlock()
	poll.Pause(ctx, wait)
	return ctx.Err()
}

// Yield waits after a step of background copying that took so long, and in which other nodes were
// asked at the same time for these pages.
func (r *Replica) Yield(ctx context.Context, took time.Duration, pages Pages) error {
	network, keys := time.Duration(0), 0
	for identity, page := range pages {
		if keys = max(keys, len(page.Records)); identity != r.self {
			network = max(network, r.pace.answered(identity, took))
		}
	}
	return r.pace.rest(ctx, took-network, keys)
}

// Rest waits after work that took so long.
func Rest(ctx context.Context, worked time.Duration) error {
	poll.Pause(ctx, min(restFactor*worked, restMost))
	return ctx.Err()
}
