// Package peerauth authenticates the peers of a node: it keeps the allowlist of public keys that may
// connect by mutual TLS as a gateway or as another node. The allowlist consists of the key hashes
// in the registrations that Consul lists.
//
//	Consul: registrations of nodes and gateways ──► Callers ──► Admit, for each connection
//
// The allowlist fails closed: it starts empty, and a registration without a key adds nothing to it.
//
// The package does not do the TLS handshake (see package mtls), and is not for clients (see
// package consulacl).
//
// Start reading at Callers.Admit, then at applyLocked, which adds and revokes keys.
package peerauth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"ringkv/gateway/auth/mtls"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/wire"
)

const (
	// pollInterval is how often the allowlist is fetched while no unknown peer connects.
	pollInterval = 15 * time.Second
	// consulTimeout bounds one call to Consul.
	consulTimeout = 5 * time.Second
	// maxPollRate bounds the calls per second, however many unknown peers connect.
	maxPollRate = 10
	// pollPauseFactor is the pause after a poll, as a multiple of the time that the poll took.
	pollPauseFactor = 2
	// keyTTL is how long a key stays valid after Consul last listed it. If Consul's servers lose a
	// registration, the agent restores it within two minutes, and later in large clusters.
	keyTTL = 5 * time.Minute
	// admitTimeout is how long an unknown peer waits for the next poll. The peer itself gives up
	// after 300 ms.
	admitTimeout = 200 * time.Millisecond
)

// An Entry is the registration of a node or gateway in Consul.
type Entry struct {
	Key     string // hash of the public key; empty if the program has none
	Gateway bool   // the program is a gateway, not a node
}

// Options configure Callers.
type Options struct {
	Own string // the hash of this program's own public key
	// List returns all registrations, nodes last, so that a key registered as both gets the role of a
	// node. whole is false if Consul's ACLs hide some from this program.
	List func(context.Context) (all []Entry, whole bool, err error)
	// Find is set on gateways, and reports whether a gateway is registered with a key. With it, List
	// is never called, and Admit rejects everybody.
	Find func(ctx context.Context, key string) (bool, error)
	// Learned returns the keys of nodes that Consul or authenticated nodes have told of. They are admitted while List
	// fails, and revoked like others if Consul doesn't list them afterwards. It may be nil.
	Learned func() []string
	Memory  Memory // persists the allowlist across restarts; may be nil
	Log     *slog.Logger
}

// Callers is the allowlist, kept up to date from Consul. Call Run once. All other methods are safe
// for concurrent use at any time.
//
// Any list from Consul adds keys. Only an authoritative one revokes keys: it is complete, and includes this program. A
// Consul that has lost its data lists nobody.
type Callers struct {
	opt       Options
	pollNow   chan struct{} // holds a request for an immediate poll
	ownListed chan struct{} // closed once Consul has listed this program's own key
	lookups   *rate.Limiter // limits the calls of Options.Find

	// Only Run uses these two.
	registered bool // Consul has listed this program since it started
	unsaved    bool // the last attempt to save the allowlist failed

	mu          sync.Mutex // guards the rest
	known       map[string]*caller
	polled      chan struct{}        // closed when the next poll ends
	found       map[string]time.Time // when Options.Find last found each key
	lastProblem string               // why the last list wasn't authoritative; empty if it was
}

// A caller is an entry of the allowlist, shared by all connections with that key.
type caller struct {
	gateway bool
	seen    time.Time       // when Consul last listed the key
	gone    context.Context // done once the key is revoked
	revoke  context.CancelFunc
}

// New returns Callers with the allowlist that Options.Memory holds.
func New(o Options) *Callers {
	c := &Callers{opt: o, pollNow: make(chan struct{}, 1), ownListed: make(chan struct{}),
		known: map[string]*caller{}, polled: make(chan struct{}),
		found: map[string]time.Time{}, lookups: rate.NewLimiter(maxPollRate, maxPollRate)}
	if o.Memory != nil {
		c.load()
	}
	return c
}

// allow adds a key to the allowlist or renews it, and reports whether it is new. It ignores the empty key.
func (c *Callers) allow(key string, gateway bool) (isNew bool) {
	if key == "" {
		return false
	}
	k := c.known[key]
	isNew = k == nil
	if isNew {
		k = &caller{}
		k.gone, k.revoke = context.WithCancel(context.Background())
		c.known[key] = k
	}
	k.gateway, k.seen = gateway, time.Now()
	return isNew
}

// Run polls Consul until ctx is done, and then returns nil.
func (c *Callers) Run(ctx context.Context) error {
	backoff := poll.Backoff{First: 20 * time.Millisecond, Last: time.Second, Random: rand.Float64}
	if c.opt.Find != nil {
		for ctx.Err() == nil && !c.isListedKey(ctx, c.opt.Own) {
			poll.Pause(ctx, backoff.Next())
		}
		if ctx.Err() == nil {
			close(c.ownListed)
		}
		return nil
	}
	// Poll quickly until this program's own registration appears.
	for c.fetch(ctx); !c.IsListed() && ctx.Err() == nil; c.fetch(ctx) {
		poll.Pause(ctx, backoff.Next())
	}
	limit := rate.NewLimiter(maxPollRate, 1)
	poll.Every(ctx, pollInterval, c.pollNow, func(ctx context.Context) {
		if limit.Wait(ctx) != nil {
			return
		}
		// With thousands of gateways, a poll keeps Consul and this node busy for long. The pause bounds
		// the share of their time that polls take while many gateways start.
		if began := time.Now(); c.fetch(ctx) {
			poll.Pause(ctx, min(pollPauseFactor*time.Since(began), pollInterval))
		}
	})
	return nil
}

// IsListed reports whether Consul has published this program's key, so that peers can authenticate
// it.
func (c *Callers) IsListed() bool {
	select {
	case <-c.ownListed:
		return true
	default:
		return false
	}
}

// AwaitOwn waits until IsListed is true. Peers would refuse this program before that.
func (c *Callers) AwaitOwn(ctx context.Context) error {
	select {
	case <-c.ownListed:
		return nil
	case <-ctx.Done():
		return errors.New("Consul doesn't list the key of this node or gateway yet")
	}
}

// fetch polls Consul once, updates and saves the allowlist, and reports whether Consul responded.
func (c *Callers) fetch(ctx context.Context) (answered bool) {
	callCtx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	all, whole, err := c.opt.List(callCtx)
	if ctx.Err() != nil {
		return false
	}
	answered = err == nil
	listed := slices.ContainsFunc(all, func(e Entry) bool { return e.Key == c.opt.Own })
	if c.registered = c.registered || listed; listed && !c.IsListed() {
		close(c.ownListed)
	}
	why := ""
	switch {
	case err != nil:
		why = "the call to Consul failed"
	case !whole:
		why = "ACLs filter the list: the token needs service:read on both services, and node:read"
	case !listed:
		why = "Consul's list doesn't name this node or gateway"
	}
	c.mu.Lock()
	c.reportLocked(why)
	changed := c.applyLocked(all, why == "")
	if err != nil && c.opt.Learned != nil {
		for _, key := range c.opt.Learned() {
			changed = c.allow(key, false) || changed
		}
	}
	close(c.polled)
	c.polled = make(chan struct{})
	c.mu.Unlock()
	if c.opt.Memory == nil || (!changed && !c.unsaved) {
		return answered
	}
	err = c.save()
	if err != nil && !c.unsaved {
		c.opt.Log.Error("can't save the allowlist of peer keys; will retry", "error", err)
	}
	c.unsaved = err != nil
	return answered
}

// reportLocked logs why a list isn't authoritative, once for each change of the reason.
func (c *Callers) reportLocked(why string) {
	if !c.registered { // the program has just started, and isn't registered yet
		return
	}
	if why != "" && why != c.lastProblem {
		c.opt.Log.Warn("can't read the whole list of peer keys: new nodes and gateways may be rejected", "reason", why)
	}
	c.lastProblem = why
}

// applyLocked adds the keys of a list to the allowlist. If the list is authoritative, it also revokes the keys whose TTL
// has passed. It reports whether the set of keys changed.
func (c *Callers) applyLocked(all []Entry, isAuthoritative bool) (changed bool) {
	for _, e := range all {
		changed = c.allow(e.Key, e.Gateway) || changed
	}
	for key, k := range c.known {
		if isAuthoritative && time.Since(k.seen) >= keyTTL {
			k.revoke()
			delete(c.known, key)
			changed = true
		}
	}
	return changed
}

// Look makes Run poll Consul soon, because a new peer may have registered. It doesn't wait.
func (c *Callers) Look() { poll.Wake(c.pollNow) }

// Admit authenticates a peer that opens a connection to this node: the key of its TLS client
// certificate must be in the allowlist. An unknown key triggers a poll, for which Admit waits
// briefly. See wire.ServerOptions.
func (c *Callers) Admit(r *http.Request) (wire.Caller, error) {
	if c.opt.Find != nil {
		return wire.Caller{}, errors.New("this is a gateway, not a node")
	}
	return c.admit(r.Context(), mtls.KeyOf(r.TLS))
}

func (c *Callers) admit(ctx context.Context, key string) (wire.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	for {
		caller, polled := c.find(key)
		if caller.Gone != nil {
			return caller, nil
		}
		if ctx.Err() != nil {
			return wire.Caller{}, c.unknownKey(key)
		}
		c.Look()
		select {
		case <-polled:
		case <-ctx.Done():
		}
	}
}

// unknownKey returns the error for a key that isn't in the allowlist.
func (c *Callers) unknownKey(key string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastProblem != "" {
		return fmt.Errorf("this node doesn't know the caller's key %s, and can't read all keys, because %s", key, c.lastProblem)
	}
	return fmt.Errorf("%w %s", wire.ErrUnlisted, key)
}

// Knows reports whether a request comes from an authenticated peer: one that presented a key which
// is in the allowlist.
func (c *Callers) Knows(r *http.Request) bool {
	key := mtls.KeyOf(r.TLS)
	if key == "" {
		return false
	}
	if c.opt.Find != nil {
		return c.knowsByLookup(r.Context(), key)
	}
	_, err := c.admit(r.Context(), key) // polls Consul if the key is new
	return err == nil
}

// find returns the caller with a key, or the zero Caller if there is none, and a channel that is
// closed when the next poll ends.
func (c *Callers) find(key string) (wire.Caller, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := c.known[key]
	if k == nil {
		return wire.Caller{}, c.polled
	}
	return wire.Caller{Gateway: k.gateway, Gone: k.gone}, c.polled
}
