package consulacl

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"
)

// This file renews the rules of all tokens with three calls, as long as nobody changes Consul's ACLs. Each change of a token,
// role or policy raises the Raft index of its table, and so does a deletion.
//
//	 0 s   the indexes are 7, 1, 5
//	 3 s   a token's rules are fetched
//	 8 s   the indexes are 7, 1, 5     no table has changed since 0 s, so those rules count as fetched at 8 s
//	16 s   the indexes are 9, 1, 5     each token is renewed by a call of its own: see renew.go
//
// A token's expiry raises no index, and is checked on each request. If the indexes can't be read, the rules just get older.

const (
	revisionInterval = 8 * time.Second
	// minTokensForRevisions is the number of tokens from which three calls in each revisionInterval save calls.
	minTokensForRevisions = 32
	// maxRevisionAge is how long a revision saves the calls. It bounds the effect of a change that no index shows, such as
	// an upgrade of Consul that changes a built-in template.
	maxRevisionAge = 10 * time.Minute
)

// A Revision identifies a state of Consul's ACLs.
type Revision struct {
	// These are the Raft indexes of the last change in each table.
	Tokens, Roles, Policies uint64

	DefaultPolicy string
	// Bootstrapped is when the anonymous token was created, in Unix nanoseconds. A rebuilt Consul may repeat its indexes.
	Bootstrapped int64
}

var errNoIndex = errors.New("a response has no X-Consul-Index")

// ReadRevision implements Consul. In Consul 1.12 to 2.1, the index of each of these small responses is that of its table.
func (a agent) ReadRevision(ctx context.Context) (Revision, error) {
	token, err := a.ReadPolicies(ctx, anonymousAccessor)
	if err != nil {
		return Revision{}, err
	}
	r := Revision{Tokens: token.TokensIndex, DefaultPolicy: token.DefaultPolicy, Bootstrapped: token.Created.UnixNano()}
	roles := url.URL{Path: "/v1/acl/roles", RawQuery: "consistent&policy=" + globalManagement}
	if _, r.Roles, err = a.call(ctx, http.MethodGet, roles, a.ownToken(), nil); err != nil {
		return Revision{}, err
	}
	policy := url.URL{Path: "/v1/acl/policy/" + globalManagement, RawQuery: "consistent"}
	if _, r.Policies, err = a.call(ctx, http.MethodGet, policy, a.ownToken(), nil); err != nil {
		return Revision{}, err
	}
	if min(r.Tokens, r.Roles, r.Policies) == 0 {
		return Revision{}, errNoIndex
	}
	return r, nil
}

// A seenRevision is the latest Revision that Consul has shown.
type seenRevision struct {
	Revision
	since   time.Time // when the first read that showed it ended
	checked time.Time // when the last attempt to read the revision began
}

// checkRevision renews the rules that were fetched since the last change of Consul's ACLs, if a check is due. It updates last.
func (ac *Control) checkRevision(ctx context.Context, last *seenRevision) {
	if time.Since(last.checked) < revisionInterval {
		return
	}
	// In a secondary datacenter, a token's rules and the indexes may come from the servers of different datacenters.
	if ac.outage.Load() != nil || !ac.settings.Load().IsPrimary || ac.countTokensWithRules() < minTokensForRevisions {
		return
	}
	last.checked = time.Now()
	p, err := ac.enterFetch(ctx, true)
	if err != nil {
		return
	}
	defer p.release()
	calling, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	asked := time.Now()
	current, err := ac.Consul.ReadRevision(calling)
	switch {
	case ctx.Err() != nil: // the program is shutting down
	case err != nil:
		ac.warnThrottled("can't read the indexes of Consul's ACLs, so each token is renewed by a call of its own", "error", err)
	case current != last.Revision || asked.Sub(last.since) >= maxRevisionAge:
		last.Revision = current
		last.since = time.Now()
	default:
		ac.confirmGrants(*last, asked)
	}
}

func (ac *Control) countTokensWithRules() (n int) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	for _, g := range ac.grants.Values() {
		if g.rules != nil {
			n++
		}
	}
	return n
}

// confirmGrants renews the rules that were fetched under a revision which was still current at a time.
func (ac *Control) confirmGrants(unchanged seenRevision, at time.Time) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	for _, g := range ac.grants.Values() {
		wasFetchedMeanwhile := g.at.After(unchanged.since) && g.at.Before(at)
		// The indexes differ if a release of Consul gives each token its own, which wouldn't show a deletion.
		if g.rules != nil && wasFetchedMeanwhile && g.tokensIndex == unchanged.Tokens {
			g.setCurrent(at)
			g.isConfirmed = true
		}
	}
}
