package consulacl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"ringkv/gateway/auth/consulacl/internal/keyrules"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/base/reqtrace"
)

// This file gets the rules of a token from Consul's servers.
//
//	a new token    /v1/acl/token/self                 with the client's token: its accessor and its expiry time
//	               /v1/acl/token/ACCESSOR?expanded    with the program's token: its policies
//	a known one    only the second call               mostly in the background: see renew.go
//
// Whatever goes wrong here, the token is then checked key by key, which has the errors for clients.

// maxQueued bounds a request's wait for its rules while Consul answers other calls, as when a whole fleet arrives at once.
const maxQueued = 15 * time.Second

var (
	// errNotAsked ends a fetch that was given up in the queue of calls.
	errNotAsked = errors.New("Consul wasn't asked")
	// errOtherToken says that a token was deleted, and that a new one has its accessor, perhaps with another secret.
	errOtherToken = errors.New("another token has this accessor now")
)

// A fetch is an attempt to get the rules of one token. All requests with that token share it.
type fetch struct {
	began time.Time
	done  chan struct{} // closed once the cache has the result, or err is set
	err   error
}

// awaitRules returns the ruling on the client's token, after the fetch that is due.
func (c Client) awaitRules(ctx context.Context) (ruling, error) {
	ac := c.control
	defer reqtrace.Waited(ctx, reqtrace.Consul, time.Now())
	queued, cancel := context.WithTimeout(ctx, maxQueued)
	defer cancel()
	// One fetch may be given up by its request, and the next may find that the token has to be identified again.
	const maxFetches = 3
	found := ac.lookUpRules(c.id)
	for fetches := 0; found.isDue && fetches < maxFetches; fetches++ {
		isOver, err := c.awaitFetch(queued)
		found = ac.lookUpRules(c.id)
		switch {
		case !found.isDue:
		case ctx.Err() != nil:
			return ruling{}, errSlow
		case queued.Err() != nil:
			ac.callLimit.Reached()
			return ruling{}, errBusy
		case errors.Is(err, errNotKnown):
			return ruling{}, errNotKnown
		case !isOver, err != nil && err != errNotAsked:
			return found, nil
		}
	}
	if found.isDue { // Consul answers, so older rules don't count
		return ruling{}, nil
	}
	return found, nil
}

// awaitFetch joins the fetch of the client's token, or starts one. It returns early if Consul is silent: soon for a token
// that stale answers may serve.
func (c Client) awaitFetch(ctx context.Context) (isOver bool, _ error) {
	ac := c.control
	silence, isVerified := consulTimeout, ac.isVerified(c.id)
	if isVerified {
		silence = ac.renewalWait()
	}
	f, known, isOwn := ac.beginFetch(c.id)
	waiting, stop := ac.whileAnswering(ctx, f.began, silence)
	defer stop()
	// A verified token's fetch goes on without its request. The others must not, or a flood of invented tokens would
	// outlast its connections.
	switch detached := context.WithoutCancel(ctx); {
	case isOwn && known != nil:
		ac.renewing.Go(func() { ac.endFetch(c.id, f, ac.renew(detached, c.id, known)) })
	case isOwn && isVerified:
		ac.renewing.Go(func() { ac.endFetch(c.id, f, c.identify(detached, true)) })
	case isOwn:
		ac.endFetch(c.id, f, c.identify(ctx, c.token == anonymous))
	}
	select {
	case <-f.done:
		return waiting.Err() == nil, f.err
	case <-waiting.Done():
		return false, nil
	}
}

// beginFetch returns the fetch of a token, and its grant if it has one. If isOwn is true, the caller has to make the
// fetch, and call endFetch.
func (ac *Control) beginFetch(id hash) (f *fetch, known *grant, isOwn bool) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if f = ac.fetches[id]; f != nil {
		return f, nil, false
	}
	f = &fetch{began: time.Now(), done: make(chan struct{})}
	ac.fetches[id] = f
	known, _ = ac.grants.Peek(id)
	return f, known, true
}

func (ac *Control) endFetch(id hash, f *fetch, err error) {
	if err != nil && err != errNotAsked {
		ac.warnThrottled("can't read the rules of a client's ACL token from Consul", "error", err)
		poll.Wake(ac.failed)
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	delete(ac.fetches, id)
	f.err = err
	close(f.done)
}

// enterFetch is enterCall with the timeouts of a fetch. Its error is errNotAsked.
func (ac *Control) enterFetch(ctx context.Context, isVerified bool) (permit, error) {
	ctx, cancel := context.WithTimeout(ctx, maxQueued)
	defer cancel()
	ctx, stop := ac.whileAnswering(ctx, time.Now(), consulTimeout)
	defer stop()
	p, err := ac.enterCall(ctx, isVerified)
	if err != nil {
		return permit{}, errNotAsked
	}
	return p, nil
}

// identify makes the grant of a new token. ctx ends only its time in the queue, since other requests may wait for it.
func (c Client) identify(ctx context.Context, isVerified bool) error {
	ac := c.control
	p, err := ac.enterFetch(ctx, isVerified)
	if err != nil {
		return err
	}
	defer p.release()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), consulTimeout)
	defer cancel()
	self, err := ac.Consul.ReadSelf(ctx, c.token)
	switch {
	case isUnknownToken(err), err == nil && self.isExpired(time.Now()): // Consul's clock may be behind
		ac.mu.Lock()
		defer ac.mu.Unlock()
		ac.answered = time.Now()
		ac.markUnknownLocked(c.id, ac.answered)
		return nil
	case refusalStatus(err) == http.StatusUnauthorized:
		return ac.checkACLsDisabled(ctx)
	case err != nil:
		return err
	}
	p.verify()
	ac.accessors.put(c.id, self.Accessor)
	self.Description = "" // it may be long
	g := &grant{self: self, used: time.Now()}
	asked, found, err := ac.readPolicies(ctx, self)
	switch {
	case isPermissionDenied(err):
		err = errNoACLRead
	case isLastingRefusal(err):
		err = fmt.Errorf("%w: %w", errRefused, err)
	}
	return ac.storeGrant(c.id, g, true, asked, found, err)
}

// renew fetches the rules of a known token again. If Consul refuses, it drops the grant: only the token's secret can tell
// whether the token is gone, or the program's own.
func (ac *Control) renew(ctx context.Context, id hash, g *grant) error {
	p, err := ac.enterFetch(ctx, true)
	if err != nil {
		return err
	}
	defer p.release()
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	asked, found, err := ac.readPolicies(ctx, g.self)
	if !isLastingRefusal(err) {
		return ac.storeGrant(id, g, false, asked, found, err)
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	ac.grants.Remove(id)
	return nil
}

// readPolicies is Consul.ReadPolicies for the token that self describes. It also returns when it has asked.
func (ac *Control) readPolicies(ctx context.Context, self Self) (asked time.Time, _ Policies, _ error) {
	asked = time.Now()
	if self.HasScope {
		return asked, Policies{}, errEnterprise
	}
	found, err := ac.Consul.ReadPolicies(ctx, self.Accessor)
	if err != nil {
		return asked, Policies{}, err
	}
	ac.noteAnswer(asked)
	if !found.Created.Equal(self.Created) {
		return asked, Policies{}, errOtherToken
	}
	return asked, found, nil
}

// isLastingRefusal reports whether a later attempt to read a token's policies would fail with err, too.
func isLastingRefusal(err error) bool {
	status := refusalStatus(err)
	return errors.Is(err, errOtherToken) || (status != 0 && status != http.StatusTooManyRequests)
}

// storeGrant puts the result of readPolicies into the cache. It returns err unless that is an obstacle.
func (ac *Control) storeGrant(id hash, g *grant, isNew bool, asked time.Time, found Policies, err error) error {
	var rules *keyrules.Rules
	var policies []*sharedPolicy
	if err == nil {
		rules, policies, err = ac.compile(found)
	}
	hindrance, isObstacle := errors.AsType[obstacle](err)
	if isObstacle {
		ac.loggedObstacle.Do(func() {
			ac.Log.Warn("an ACL token is checked key by key", "accessor", g.self.Accessor, "reason", err.Error())
		})
	}

	ac.mu.Lock()
	defer ac.mu.Unlock()
	defer ac.trimGrantsLocked()
	if isNew {
		delete(ac.unknownTokens, id)
		ac.grants.Add(id, g)
	} else if cached, _ := ac.grants.Peek(id); cached != g { // it was evicted, or has expired
		return nil
	}
	switch {
	case isObstacle:
		ac.noteObstacleLocked(hindrance)
		if hindrance == errNoACLRead { // Consul logs an error for each attempt
			ac.noRulesUntil = asked.Add(decisionTTL)
		}
	case err != nil:
		g.failed = time.Now()
		if g.failingSince.IsZero() {
			g.failingSince = g.failed
		}
		return err
	default:
		ac.forgetDecisionsLocked(id)
		hasRecovered := ac.obstacle == errFailing && !g.failingSince.IsZero()
		if hasRecovered || ac.obstacle == errNoACLRead || ac.obstacle == errAgentNoACLs {
			ac.obstacle = ""
		}
	}
	ac.setRulesLocked(g, rules, policies)
	g.setCurrent(asked)
	g.tokensIndex = found.TokensIndex
	g.isConfirmed = false
	return nil
}

// checkACLsDisabled is for an agent that says that it has no ACLs. If its servers have none either, they would allow
// everything to any token. So no token is checked until the next probe has noticed that.
func (ac *Control) checkACLsDisabled(ctx context.Context) error {
	a, err := ac.Consul.Ask(ctx, ac.probeToken, validity.questions)
	if err != nil || !a.Unknown {
		return errNotKnown
	}
	ac.mu.Lock()
	defer ac.mu.Unlock()
	ac.noteObstacleLocked(errAgentNoACLs)
	ac.noRulesUntil = time.Now().Add(decisionTTL)
	return nil
}
