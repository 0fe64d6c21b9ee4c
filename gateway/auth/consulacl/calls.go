package consulacl

import (
	"context"
	"sync"
	"time"
)

// This file bounds the calls to Consul about tokens, and tells a Consul that is silent from one that has much to do.

const (
	// maxCalls bounds concurrent calls to Consul.
	maxCalls = 16
	// maxUnverifiedCalls is how many of those may be about tokens never seen valid, so that a flood
	// of random tokens can't starve other clients.
	maxUnverifiedCalls = maxCalls / 2
	// consulTimeout bounds a call to Consul and, separately, the time that it is queued while Consul is silent.
	consulTimeout = 2 * time.Second
	// renewTimeout is how long a request waits for the renewal of an expired answer before it uses the stale one.
	renewTimeout = 200 * time.Millisecond
	// fastestKept is how long the fastest response counts as Consul's usual response time.
	fastestKept = 5 * time.Minute
)

// A permit allows one call about a token at a time.
type permit struct {
	// verify says that Consul has accepted the token, so that its further calls don't count as those of a flood.
	verify func()
	// release ends the permit, after the last call.
	release func()
}

// enterCall waits until a call about a token may be made, or ctx is done.
//
// The calls about new tokens first wait among those from the same address. So a new token of another machine waits for a
// few calls of a flood, and not for all of them.
func (ac *Control) enterCall(ctx context.Context, isVerified bool) (permit, error) {
	leaveQueues := func() {}
	if !isVerified {
		share, err := ac.unverifiedByAddress.AcquireByAddress(ctx, 1)
		if err != nil {
			return permit{}, err
		}
		if err = ac.unverifiedCalls.Acquire(ctx, 1); err != nil {
			share.Release()
			return permit{}, err
		}
		leaveQueues = sync.OnceFunc(func() {
			ac.unverifiedCalls.Release(1)
			share.Release()
		})
	}
	if err := ac.calls.Acquire(ctx, 1); err != nil {
		leaveQueues()
		return permit{}, err
	}
	return permit{verify: leaveQueues, release: func() {
		ac.calls.Release(1)
		leaveQueues()
	}}, nil
}

// noteAnswer records that Consul's leader has just answered a call that began at a time.
func (ac *Control) noteAnswer(asked time.Time) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	ac.answered = time.Now()
	if took := ac.answered.Sub(asked); took <= ac.fastest || ac.answered.Sub(ac.fastestAt) >= fastestKept {
		ac.fastest, ac.fastestAt = took, ac.answered
	}
}

// renewalWait is renewTimeout with an allowance for a Consul that is far away, and so never answers within that time.
func (ac *Control) renewalWait() time.Duration {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	return min(renewTimeout+2*ac.fastest, consulTimeout)
}

// whileAnswering returns a context that is done once Consul has answered no call for a while. That while begins no earlier
// than since.
func (ac *Control) whileAnswering(ctx context.Context, since time.Time, silence time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	var mu sync.Mutex // guards timer
	var timer *time.Timer
	var check func()
	check = func() {
		ac.mu.Lock()
		left := silence - min(time.Since(since), time.Since(ac.answered))
		ac.mu.Unlock()
		mu.Lock()
		defer mu.Unlock()
		if left <= 0 {
			cancel()
		} else if ctx.Err() == nil {
			timer = time.AfterFunc(left, check)
		}
	}
	check()
	return ctx, func() {
		cancel()
		mu.Lock()
		defer mu.Unlock()
		if timer != nil {
			timer.Stop()
		}
	}
}
