package consulacl

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/gateway/auth/consulacl/internal/keyrules"
)

// This file caches the rules of tokens. fetch.go fills the cache.

const (
	// Beyond these bounds, the token that was used least recently is forgotten.
	maxGrants    = 32_768
	maxRuleBytes = 32 << 20
	// obstacleShown is how long the status reports that a token was checked key by key.
	obstacleShown = 10 * time.Minute
)

// A grant is the cache entry of a token that Consul knows. It doesn't contain the token's secret.
type grant struct {
	self     Self
	rules    *keyrules.Rules // nil if the token is checked key by key
	policies []*sharedPolicy // every policy of the token, even one that doesn't apply in this datacenter

	at          time.Time // when Consul was asked for the rules; zero if it has yet to answer
	usableUntil time.Time // the rules may be used in an outage that begins before this: see outage.go
	used        time.Time // when a request last needed the rules
	// failingSince and failed are the times of the first and the last failure to fetch the rules, since the last success.
	failingSince, failed time.Time

	tokensIndex uint64 // Policies.TokensIndex of the rules
	isConfirmed bool   // an unchanged revision has last renewed the rules, and not a fetch
}

// setCurrent records that the grant's rules were Consul's at a time.
func (g *grant) setCurrent(at time.Time) {
	g.at, g.usableUntil = at, at.Add(maxStaleAge)
	g.failingSince, g.failed = time.Time{}, time.Time{}
}

// A sharedPolicy is a policy that was parsed once for all tokens that have it.
type sharedPolicy struct {
	*keyrules.Policy
	id    hash // the hash of the policy's text
	size  int
	users int // guarded by Control.mu
}

// A ruling is what the cache says about a token. If it has no rules and the token isn't unknown, Consul has to be asked
// about each key.
type ruling struct {
	rules   *keyrules.Rules
	unknown bool // Consul doesn't know the token, or it has expired
	// isDue says that the rules have to be fetched first. The other fields count only if Consul is silent.
	isDue bool
}

// lookUpRules returns the ruling on a token, and notes that the token is in use.
func (ac *Control) lookUpRules(id hash) ruling {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	now := time.Now()
	g, isKnown := ac.grants.Get(id)
	if isKnown && g.self.isExpired(now) {
		ac.markUnknownLocked(id, g.self.Expires)
		isKnown = false
	}
	if !isKnown {
		if at, isUnknown := ac.unknownTokens[id]; isUnknown && now.Sub(at) < unknownTokenTTL {
			return ruling{unknown: true}
		}
		return ruling{isDue: ac.mayIdentifyLocked(id, now)}
	}
	g.used = now
	if now.Sub(g.at) < decisionTTL {
		return ruling{rules: g.rules}
	}
	isOutage := ac.outage.Load() != nil
	if !isOutage && !g.failingSince.IsZero() && ac.answered.After(g.failingSince) { // so the token may have been revoked
		ac.noteObstacleLocked(errFailing)
		g.usableUntil = time.Time{} // or an outage would bring back a right that Consul now denies
		return ruling{}
	}
	found := ruling{isDue: !isOutage}
	if ac.outlastsSilence(g.at, g.usableUntil) {
		found.rules = g.rules
	}
	return found
}

// mayIdentifyLocked reports whether an attempt to get the rules of a new token could succeed.
func (ac *Control) mayIdentifyLocked(id hash, now time.Time) bool {
	if t := ac.tokens[id]; t != nil && t.valid && !t.expiryKnown { // each of its batches tries to read the token
		return false
	}
	return ac.outage.Load() == nil && !now.Before(ac.noRulesUntil)
}

// compile returns the rules that apply to keys in this datacenter, and all policies. The error has an obstacle.
func (ac *Control) compile(found Policies) (*keyrules.Rules, []*sharedPolicy, error) {
	settings, rules := *ac.settings.Load(), &keyrules.Rules{}
	switch found.DefaultPolicy {
	case "allow":
		rules.Default = keyrules.Write
	case "deny":
		rules.Default = keyrules.Deny
	default:
		return nil, nil, errNewMember
	}
	// Without token replication, a server of the primary datacenter has responded, with its own default policy.
	if !settings.IsPrimary && (rules.Default != keyrules.Deny || ac.anonymousWritesAll.Load()) {
		return nil, nil, errDefaultPolicy
	}
	var policies []*sharedPolicy
	for _, p := range found.All {
		isScoped := len(p.Datacenters) > 0
		if isScoped && settings.Datacenter != "" && !slices.Contains(p.Datacenters, settings.Datacenter) {
			continue
		}
		parsed, err := ac.parse(p.Rules)
		if err != nil {
			return nil, nil, fmt.Errorf("policy %q: %w", p.Name, err)
		}
		if isScoped && settings.Datacenter == "" && !parsed.IsEmpty() {
			return nil, nil, errDatacenter
		}
		policies = append(policies, parsed)
	}
	return rules, policies, nil
}

// parse returns the policy with a text, from the cache if another token has it. The error has an obstacle.
func (ac *Control) parse(text string) (*sharedPolicy, error) {
	id := hashOf(text)
	ac.mu.Lock()
	shared := ac.policies[id]
	ac.mu.Unlock()
	if shared != nil {
		return shared, nil
	}
	policy, err := keyrules.Parse(text)
	if invalid, isInvalid := errors.AsType[*keyrules.ParseError](err); isInvalid {
		return nil, fmt.Errorf("%w: %.200s", obstacle(invalid.Problem), invalid.Detail)
	}
	return &sharedPolicy{Policy: policy, id: id, size: policy.Size()}, nil
}

// setRulesLocked replaces the rules of a grant by a result of compile, which is nil for an obstacle. It adds the policies
// to rules.
func (ac *Control) setRulesLocked(g *grant, rules *keyrules.Rules, policies []*sharedPolicy) {
	for i, p := range policies {
		p = cmp.Or(ac.policies[p.id], p) // another token may have parsed the same text meanwhile
		if p.users == 0 {
			ac.policies[p.id] = p
			ac.ruleBytes += p.size
		}
		p.users++
		policies[i] = p
		if !p.IsEmpty() {
			rules.Policies = append(rules.Policies, p.Policy)
		}
	}
	ac.releasePoliciesLocked(g)
	g.rules, g.policies = rules, policies
	ac.ruleBytes += bytesPerLink * len(policies)
}

// bytesPerLink is what a grant takes for each of its policies.
const bytesPerLink = 24

// releasePoliciesLocked frees the policies that no other grant has.
func (ac *Control) releasePoliciesLocked(g *grant) {
	for _, p := range g.policies {
		p.users--
		if p.users == 0 {
			delete(ac.policies, p.id)
			ac.ruleBytes -= p.size
		}
	}
	ac.ruleBytes -= bytesPerLink * len(g.policies)
	g.policies = nil
}

// trimGrantsLocked enforces the bounds of the cache.
func (ac *Control) trimGrantsLocked() {
	for ac.grants.Len() > maxGrants || ac.ruleBytes > maxRuleBytes {
		ac.grantLimit.Reached()
		ac.grants.RemoveOldest()
	}
}

func (ac *Control) noteObstacleLocked(o obstacle) { ac.obstacle, ac.obstacleAt = o, time.Now() }

// whyKeyByKey returns why a token has lately been checked key by key, or "" if none has.
func (ac *Control) whyKeyByKey() string {
	ac.mu.Lock()
	defer ac.mu.Unlock()
	if time.Since(ac.obstacleAt) >= obstacleShown {
		return ""
	}
	return string(ac.obstacle)
}
