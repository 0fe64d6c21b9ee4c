package consulacl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/limits/clients"
	"ringkv/integration/harness/tier"
)

// newRulesFake returns a fake that shows the rules of tokens.
func newRulesFake() *fake {
	f := newFake()
	f.noRules = nil
	return f
}

func TestATokenCostsTwoCallsWhateverItDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		var requests sync.WaitGroup
		for i := range 1000 {
			requests.Go(func() { want(t, c, fmt.Sprint("app/", i), "read write") })
		}
		requests.Wait()
		keys := append(someKeys(2000), "app/secret", "")
		if may, err := c.Which(t.Context(), Read, keys); err != nil || !may.Has(0) || may.Has(2000) || may.Has(2001) {
			t.Errorf("Which = %v, want all but the last two keys", err)
		}
		if err := c.Valid(t.Context()); err != nil {
			t.Error(err)
		}
		const denial = `Permission denied: token with AccessorID 'accessor of app' lacks permission 'key:write' on "doc/x"`
		if err, _ := errors.AsType[*Error](c.May(t.Context(), Write, "doc/x")); err == nil || err.Consul != denial {
			t.Errorf("a denial is %+v", err)
		}
		if n := f.asked("app"); n != 0 || f.selfReads != 1 || f.policyReads != 1 {
			t.Errorf("%d questions about keys, %d reads of the token and %d of its policies", n, f.selfReads, f.policyReads)
		}
		if why := ac.Status().KeyByKey; why != "" {
			t.Errorf("the status says that tokens are checked key by key: %s", why)
		}
	})
}

func TestATokenInUseNeverWaitsForConsul(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		began := time.Now()
		for range 300 {
			time.Sleep(time.Second)
			want(t, c, "app/a", "read write")
		}
		f.change(func() {
			if took := time.Since(began); took != 300*time.Second || f.policyReads > 15 || f.selfReads != 1 {
				t.Errorf("300 requests, one a second, took %v and %d+%d calls", took, f.selfReads, f.policyReads)
			}
		})
	})
}

var revocations = map[string]func(*fake){
	"deleted":  func(f *fake) { delete(f.tokens, "app") },
	"new deny": func(f *fake) { f.tokens["app"]["app/a"] = "deny" },
	"a new secret for the accessor": func(f *fake) {
		f.tokens["rotated"], f.accessors = f.tokens["app"], map[string]string{"rotated": "accessor of app"}
		delete(f.tokens, "app")
	},
	"deleted, and the program's token loses acl:read": func(f *fake) {
		delete(f.tokens, "app")
		f.noRules = errNoACLReadInFake
	},
}

// A distant Consul never answers within renewTimeout.
func TestRevocationsTakeEffectWithinTheTTL(t *testing.T) {
	for name, revoke := range revocations {
		for _, took := range []time.Duration{time.Millisecond, 2 * renewTimeout} {
			for _, isBusy := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					f := newRulesFake()
					f.took = took
					c := with(t, start(t, f, "none"), "app")
					want(t, c, "app/a", "read write")
					time.Sleep(renewUsedAfter + 2*renewalInterval)
					f.change(func() { revoke(f) })
					for range decisionTTL / time.Second {
						if isBusy {
							decisions(c, "app/a")
						}
						time.Sleep(time.Second)
					}
					if got := decisions(c, "app/a"); got != "" {
						t.Errorf("%s, with responses in %v, busy %v: the token may %s", name, took, isBusy, got)
					}
				})
			}
		}
	}
}

// Consul is up, so a token can be revoked.
func TestRulesDoNotOutlastTheirTTLIfOnlyTheirRouteFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		want(t, c, "app/a", "read write")
		f.change(func() { f.noRules, f.tokens["app"]["app/a"] = errors.New("502 from a proxy"), "deny" })
		time.Sleep(decisionTTL)
		want(t, c, "app/a", "")
		want(t, c, "app/b", "read write")
		if why := ac.Status().KeyByKey; why != string(errFailing) {
			t.Errorf("the status says %q", why)
		}
		f.change(func() { f.noRules = nil })
		time.Sleep(retryRenewalAfter + renewalInterval)
		if !c.Covers(Read, "doc/") {
			t.Error("the rules aren't back")
		}
	})
}

func TestAnOutageBringsBackNoRightThatConsulHasDenied(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		f.noRules = nil
		c := with(t, start(t, f, "none"), "app")
		want(t, c, "app/a", "read write")
		f.change(func() { f.noRules, f.tokens["app"]["app/a"] = errors.New("502 from a proxy"), "deny" })
		time.Sleep(decisionTTL + time.Second)
		want(t, c, "app/a", "")
		begin()
		time.Sleep(time.Minute)
		want(t, c, "app/a", "")
	})
}

func TestAKnownTokenKeepsExactlyItsRightsInAnOutage(t *testing.T) {
	for _, idle := range []time.Duration{0, 29 * time.Second, 100 * time.Second, 10 * time.Minute} {
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			f.noRules = nil
			c := with(t, start(t, f, "none"), "app")
			want(t, c, "app/a", "read write")
			time.Sleep(idle)
			begin()
			for i := range 40 { // before and after the outage is noticed
				began := time.Now()
				for key, rule := range map[string]string{"app/": "read write", "app/secret": "", "doc/": "read", "x": ""} {
					want(t, c, fmt.Sprint(key, i), rule)
				}
				if took := time.Since(began); took > 250*time.Millisecond {
					t.Fatalf("after %v of idleness, eight checks take %v", idle, took)
				}
				time.Sleep(time.Duration(i) * time.Second / 2)
			}
		})
	}
}

func TestRulesOutlastAConsulThatIsBackOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		want(t, c, "app/a", "read write")
		down := errors.New("connection refused")
		f.change(func() { f.down = down })
		time.Sleep(10 * time.Minute)
		recovered := ac.nextProbe()
		f.change(func() { f.down, f.noRules = nil, down })
		<-recovered
		f.change(func() { f.down = down })
		time.Sleep(time.Minute)
		want(t, c, "app/b", "read write")
	})
}

// No request has used the token since, so only a renewal has noticed.
func TestATokenThatWasDeletedBeforeAnOutageStaysDeleted(t *testing.T) {
	for _, tt := range []struct{ deleted, outage time.Duration }{{0, decisionTTL}, {decisionTTL, maxStaleAge}} {
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			f.noRules = nil
			c := with(t, start(t, f, "none"), "app")
			want(t, c, "app/a", "read write")
			time.Sleep(time.Second)
			want(t, c, "app/a", "read write")
			time.Sleep(tt.deleted)
			f.change(func() { delete(f.tokens, "app") })
			time.Sleep(tt.outage)
			begin()
			for range 30 {
				want(t, c, "app/a", "not known")
				time.Sleep(time.Second)
			}
		})
	}
}

func TestRulesEndAtTheExpiryOfTheirToken(t *testing.T) {
	for _, life := range []time.Duration{10 * time.Second, 10 * time.Minute} {
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			end := time.Now().Add(life + time.Second/2)
			f.noRules, f.expiry = nil, map[string]time.Time{"app": end}
			c := with(t, start(t, f, "none"), "app")
			want(t, c, "app/a", "read write")
			begin()
			time.Sleep(time.Until(end) - time.Millisecond)
			want(t, c, "app/a", "read write")
			time.Sleep(time.Until(end))
			want(t, c, "app/a", "")
		})
	}
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		f.expiry, f.lag = map[string]time.Time{"app": time.Now()}, time.Hour // Consul's clock is behind
		want(t, with(t, start(t, f, "none"), "app"), "app/a", "")
	})
}

func TestAnIdleTokenIsForgottenAtLast(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		ac := start(t, newRulesFake(), "none")
		want(t, with(t, ac, "app"), "app/a", "read write")
		time.Sleep(maxIdle + time.Minute)
		ac.mu.Lock()
		defer ac.mu.Unlock()
		if ac.grants.Len() != 0 || len(ac.policies) != 0 || ac.ruleBytes != 0 {
			t.Errorf("%d tokens and %d policies are left, in %d bytes", ac.grants.Len(), len(ac.policies), ac.ruleBytes)
		}
	})
}

func TestWithoutACLReadEachKeyIsAskedAbout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.tokens["other"] = map[string]Permission{"app/": Read}
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		if ac.FailsTokens(t.Context()) || !strings.Contains(ac.Status().KeyByKey, `acl = "read"`) {
			t.Errorf("before any request, the status is %+v", ac.Status())
		}
		want(t, c, "app/a", "read write")
		want(t, with(t, ac, "other"), "app/a", "read")
		if f.policyReads != 1 || c.Covers(Read, "doc/") {
			t.Errorf("Consul has denied %d reads of policies, and logged each", f.policyReads)
		}
		f.change(func() { f.noRules = nil })
		time.Sleep(decisionTTL)
		want(t, c, "app/a", "read write")
		if why := ac.Status().KeyByKey; why != "" || !c.Covers(Read, "doc/") {
			t.Errorf("with acl:read, the status says %q", why)
		}
	})
}

// Until the next probe, a question about a key would be allowed for any token.
func TestNoTokenIsBelievedOnceConsulHasNoACLs(t *testing.T) {
	for _, newConsul := range []func() *fake{newRulesFake, newFake} {
		for _, token := range []string{"made up", ""} {
			synctest.Test(t, func(t *testing.T) {
				f := newConsul()
				ac := start(t, f, "none")
				want(t, with(t, ac, "app"), "app/a", "read write")
				c := with(t, ac, token)
				f.change(func() { f.tokens = nil })
				if err := c.May(t.Context(), Read, "app/a"); err == nil {
					t.Errorf("the token %q may read", token)
				}
			})
		}
	}
}

func TestAnElectionDuringARenewalTakesNoRulesAway(t *testing.T) {
	for at := 20 * time.Second; at < 26*time.Second; at += time.Second {
		synctest.Test(t, func(t *testing.T) {
			f := newRulesFake()
			ac := start(t, f, "none")
			c := with(t, ac, "app")
			for began := time.Now(); time.Since(began) < 45*time.Second; time.Sleep(time.Second) {
				if time.Since(began).Truncate(time.Second) == at {
					f.change(func() { f.stalled = time.Now().Add(3500 * time.Millisecond) })
				}
				want(t, c, "app/a", "read write")
			}
			if n := f.asked("app"); n > 0 || ac.Status().KeyByKey != "" {
				t.Errorf("after a stall at %v, the token was checked key by key: %+v", at, ac.Status())
			}
		})
	}
}

func TestMemoryForRulesIsBounded(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		f.took = 0
		ac := start(t, f, "none", "acl_tokens")
		use := func(token string, rules map[string]Permission) {
			f.change(func() { f.tokens[token] = rules })
			want(t, with(t, ac, token), "doc/a", "read")
			want(t, with(t, ac, "app"), "doc/a", "read")
		}
		for i := range maxGrants + 10 {
			use(fmt.Sprint(i), f.tokens["app"])
		}
		if ac.grants.Len() != maxGrants || len(ac.policies) != 1 {
			t.Errorf("%d tokens with the same policy have %d copies of it", ac.grants.Len(), len(ac.policies))
		}
		for i := range maxRuleBytes>>20 + 4 {
			use(fmt.Sprint("large ", i), map[string]Permission{"doc/": Read, fmt.Sprint(i, strings.Repeat("x", 1<<20)): Read})
		}
		if ac.ruleBytes > maxRuleBytes || len(ac.policies) > maxRuleBytes>>20 {
			t.Errorf("%d policies take %d bytes", len(ac.policies), ac.ruleBytes)
		}
		if f.selfReads != 1+maxGrants+10+maxRuleBytes>>20+4 {
			t.Errorf("%d tokens were read: the one in use has been evicted", f.selfReads)
		}
	})
}

// fromAddress returns the context of a request with a token.
func fromAddress(t *testing.T, table *clients.Table, address, token string) context.Context {
	sender := table.Connect(address)
	t.Cleanup(sender.Close)
	sender.Identify("", token)
	return clients.With(t.Context(), sender)
}

func TestAFloodOfInventedTokensHurtsNoOtherClient(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f, table := newRulesFake(), &clients.Table{}
		for i := range 50 {
			f.tokens[fmt.Sprint(i)] = map[string]Permission{"doc/": Read}
		}
		ac := start(t, f, "none")
		known := with(t, ac, "app")
		want(t, known, "app/a", "read write")
		var flood sync.WaitGroup
		for i := range maxUnknownTokens + 1000 {
			token := fmt.Sprint("invented ", i)
			ctx := fromAddress(t, table, "192.0.2.66", token)
			flood.Go(func() {
				if err := with(t, ac, token).May(ctx, Read, "doc/a"); err != error(errUnknownToken) {
					t.Errorf("an invented token gets %v", err)
				}
			})
		}
		synctest.Wait()
		for i := range 50 {
			began, token := time.Now(), fmt.Sprint(i)
			want(t, known, fmt.Sprint("app/", i), "read write")
			err := with(t, ac, token).May(fromAddress(t, table, "192.0.2.7", token), Read, "doc/a")
			if took := time.Since(began); err != nil || took > 5*f.took {
				t.Fatalf("a new token waits %v for answers that take %v: %v", took, f.took, err)
			}
		}
		flood.Wait()
		if f.most > maxCalls || len(ac.unknownTokens) > maxUnknownTokens || ac.grants.Len() != 51 || len(ac.fetches)+len(ac.tokens) > 0 {
			t.Errorf("%d calls at once, and %d unknown and %d known tokens", f.most, len(ac.unknownTokens), ac.grants.Len())
		}
	})
}

// The queue takes longer than consulTimeout, but it moves. It ends within maxQueued only if the fleet gets all calls.
func TestAWholeFleetMayArriveAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 2000
		f := newRulesFake()
		f.took = 50 * time.Millisecond
		for i := range size {
			f.tokens[fmt.Sprint(i)] = map[string]Permission{"doc/": Read}
		}
		ac := start(t, f, "none")
		var fleet sync.WaitGroup
		for i := range size {
			fleet.Go(func() { want(t, with(t, ac, fmt.Sprint(i)), "doc/a", "read") })
		}
		fleet.Wait()
	})
}

func TestARequestOutlastsTheOneThatBeganItsFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newRulesFake()
		ac := start(t, f, "none")
		c := with(t, ac, "app")
		_ = ac.unverifiedCalls.Acquire(t.Context(), maxUnverifiedCalls)
		ctx, hangUp := context.WithCancel(t.Context())
		var requests sync.WaitGroup
		requests.Go(func() { _ = c.May(ctx, Read, "app/a") })
		synctest.Wait()
		requests.Go(func() { want(t, c, "app/a", "read write") })
		synctest.Wait()
		hangUp()
		synctest.Wait()
		ac.unverifiedCalls.Release(maxUnverifiedCalls)
		requests.Wait()
		if n := f.asked("app"); n != 0 {
			t.Errorf("the token was checked key by key, in %d calls", n)
		}
	})
}

func TestEnablingACLsAdmitsNoStranger(t *testing.T) {
	for name, newConsul := range map[string]func() *fake{"rules": newRulesFake, "key by key": newFake} {
		for _, trust := range []string{"auto", "loopback", "none"} {
			synctest.Test(t, func(t *testing.T) {
				f := newConsul()
				f.tokens[anonymous] = map[string]Permission{"": Write}
				ac := start(t, f, trust)
				rights := func(r Request) string {
					c, err := ac.Client(t.Context(), r)
					if err != nil {
						return ""
					}
					return decisions(c, "doc/a")
				}
				for r, want := range map[Request]string{{}: "", {Token: anonymous}: "", {Token: "invented"}: "",
					{Token: "app"}: "read", {Trusted: true}: "read write"} {
					if got := rights(r); got != want {
						t.Errorf("%s, -trust %s: %+v may %q, want %q", name, trust, r, got, want)
					}
				}
				f.change(func() { f.tokens[anonymous] = map[string]Permission{"doc/": Write} })
				time.Sleep(decisionTTL)
				if got := rights(Request{}); got != "read write" {
					t.Errorf("%s, -trust %s: with a rule for the folder, a client without a token may %q", name, trust, got)
				}
			})
		}
	}
}

func TestAStrangerIsRejectedBeforeTheNextProbe(t *testing.T) {
	for _, newConsul := range []func() *fake{newRulesFake, newFake} {
		synctest.Test(t, func(t *testing.T) {
			f := newConsul()
			c := with(t, start(t, f, "auto"), "")
			f.change(func() { f.tokens[anonymous] = map[string]Permission{"": Write} })
			want(t, c, "app/a", "")
			if c.Covers(Read, "app/") {
				t.Error("the client's lists need no check")
			}
		})
	}
}

// Consul creates the anonymous token a moment after its first start with ACLs.
func TestAStrangerIsRejectedWhileConsulLacksTheAnonymousToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		delete(f.tokens, anonymous)
		if _, err := start(t, f, "auto").Client(t.Context(), Request{}); !errors.Is(err, ErrDenied) {
			t.Errorf("a client without a token gets %v", err)
		}
	})
}

func BenchmarkRules(b *testing.B) {
	f := newRulesFake()
	f.took = 0
	c, keys, ctx := with(b, start(b, f, "none"), "app"), someKeys(1000), context.Background()
	b.ReportAllocs()
	for b.Loop() {
		if _, err := c.Which(ctx, Read, keys); err != nil {
			b.Fatal(err)
		}
	}
}
