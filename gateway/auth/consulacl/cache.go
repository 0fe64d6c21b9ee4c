package consulacl

import (
	"hash/maphash"
	"math/bits"
	"time"

	"golang.org/x/sync/semaphore"
)

// This file caches the decisions on tokens that are checked key by key, and the tokens that Consul doesn't know.

const (
	decisionTTL      = 30 * time.Second // how long rules and decisions are fresh, like Consul's acl.token_ttl
	unknownTokenTTL  = 10 * time.Second // how long an unknown token is cached
	maxDecisions     = 65_536
	maxUnknownTokens = 4096 // one more evicts another, about which Consul is then asked again
)

// A hash is the cache key of a token, or of a set of questions. Cache entries thus have a small
// fixed size whatever clients send, and hold no secrets. At 128 bits, collisions are negligible.
type hash [2]uint64

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

func hashOf(s string) hash {
	return hash{maphash.String(seeds[0], s), maphash.String(seeds[1], s)}
}

// A token is the cache entry of an ACL token that was valid, or that has a call to Consul pending.
type token struct {
	valid     bool   // Consul has accepted the token
	name      string // how Consul refers to the token in denials
	decisions map[hash]decision

	hasUncheckedNames bool // a key was denied because Consul refuses its name: see names.go

	expiryKnown bool
	self        Self // only its expiry time counts

	turn    *semaphore.Weighted // serializes the calls to Consul about this token
	next    *batch              // the batch that accepts more sets; nil if there is none
	pending map[hash]*batch     // all queued and in-flight batches, by the hashes of their sets
	batches int                 // number of queued and in-flight batches
}

// A decision is Consul's answer to a set of questions.
type decision struct {
	allowed allowed
	at      time.Time // when Consul gave the answer; zero if there is none
	unknown bool      // Consul doesn't know the token, or it has expired

	expiryKnown bool // the token's expiry time was known when Consul gave this answer
}

// ttl returns how long the decision is fresh.
func (r decision) ttl() time.Duration {
	if r.unknown {
		return unknownTokenTTL
	}
	return decisionTTL
}

// allowed is a bit set of the questions in a set that Consul allowed.
type allowed [AtOnce / 64]uint64

func (a *allowed) set(i int)      { a[i/64] |= 1 << (i % 64) }
func (a *allowed) has(i int) bool { return a[i/64]&(1<<(i%64)) != 0 }

func (a *allowed) count() (n int) {
	for _, word := range a {
		n += bits.OnesCount64(word)
	}
	return n
}

// lookUp returns the cached decision on a set of questions, and whether it is within its TTL. A token past its
// expiry time counts as unknown since that time, whatever is cached.
func (ac *Control) lookUp(id, set hash) (r decision, fresh bool) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	return ac.lookUpLocked(id, set)
}

func (ac *Control) lookUpLocked(id, set hash) (r decision, fresh bool) {
	now := time.Now()
	if at, ok := ac.unknownTokens[id]; ok {
		r = decision{at: at, unknown: true}
	} else if t := ac.tokens[id]; t != nil {
		if t.self.isExpired(now) {
			return decision{at: t.self.Expires, unknown: true}, now.Sub(t.self.Expires) < unknownTokenTTL
		}
		r = t.decisions[set]
	}
	return r, !r.at.IsZero() && now.Sub(r.at) < r.ttl()
}

// isVerified reports whether Consul has accepted a token before.
func (ac *Control) isVerified(id hash) bool {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	t := ac.tokens[id]
	return ac.grants.Contains(id) || (t != nil && t.valid)
}

// name returns how Consul refers to a token in denials.
func (ac *Control) name(id hash) string {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t := ac.tokens[id]; t != nil && t.name != "" {
		return t.name
	}
	if g, isKnown := ac.grants.Peek(id); isKnown && g.self.Accessor == anonymousAccessor {
		return "anonymous token"
	} else if isKnown {
		return "token with AccessorID '" + g.self.Accessor + "'"
	}
	return "provided token"
}

// cacheLocked caches a decision. If the cache is full, it evicts an arbitrary one.
func (ac *Control) cacheLocked(t *token, set hash, r decision) {
	if _, there := t.decisions[set]; !there {
		if ac.decisions >= maxDecisions {
			ac.cacheLimit.Reached()
			ac.evictLocked()
		}
		ac.decisions++
	}
	t.decisions[set] = r
}

func (ac *Control) evictLocked() {
	for id, t := range ac.tokens {
		for set := range t.decisions {
			delete(t.decisions, set)
			ac.decisions--
			ac.releaseLocked(id, t)
			return
		}
	}
}

// forgetExpired moves a token that is past its expiry time to the negative cache. The caller holds t.turn.
func (ac *Control) forgetExpired(id hash, t *token) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t.self.isExpired(time.Now()) {
		ac.markUnknownLocked(id, t.self.Expires)
	}
}

// markUnknownLocked adds a token to the negative cache, as of a time. It drops all that is cached about the token,
// because an operator may create another one with the same secret.
func (ac *Control) markUnknownLocked(id hash, at time.Time) {
	ac.grants.Remove(id)
	ac.forgetDecisionsLocked(id)
	putWithin(ac.unknownTokens, maxUnknownTokens, id, at)
}

// forgetDecisionsLocked drops all that asking key by key has told about a token.
func (ac *Control) forgetDecisionsLocked(id hash) {
	t := ac.tokens[id]
	if t == nil {
		return
	}
	ac.decisions -= len(t.decisions)
	clear(t.decisions)
	t.valid, t.name, t.hasUncheckedNames = false, "", false
	t.self, t.expiryKnown = Self{}, false
	ac.releaseLocked(id, t)
}

// releaseLocked drops the entry of a token that has no decisions and no pending batch.
func (ac *Control) releaseLocked(id hash, t *token) {
	if len(t.decisions) == 0 && t.batches == 0 {
		delete(ac.tokens, id)
	}
}
