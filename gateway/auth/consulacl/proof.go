package consulacl

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// This file makes a token cost by its rules instead of its keys. A prefix is proven when the agent has said
// that the token may write every key that begins with it, and Consul's leader has confirmed that for a random
// name below it. That is one decision on all those keys, with the same TTL and the same use in an outage as any
// other. Consul has no such answer about reading.
//
//	key_prefix "app/" write                              app/a, app/b, app/c   a call each, then a search
//	key_prefix "app/secret" deny                         app/c                 is proven by that search
//	                                                     app/cat, app/c/d      no call
//
// The leader notices a deleted token or a removed rule. Only the agent notices a rule that is added below the
// prefix, and only once its cache has expired (see staleness.go), so it is asked more often.
//
// Proofs only ever allow. A key without one is asked about as usual, and so is any key if a call about
// prefixes fails.

const (
	// Beyond these bounds a token gets no further proof, and Consul is asked about each key.
	maxProofs      = 16_384 // of all tokens
	maxTokenProofs = 32
	maxPrefixBytes = 255
	// recheckInterval is how often the agent is asked about proofs in use. That costs the servers nothing.
	recheckInterval = 3 * time.Second
	// searchAfter is how many calls about new keys precede a token's first search for a prefix. A token with
	// fewer keys has nothing to gain.
	searchAfter = 3
	// maxSearchDelay bounds the further calls that precede a search, after searches that found nothing.
	maxSearchDelay = 256
)

// A proof is a prefix under which a token may write every key.
type proof struct {
	prefix string
	used   time.Time // when a request last relied on it
}

// proofs are the proven prefixes of one token. Only the holder of the token's turn adds to them.
type proofs struct {
	list    []proof   // no prefix begins with another
	at      time.Time // when the leader last confirmed all of them
	checked time.Time // when the agent last did
	retryAt time.Time // after a failed call, they are not renewed before this

	// Keys that may be written nearly always lead to a proof, and keys that were only listed often don't.
	// Each kind has its own schedule, so that the second doesn't delay the first.
	afterWrites, afterReads schedule
}

// A schedule spaces out the searches for a prefix, so that they are a small part of a token's calls.
type schedule struct {
	calls int // calls since the last search that allowed new keys
	delay int // grows with each search that finds nothing
}

// fresh reports whether the proofs may be used without asking Consul.
func (p *proofs) fresh(now time.Time) bool {
	return now.Sub(p.at) < decisionTTL && now.Sub(p.checked) < recheckInterval
}

// find returns the proof that covers a key, or nil. Consul allows nothing on the empty key.
func (p *proofs) find(key string) *proof {
	for i := range p.list {
		if key != "" && strings.HasPrefix(key, p.list[i].prefix) {
			return &p.list[i]
		}
	}
	return nil
}

// use reports whether there are proofs and they cover all keys, and marks those that it finds as used.
func (p *proofs) use(keys []string, now time.Time) bool {
	for _, key := range keys {
		found := p.find(key)
		if found == nil {
			return false
		}
		found.used = now
	}
	return len(p.list) > 0
}

// renewProofs asks Consul about a token's proofs again if they have expired, and would answer a set of the
// batch. The caller holds t.turn.
func (c Client) renewProofs(ctx context.Context, t *token, b *batch) {
	c.control.mu.Lock()
	p, now := &t.proofs, time.Now()
	due := !p.fresh(now) && !now.Before(p.retryAt) &&
		slices.ContainsFunc(b.sets, func(s set) bool { return p.use(s.keys, now) })
	c.control.mu.Unlock()
	if due {
		c.prove(ctx, t, "")
	}
}

// reviewProofs learns from Consul's answer to a batch, before that is cached. It drops proofs that the answer
// contradicts, and searches for another if that is due. The caller holds t.turn.
func (c Client) reviewProofs(ctx context.Context, t *token, b *batch, allowed []bool) {
	key, due := c.control.planSearch(t, b, allowed)
	if due == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, consulTimeout)
	defer cancel()
	if c.prove(ctx, t, key) {
		*due = schedule{}
	} else {
		*due = schedule{delay: min(4*(due.delay+searchAfter), maxSearchDelay)}
	}
}

// planSearch is the part of reviewProofs that makes no call. If a search is due, it returns the key to search
// with, and the schedule to update.
func (ac *Control) planSearch(t *token, b *batch, allowed []bool) (key string, due *schedule) {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	p, expired := &t.proofs, !t.proofs.fresh(time.Now())
	for _, s := range b.sets {
		verdicts := allowed[:len(s.questions)]
		allowed = allowed[len(verdicts):]
		for i, q := range s.questions {
			if !verdicts[i] && p.find(q.Key) != nil {
				ac.setProofsLocked(t, nil)
			}
		}
		if _, old := t.decisions[s.hash]; old || slices.Contains(verdicts, false) || due == &p.afterWrites {
			continue
		}
		if i := slices.IndexFunc(s.keys, func(key string) bool { return expired || p.find(key) == nil }); i >= 0 {
			if key, due = s.keys[i], &p.afterReads; s.questions[len(verdicts)-1].Permission == Write {
				due = &p.afterWrites
			}
		}
	}
	if ac.prover == nil || due == nil || !t.expiryKnown {
		return "", nil
	}
	// A token that needs many proofs gains less from each.
	if due.calls++; due.calls < searchAfter+len(p.list)+due.delay {
		return "", nil
	}
	if len(p.list) >= maxTokenProofs { // a proof in use is never displaced: an outage may need it
		ac.setProofsLocked(t, slices.DeleteFunc(slices.Clone(p.list), func(old proof) bool {
			return time.Since(old.used) >= maxStaleAge
		}))
	}
	if len(p.list) >= maxTokenProofs {
		return "", nil
	}
	return key, due
}

// prove renews a token's proofs and, unless key is empty, adds the shortest prefix of key that can be proven. It
// reports whether key is then covered. If a call fails, the proofs go on aging.
func (c Client) prove(ctx context.Context, t *token, key string) bool {
	ac, p, began := c.control, &t.proofs, time.Now()
	ac.mu.Lock()
	var before []string
	for _, old := range p.list {
		before = append(before, old.prefix)
	}
	expired := began.Sub(p.at) >= decisionTTL
	ac.mu.Unlock()

	var prefixes []string
	v, err := ac.judgeAgent(ctx)
	if err == nil && v.obstacle == "" {
		prefixes, err = c.askAgent(ctx, before, key)
	}
	// The loss of a proof also needs an answer from the leader. An agent that can't reach its servers may deny
	// everything, just when the proofs are needed for the outage.
	needsLeader := !slices.Equal(prefixes, before) || expired && len(prefixes) > 0
	if err == nil && needsLeader {
		prefixes, err = c.askLeader(ctx, v, prefixes)
	}
	if err != nil {
		ac.warnThrottled("can't ask Consul which prefixes a client's ACL token may write, so each key is "+
			"checked by itself", "error", err)
	}

	ac.mu.Lock()
	defer ac.mu.Unlock()
	if err != nil {
		p.retryAt = time.Now().Add(decisionTTL)
		return false
	}
	list := make([]proof, len(prefixes))
	for i, prefix := range prefixes {
		list[i] = proof{strings.Clone(prefix), began} // or it would keep a whole request in memory
		if old := p.find(prefix); old != nil {
			list[i].used = old.used
		}
	}
	ac.setProofsLocked(t, list)
	if p.checked, p.retryAt = began, (time.Time{}); needsLeader {
		p.at, ac.answered = began, time.Now()
	}
	return p.find(key) != nil
}

// askAgent returns those of the proven prefixes that the agent still allows, and the shortest such prefix of key.
// They are sorted, and none begins with another.
func (c Client) askAgent(ctx context.Context, proven []string, key string) (writable []string, err error) {
	candidates := slices.Clone(proven)
	if key != "" && utf8.ValidString(key) { // JSON would turn the prefixes of other keys into different ones
		for n := range min(len(key), maxPrefixBytes) + 1 {
			if n == len(key) || utf8.RuneStart(key[n]) {
				candidates = append(candidates, key[:n])
			}
		}
	}
	for chunk := range slices.Chunk(candidates, prefixesAtOnce) { // the first has all proven prefixes
		allowed, err := c.control.prover.writablePrefixes(ctx, c.token, chunk)
		if err != nil {
			return nil, err
		}
		writable = append(writable, allowed...)
		if slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
			break
		}
	}
	slices.Sort(writable)
	var shortest []string
	for _, prefix := range writable {
		if len(shortest) == 0 || !strings.HasPrefix(prefix, shortest[len(shortest)-1]) {
			shortest = append(shortest, prefix)
		}
	}
	return shortest, nil
}

// askLeader returns the prefixes if the leader lets the token write a random name below each. If it denies one,
// the agent's view is wrong, so none is returned.
func (c Client) askLeader(ctx context.Context, v agentVerdict, prefixes []string) ([]string, error) {
	if len(prefixes) == 0 {
		_, err := c.control.Consul.Ask(ctx, c.token, validity.questions)
		return nil, err
	}
	questions := make([]Question, len(prefixes))
	for i, prefix := range prefixes {
		// Without unmatchedKey, a rule for the prefix and one more letter might match by chance.
		questions[i] = Question{prefix + unmatchedKey + rand.Text(), Write}
	}
	if a, err := c.askConsul(ctx, questions); err != nil || a.Unknown || slices.Contains(a.Allowed, false) {
		return nil, err
	}
	if ok, err := c.seesAllPolicies(ctx, v); !ok {
		return nil, err
	}
	return prefixes, nil
}

// setProofsLocked replaces a token's proofs. If there are too many in all, arbitrary other tokens lose theirs.
func (ac *Control) setProofsLocked(t *token, list []proof) {
	ac.proofs += len(list) - len(t.proofs.list)
	t.proofs.list = list
	for id, other := range ac.tokens {
		if ac.proofs <= maxProofs {
			return
		}
		if other != t {
			ac.proofs -= len(other.proofs.list)
			other.proofs.list = nil
			ac.releaseLocked(id, other)
		}
	}
}
