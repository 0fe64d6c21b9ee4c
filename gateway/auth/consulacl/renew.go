package consulacl

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/base/poll"
)

// This file renews the rules of known tokens in the background. So a busy token never waits for Consul, and an idle one
// has rules that are recent enough for an outage. A watcher, for example, may send one request in ten minutes.

const (
	// renewUsedAfter leaves the renewal of a token in use some seconds before its rules expire.
	renewUsedAfter = decisionTTL - 8*time.Second
	// renewConfirmedAfter is how long rules that a revision has renewed wait for the next check of it.
	renewConfirmedAfter = revisionInterval + 2*renewalInterval
	// renewIdleAfter leaves time to notice an outage before the rules are older than maxStaleAge.
	renewIdleAfter = maxStaleAge - 40*time.Second
	// retryRenewalAfter spaces out the attempts for a token whose rules Consul keeps failing to show. The first retries come
	// sooner, so that an election doesn't let the rules expire.
	retryRenewalAfter = 10 * time.Second
	// maxIdle is how long a token stays known without a request.
	maxIdle = 24 * time.Hour

	renewalInterval = 2 * time.Second
	// maxRenewals leaves the other calls to requests.
	maxRenewals = maxCalls * 3 / 4
)

// keepRenewing renews rules until ctx is done.
func (ac *Control) keepRenewing(ctx context.Context) {
	var revision seenRevision
	poll.Every(ctx, renewalInterval, nil, func(ctx context.Context) {
		ac.checkRevision(ctx, &revision)
		var renewals errgroup.Group
		renewals.SetLimit(maxRenewals)
		for _, due := range ac.dueRenewals() {
			if ctx.Err() != nil || ac.outage.Load() != nil {
				break
			}
			renewals.Go(func() error {
				ac.renewIfKnown(ctx, due.id)
				return nil
			})
		}
		_ = renewals.Wait() // none fails
	})
}

func (ac *Control) renewIfKnown(ctx context.Context, id hash) {
	f, known, isOwn := ac.beginFetch(id)
	if !isOwn {
		return
	}
	err := errNotAsked
	if known != nil {
		err = ac.renew(ctx, id, known)
	}
	if ctx.Err() != nil { // the program is shutting down
		err = errNotAsked
	}
	ac.endFetch(id, f, err)
}

type renewal struct {
	id hash
	at time.Time
}

// dueRenewals returns the tokens whose rules are to be renewed, the most urgent first. It forgets those that have expired,
// or have been idle for too long.
func (ac *Control) dueRenewals() (due []renewal) {
	if ac.outage.Load() != nil {
		return nil
	}
	ac.mu.Lock()
	now := time.Now()
	for _, id := range ac.grants.Keys() {
		g, _ := ac.grants.Peek(id)
		if g.self.isExpired(now) {
			ac.markUnknownLocked(id, g.self.Expires)
		} else if now.Sub(g.used) >= maxIdle {
			ac.grants.Remove(id)
		} else if at, isRenewed := g.nextRenewal(id); isRenewed && !at.After(now) {
			due = append(due, renewal{id, at})
		}
	}
	ac.mu.Unlock()
	slices.SortFunc(due, func(a, b renewal) int { return a.at.Compare(b.at) })
	return due
}

// nextRenewal returns when the grant is to be renewed. A token that is checked key by key gains nothing from that, so only
// its requests try again.
func (g *grant) nextRenewal(id hash) (_ time.Time, isRenewed bool) {
	switch {
	case !g.failed.IsZero():
		return g.failed.Add(min(g.failed.Sub(g.failingSince), retryRenewalAfter)), true
	case g.isConfirmed && g.at.Sub(g.used) < renewUsedAfter:
		// All such grants have the same age. The offset keeps a change of the ACLs from making them due at once.
		offset := time.Duration(id[0] % uint64(renewUsedAfter-renewConfirmedAfter))
		return g.at.Add(renewConfirmedAfter + offset), true
	case g.used.After(g.at):
		return g.at.Add(renewUsedAfter), g.rules != nil
	}
	return g.at.Add(renewIdleAfter), g.rules != nil
}
