package access

import (
	"hash/maphash"
	"math/bits"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	rightLife    = 30 * time.Second // of an answer, like Consul's own acl.token_ttl
	strangerLife = 10 * time.Second // of the answer that there is no such token
	maxRights    = 65_536
	maxStrangers = 4096
)

// A hash stands for a token, or for a set of questions about keys. So what is remembered takes the
// same little memory whatever clients send, and no token is kept. At 128 bits, two never meet.
type hash [2]uint64

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

func hashOf(s string) hash {
	return hash{maphash.String(seeds[0], s), maphash.String(seeds[1], s)}
}

// A token is one that was valid, or that Consul is asked about.
type token struct {
	valid  bool   // Consul has known it
	name   string // how Consul calls it
	rights map[hash]right

	expiryKnown bool
	expires     time.Time // zero if it never does

	turn    *semaphore.Weighted // held while Consul is asked: one question after the other
	next    *batch              // nil if no question waits
	asked   map[hash]*batch     // by the sets in them: next, those before it, and the one at Consul
	batches int                 // that aren't answered yet
}

// A right is the answer to a set of questions.
type right struct {
	allowed allowed
	at      time.Time // when Consul said so; zero for never
	unknown bool      // Consul doesn't know the token, or it has expired

	expiryKnown bool // the token's expiry time was known when Consul gave this answer
}

// allowed has a bit for each question of a set.
type allowed [AtOnce / 64]uint64

func (a *allowed) set(i int)      { a[i/64] |= 1 << (i % 64) }
func (a *allowed) has(i int) bool { return a[i/64]&(1<<(i%64)) != 0 }

func (a *allowed) count() (n int) {
	for _, word := range a {
		n += bits.OnesCount64(word)
	}
	return n
}

// lookUp returns what was last known about a set of questions, and whether that is new enough.
func (ac *Control) lookUp(id, set hash) (r right, fresh bool) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	return ac.lookUpLocked(id, set)
}

func (ac *Control) lookUpLocked(id, set hash) (r right, fresh bool) {
	life := rightLife
	if at, ok := ac.strangers[id]; ok {
		r, life = right{at: at, unknown: true}, strangerLife
	} else if t := ac.tokens[id]; t != nil {
		if !t.expires.IsZero() && !time.Now().Before(t.expires) {
			return right{at: t.expires, unknown: true}, true
		}
		r = t.rights[set]
	}
	return r, !r.at.IsZero() && time.Since(r.at) < life
}

// isValid reports whether Consul has known a token.
func (ac *Control) isValid(t *token) bool {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	return t.valid
}

// name returns how Consul calls a token.
func (ac *Control) name(id hash) string {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if t := ac.tokens[id]; t != nil && t.name != "" {
		return t.name
	}
	return "provided token"
}

// keepLocked remembers a right. If there are too many, any other one goes.
func (ac *Control) keepLocked(t *token, set hash, r right) {
	if _, there := t.rights[set]; !there {
		if ac.rights >= maxRights {
			ac.cacheLimit.Reached()
			ac.dropLocked()
		}
		ac.rights++
	}
	t.rights[set] = r
}

func (ac *Control) dropLocked() {
	for id, t := range ac.tokens {
		for set := range t.rights {
			delete(t.rights, set)
			ac.rights--
			ac.releaseLocked(id, t)
			return
		}
	}
}

// forgetLocked notes that Consul doesn't know a token, or not any more.
func (ac *Control) forgetLocked(id hash, t *token) {
	ac.rights -= len(t.rights)
	clear(t.rights)
	t.valid = false
	if len(ac.strangers) >= maxStrangers {
		for any := range ac.strangers {
			delete(ac.strangers, any)
			break
		}
	}
	ac.strangers[id] = time.Now()
}

// releaseLocked drops a token about which nothing is known, unless Consul is asked about it.
func (ac *Control) releaseLocked(id hash, t *token) {
	if len(t.rights) == 0 && t.batches == 0 {
		delete(ac.tokens, id)
	}
}
