package consulapi

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/poll"
)

// This file keeps bulk jobs from using up Consul's rate limits, which they share with all clients of the agent. A job takes
// half of the agent's limit. The gateway may not know that limit, and never knows those of the servers, so a job also slows
// down when Consul rejects a request:
//
//	full speed ──► 429 ──► pause ──► 10 a second, and rising ──► 429 ──► pause ──► half of that rate, for two minutes

const (
	// rejectionPause lets Consul's token bucket fill for the clients.
	rejectionPause = time.Second
	// These rates are in requests a second. At maxLearnedRate, a rejection is forgotten.
	firstLearnedRate = 10
	minLearnedRate   = 2
	maxLearnedRate   = 2000
	// rateStep is what each accepted request adds to the rate, which so doubles in 14 seconds of work.
	rateStep = 0.05
	// steadyTime is how long the rate doesn't rise after it has proved too high.
	steadyTime = 2 * time.Minute
)

// A RateLimit is an agent's limits.rpc_rate and limits.rpc_max_burst. The zero value is no limit.
type RateLimit struct {
	PerSecond float64
	Burst     int
}

// A Pacer spaces the requests of a gateway's bulk jobs. The zero value is ready, and it is safe for concurrent use.
type Pacer struct {
	mu          sync.Mutex
	limit       RateLimit
	learned     float64 // the rate that rejections have led to, or 0
	steadyUntil time.Time
	pausedUntil time.Time
	next        time.Time // when the next request is due; in the past by at most the burst
}

// SetLimit tells the pacer the agent's limit.
func (p *Pacer) SetLimit(limit RateLimit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limit = limit
}

// Interval returns the present time between two requests, which is 0 at full speed.
func (p *Pacer) Interval() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.intervalLocked()
}

func (p *Pacer) intervalLocked() time.Duration {
	if rate := p.rateLocked(); rate > 0 {
		return time.Duration(float64(time.Second) / rate)
	}
	return 0
}

// rateLocked returns 0 at full speed.
func (p *Pacer) rateLocked() float64 {
	share := p.limit.PerSecond / 2
	if share == 0 || (p.learned > 0 && p.learned < share) {
		return p.learned
	}
	return share
}

// reserve returns when a request may be sent.
func (p *Pacer) reserve() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	interval, earliest := p.intervalLocked(), time.Now()
	if p.learned == 0 {
		earliest = earliest.Add(-interval * time.Duration(p.limit.Burst/4))
	}
	if p.next.Before(earliest) {
		p.next = earliest
	}
	due := p.next
	p.next = due.Add(interval)
	return due
}

func (p *Pacer) noteAccepted() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.learned == 0 || time.Now().Before(p.steadyUntil) {
		return
	}
	p.learned += rateStep
	if p.learned >= maxLearnedRate || p.learned > p.rateLocked() {
		p.learned = 0
	}
}

func (p *Pacer) noteRejected() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Before(p.pausedUntil) { // requests that were in flight together count once
		return
	}
	if rate := p.rateLocked(); rate == 0 {
		p.learned = firstLearnedRate
	} else {
		p.learned, p.steadyUntil = max(rate/2, minLearnedRate), now.Add(steadyTime)
	}
	p.pausedUntil = now.Add(rejectionPause)
	if p.next.Before(p.pausedUntil) {
		p.next = p.pausedUntil
	}
}

// Call makes a call to Consul at the agent's pace, and repeats it for up to RetryTime while Consul is overloaded.
func Call[T any](ctx context.Context, a Agent, call func(context.Context) (T, error)) (T, error) {
	if a.Pacer == nil {
		return retryOverloaded(ctx, a.RetryTime, call)
	}
	return retryOverloaded(ctx, a.RetryTime, func(ctx context.Context) (T, error) {
		if wait := time.Until(a.Pacer.reserve()); wait > 0 {
			poll.Pause(ctx, wait)
		}
		result, err := call(ctx)
		if isRejected(err) {
			a.Pacer.noteRejected()
		} else if err == nil {
			a.Pacer.noteAccepted()
		}
		return result, err
	})
}

func retryOverloaded[T any](ctx context.Context, retryTime time.Duration, call func(context.Context) (T, error)) (T, error) {
	backoff := poll.Backoff{First: 100 * time.Millisecond, Last: 2 * time.Second, Random: rand.Float64}
	for began := time.Now(); ; poll.Pause(ctx, backoff.Next()) {
		result, err := call(ctx)
		if !isRejected(err) || time.Since(began) >= retryTime || ctx.Err() != nil {
			return result, err
		}
	}
}

// isRejected reports whether a request has failed, without an effect, because of a rate or connection limit.
func isRejected(err error) bool {
	return err != nil && (IsOverloaded(err) || httpapi.ProblemOf(err).Outcome == httpapi.Overloaded)
}
