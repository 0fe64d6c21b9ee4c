package consulacl

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func (f *fake) acl() *aclSettings { return &f.agent.DebugConfig.ACLResolverSettings }

func TestWhichAgentsProve(t *testing.T) {
	laxServer := func(f *fake) {
		f.agent.Config.Server, f.several = true, true
		f.acl().ACLPolicyTTL, f.acl().ACLDownPolicy = "1h0m0s", "async-cache"
	}
	for name, tt := range map[string]struct {
		change func(*fake)
		logged string // empty if the agent proves
	}{
		"default settings": {func(*fake) {}, ""},
		"down deny":        {func(f *fake) { f.acl().ACLDownPolicy = "deny" }, ""},
		"primary server":   {laxServer, ""},
		"secondary server": {func(f *fake) { laxServer(f); f.agent.Config.Datacenter = "dc2" }, "down_policy"},
		"server allows":    {func(f *fake) { laxServer(f); f.acl().ACLDefaultPolicy = "allow" }, "default_policy"},
		"default allow":    {func(f *fake) { f.acl().ACLDefaultPolicy = "allow" }, "default_policy"},
		"ACLs off":         {func(f *fake) { f.acl().ACLsEnabled = false }, "acl.enabled"},
		"down allow":       {func(f *fake) { f.acl().ACLDownPolicy = "allow" }, "down_policy"},
		"async cache":      {func(f *fake) { f.acl().ACLDownPolicy = "async-cache" }, "down_policy"},
		"long token TTL":   {func(f *fake) { f.acl().ACLTokenTTL = "31s" }, "token_ttl"},
		"long policy TTL":  {func(f *fake) { f.acl().ACLPolicyTTL = "1m0s" }, "policy_ttl"},
		"long role TTL":    {func(f *fake) { f.acl().ACLRoleTTL = "1h0m0s" }, "role_ttl"},
		"missing TTL":      {func(f *fake) { f.acl().ACLPolicyTTL = "" }, "policy_ttl"},
		"unknown form":     {func(f *fake) { f.agent = agentSettings{} }, "known form"},
		"Enterprise":       {func(f *fake) { f.agent.Config.Version += "+ent" }, "Enterprise"},
		"no agent:read":    {func(f *fake) { f.noAgent = forbiddenError("Permission denied") }, "agent_prefix"},
		"several policies": {func(f *fake) { f.several = true }, "one policy"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				tt.change(f)
				c := withRules(t, f, map[string]Permission{"app/": Write})
				synctest.Wait()
				var log strings.Builder
				c.control.Log = slog.New(slog.NewTextHandler(&log, nil))
				for round := range 3 {
					useKeys(t, c, fmt.Sprint("app/", round, "/"), 300)
					if n := f.asked("app"); tt.logged == "" && n > 10 || tt.logged != "" && n < 300 {
						t.Errorf("%d calls for 300 keys", n)
					}
					time.Sleep(2 * probeInterval)
				}
				text := log.String()
				if strings.Count(text, "\n") != min(1, len(tt.logged)) || !strings.Contains(text, tt.logged) {
					t.Errorf("the log has %q, want %q once", text, tt.logged)
				}
			})
		})
	}
}

// The agent restarts with a long cache, and then misses a new rule.
func TestTheAgentsSettingsAreReadAgain(t *testing.T) {
	for name, pass := range map[string]func(*fake, Client){
		"after a minute": func(*fake, Client) { time.Sleep(probeInterval + 2*time.Second) },
		"after an outage": func(f *fake, c Client) {
			f.change(func() { f.down = errors.New("connection refused") })
			decisions(c, "other")
			time.Sleep(2 * time.Second)
			f.change(func() { f.down = nil })
			time.Sleep(recheckInterval)
		},
	} {
		for _, unreadable := range []error{nil, errors.New("500")} {
			t.Run(fmt.Sprint(name, ", ", unreadable), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFake()
					c := withRules(t, f, map[string]Permission{"app/": Write})
					for range 5 {
						useKeys(t, c, "app/", 10)
						time.Sleep(recheckInterval)
					}
					f.change(func() {
						if f.reads != 2 {
							t.Errorf("the settings were read %d times, want once by the probe, and once for proofs", f.reads)
						}
						if f.noAgent = unreadable; unreadable == nil {
							f.acl().ACLPolicyTTL = "1h0m0s"
						}
						f.cached = f.tokens["app"]
						f.tokens["app"] = map[string]Permission{"app/": Write, "app/s": "deny"}
					})
					pass(f, c)
					useKeys(t, c, "app/new", 10)
					want(t, c, "app/secret", "")
				})
			})
		}
	}
}
