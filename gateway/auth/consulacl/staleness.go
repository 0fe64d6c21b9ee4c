package consulacl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// This file decides whether an agent's view of ACLs is recent enough for proofs. Only the agent says that no
// rule below a prefix denies anything, and it answers from its own cache of tokens, roles and policies. No
// question to the leader reveals a rule that this cache lacks, so the agent's settings have to bound its age.
//
// A rule that is added below a proven prefix thus applies after recheckInterval plus the agent's longest TTL. With
// extend-cache, each refresh that fails adds one TTL, and a refresh from a server that lags adds that lag. The bound
// also assumes one fixed agent: behind a load balancer, the settings may be those of another agent.

// maxAgentTTL is the longest that an agent may cache ACLs. It is Consul's default.
const maxAgentTTL = 30 * time.Second

// agentSettings are the parts of /v1/agent/self that say how an agent evaluates tokens.
type agentSettings struct {
	Config struct {
		Datacenter, PrimaryDatacenter, Version string
		Server                                 bool
	}
	DebugConfig struct {
		ACLResolverSettings    aclSettings
		ACLEnableKeyListPolicy bool
	}
}

type aclSettings struct {
	ACLsEnabled                           bool
	ACLDefaultPolicy, ACLDownPolicy       string
	ACLTokenTTL, ACLPolicyTTL, ACLRoleTTL string
}

// caches reports whether the agent has a cache of ACLs. A server of the primary datacenter reads its Raft state.
func (s agentSettings) caches() bool {
	return !s.Config.Server || s.Config.Datacenter != s.Config.PrimaryDatacenter
}

// obstacle returns why the agent can't prove prefixes, or "" if it can.
func (s agentSettings) obstacle() string {
	acl := s.DebugConfig.ACLResolverSettings
	switch {
	case acl.ACLDefaultPolicy == "":
		return "this version of Consul doesn't show its ACL settings in a known form"
	case strings.Contains(s.Config.Version, "+ent"):
		return "Consul Enterprise has namespaces and Sentinel policies, which a question about a prefix leaves out"
	case !acl.ACLsEnabled:
		return "the agent has ACLs disabled: set acl.enabled = true"
	case acl.ACLDefaultPolicy != "deny": // it would take a rule that it lacks, or has failed to fetch, for a permission
		return fmt.Sprintf(`the agent has acl.default_policy = %q: set it to "deny"`, acl.ACLDefaultPolicy)
	case !s.caches():
		return ""
	case acl.ACLDownPolicy != "extend-cache" && acl.ACLDownPolicy != "deny": // async-cache uses entries of any age
		return fmt.Sprintf(`the agent has acl.down_policy = %q: set it to "extend-cache" or "deny"`, acl.ACLDownPolicy)
	}
	for _, ttl := range []struct{ name, value string }{
		{"token_ttl", acl.ACLTokenTTL}, {"policy_ttl", acl.ACLPolicyTTL}, {"role_ttl", acl.ACLRoleTTL},
	} {
		if d, err := time.ParseDuration(ttl.value); err != nil || d > maxAgentTTL {
			return fmt.Sprintf("the agent has acl.%s = %q: set it to %v or less", ttl.name, ttl.value, maxAgentTTL)
		}
	}
	return ""
}

// An agentVerdict is what follows from an agent's settings.
type agentVerdict struct {
	obstacle string // why the agent can't prove prefixes; empty if it can
	caches   bool
}

// judgeAgent returns the verdict on the agent, and logs an obstacle if it is new. It reads the settings again
// after each probe: about once a minute, and after a failed call, since the agent may have restarted with others.
func (ac *Control) judgeAgent(ctx context.Context) (agentVerdict, error) {
	if v := ac.verdict.Load(); v != nil {
		return *v, nil
	}
	s, err := ac.prover.settings(ctx)
	v := agentVerdict{s.obstacle(), s.caches()}
	if _, forbidden := errors.AsType[forbiddenError](err); forbidden {
		v.obstacle = `ringkv's own token can't read the agent's settings: add agent_prefix "" { policy = "read" }`
	} else if err != nil {
		return v, fmt.Errorf("read the agent's settings: %w", err)
	}
	ac.verdict.Store(&v)
	if before := ac.loggedObstacle.Swap(&v.obstacle); v.obstacle != "" && (before == nil || *before != v.obstacle) {
		ac.Log.Warn("can't ask this Consul agent about whole prefixes, so ACL tokens are checked key by key",
			"reason", v.obstacle)
	}
	return v, nil
}

// seesAllPolicies reports whether an agent that allows a token something has surely applied all of its policies.
// After one failed attempt to fetch a policy or a role, an agent with a cache may treat it as deleted for ever,
// whatever its TTLs. If that is the token's only policy, the agent allows nothing. If it is one of several, the
// agent overlooks its denials.
func (c Client) seesAllPolicies(ctx context.Context, v agentVerdict) (bool, error) {
	if !v.caches {
		return true, nil
	}
	policy, err := c.control.prover.onlyPolicy(ctx, c.token)
	if err == nil && policy == "" {
		c.control.loggedPolicies.Do(func() {
			c.control.Log.Info("a client's ACL token is checked key by key: this Consul agent caches ACLs, so it " +
				"can authorize a whole prefix only for tokens with one policy and no role")
		})
	}
	return policy != "", err
}
