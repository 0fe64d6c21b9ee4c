package consulacl

import (
	"context"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/time/rate"
)

// This file remembers the accessor of each token, by which logs name it. An accessor never changes, so it is kept
// after its token is deleted, and during a Consul outage. The first authorization of a new token with the same secret
// replaces it.

const (
	maxAccessors = 16_384 // one more evicts another, about which Consul is then asked again
	// accessorTimeout is how long a request waits for an accessor that no authorization has fetched.
	accessorTimeout = 500 * time.Millisecond
	// These limit such lookups, since a client may send a new random token with each request.
	accessorLookupsPerSecond = 50
	accessorLookupBurst      = 500
)

// accessors is the cache of accessors.
type accessors struct {
	lookups *rate.Limiter

	mu      sync.Mutex // guards what follows
	known   map[hash]string
	failed  map[hash]time.Time     // negative cache: when the lookup of each token failed
	pending map[hash]chan struct{} // closed when the lookup of a token ends
}

func newAccessors() *accessors {
	return &accessors{lookups: rate.NewLimiter(accessorLookupsPerSecond, accessorLookupBurst),
		known: map[hash]string{}, failed: map[hash]time.Time{}, pending: map[hash]chan struct{}{}}
}

// Accessor returns the accessor of a token, or "" if it isn't known. It authorizes nothing, and ac may be nil.
//
// The first authorization of a token fetches its accessor. For another token, such as that of a trusted client,
// Accessor asks Consul once, even if ctx is done: a client must not stay unnamed by hanging up.
func (ac *Control) Accessor(ctx context.Context, token string) string {
	token = strings.TrimSpace(token)
	if ac == nil || token == "" { // for an empty token, the agent would describe its own
		return ""
	}
	a, id := ac.accessors, hashOf(token)
	if accessor := a.get(id); accessor != "" {
		return accessor
	}
	if ac.Consul == nil || strings.ContainsFunc(token, unicode.IsControl) || !ac.mayFindToken(id) {
		return ""
	}
	switch ended, isOwn := a.beginLookup(id); {
	case isOwn:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), accessorTimeout)
		defer cancel()
		self, _ := ac.Consul.ReadSelf(ctx, token) // after an error, the accessor is empty
		a.endLookup(id, self.Accessor)
	case ended != nil:
		<-ended // within accessorTimeout
	}
	return a.get(id)
}

// CachedAccessor is Accessor for callers that must not wait: it never asks Consul.
func (ac *Control) CachedAccessor(_ context.Context, token string) string {
	if ac == nil {
		return ""
	}
	return ac.accessors.get(hashOf(strings.TrimSpace(token)))
}

// mayFindToken reports whether a question to Consul about a token could succeed.
func (ac *Control) mayFindToken(id hash) bool {
	if acls := ac.acls.Load(); ac.outage.Load() != nil || (acls != nil && !*acls) {
		return false
	}
	r, fresh := ac.lookUp(id, validity.hash)
	return !fresh || !r.unknown
}

func (a *accessors) get(id hash) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.known[id]
}

func (a *accessors) put(id hash, accessor string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	putWithin(a.known, maxAccessors, id, accessor)
}

// beginLookup returns the channel of a token's lookup, or nil if none is due. If isOwn is true, the caller has to make
// the lookup, and call endLookup.
func (a *accessors) beginLookup(id hash) (ended chan struct{}, isOwn bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.pending[id] != nil {
		return a.pending[id], false
	}
	if a.known[id] != "" || time.Since(a.failed[id]) < unknownTokenTTL || !a.lookups.Allow() {
		return nil, false
	}
	a.pending[id] = make(chan struct{})
	return a.pending[id], true
}

// endLookup records the result of a lookup, which is empty if it has failed.
func (a *accessors) endLookup(id hash, accessor string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if accessor == "" {
		putWithin(a.failed, maxUnknownTokens, id, time.Now())
	} else {
		putWithin(a.known, maxAccessors, id, accessor)
	}
	close(a.pending[id])
	delete(a.pending, id)
}

// putWithin adds an entry to a cache. If the cache is full, it evicts an arbitrary one.
func putWithin[V any](cache map[hash]V, most int, id hash, value V) {
	if _, there := cache[id]; !there && len(cache) >= most {
		for victim := range cache {
			delete(cache, victim)
			break
		}
	}
	cache[id] = value
}
