package consulacl

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"
)

// This file tells an outage of Consul from the isolation of this program, as when its agent has died. Tokens can be
// revoked then, so nothing stale may be used. The nodes are the witnesses: each says when Consul has last answered it.
//
//	 0 s   the agent dies, and a token is deleted
//	17 s   a probe has failed, at the latest: the outage begins
//	35 s   Consul has answered a node, well after that
//	48 s   a probe that began well after that answer has failed: the program is isolated

const (
	// minHeadStart is how long after the start of an outage an answer counts. A real outage doesn't reach all programs
	// at the same moment.
	minHeadStart = 3 * time.Second
	// reconnectGrace is how long after such an answer the program's own probes may still fail. The end of a real outage
	// doesn't reach all programs at the same moment either.
	reconnectGrace = 10 * time.Second
	// witnessInterval spaces out the questions to nodes. Thousands of gateways may ask during an outage.
	witnessInterval = 4 * time.Second
)

// isolation is what a program knows of its own isolation.
type isolation struct {
	isCurrent atomic.Bool
	last      atomic.Pointer[time.Time] // when the program was last found isolated; nil if it never was

	// Only Run uses these.
	asked        time.Time // when nodes were last asked
	nodeAnswered time.Time // an answer of Consul to a node in the current outage; zero if none is known
}

// hasFollowed reports whether the program has been isolated since a time.
func (i *isolation) hasFollowed(t time.Time) bool {
	last := i.last.Load()
	return last != nil && last.After(t)
}

// checkIsolation follows each probe, which began at a time.
func (ac *Control) checkIsolation(ctx context.Context, probed time.Time) {
	i, outage, acls := &ac.isolation, ac.outage.Load(), ac.acls.Load()
	switch {
	case outage == nil || acls == nil || !*acls || ac.NodesAnswered == nil:
		i.isCurrent.Store(false)
		i.nodeAnswered = time.Time{}
	case i.nodeAnswered.IsZero() && time.Since(*outage) >= minHeadStart && time.Since(i.asked) >= witnessInterval:
		i.asked = time.Now()
		if at := ac.NodesAnswered(ctx); at.Sub(*outage) >= minHeadStart {
			i.nodeAnswered = at
		}
	case !i.nodeAnswered.IsZero() && probed.Sub(i.nodeAnswered) >= reconnectGrace:
		i.last.Store(new(time.Now()))
		i.isCurrent.Store(true)
		ac.warn("Consul has answered other nodes, but not this node or gateway, which therefore serves no ACL token: " +
			"check its Consul agent")
	}
}

// IsIsolated reports whether no token is served, because Consul answers nodes but not this program. A nil Control isn't
// isolated.
func (ac *Control) IsIsolated() bool { return ac != nil && ac.isolation.isCurrent.Load() }

// SinceAnswer returns how long ago the last probe began that Consul has answered, or 0 if there is none. A node tells that
// to the Options.NodesAnswered of others.
func (ac *Control) SinceAnswer() time.Duration {
	if at := ac.reached.Load(); at != nil {
		return max(time.Since(*at), time.Nanosecond)
	}
	return 0
}

// outageError returns the error for a check that Consul doesn't answer.
func (ac *Control) outageError() *Error {
	if ac.IsIsolated() {
		return errIsolated
	}
	return cmp.Or(ac.refusal.Load(), errNotKnown)
}
