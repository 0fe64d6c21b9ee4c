package consulacl

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/integration/harness/tier"
)

// withRules returns a client whose token has these rules, at a Consul that proves prefixes.
func withRules(t *testing.T, f *fake, rules map[string]Permission) Client {
	t.Helper()
	f.proves, f.tokens["app"] = true, rules
	return with(t, start(t, f, "none"), "app")
}

// useKeys has a client use n keys that it may write.
func useKeys(t *testing.T, c Client, prefix string, n int) {
	t.Helper()
	for i := range n {
		want(t, c, fmt.Sprint(prefix, i), "read write")
	}
}

func wantAll(t *testing.T, c Client, p Permission, keys ...string) {
	t.Helper()
	if may, err := c.Which(t.Context(), p, keys); may != nil || err != nil {
		t.Errorf("Which(%s, %q...) = %v, %v, want nil for all", p, keys[0], may, err)
	}
}

func TestATokenCostsByItsRules(t *testing.T) {
	for name, use := range map[string]func(t *testing.T, c Client, prefix string){
		"one by one": func(t *testing.T, c Client, prefix string) { useKeys(t, c, prefix, 500) },
		"all at once": func(t *testing.T, c Client, prefix string) {
			var clients sync.WaitGroup
			for i := range 500 {
				clients.Go(func() { want(t, c, fmt.Sprint(prefix, i), "read write") })
			}
			clients.Wait()
		},
		"fenced writes": func(t *testing.T, c Client, prefix string) {
			for i := range 500 {
				wantAll(t, c, Read, prefix+"core/lock")
				wantAll(t, c, Write, fmt.Sprint(prefix, i, "/", strings.Repeat("x", 900)))
			}
		},
		"lists": func(t *testing.T, c Client, prefix string) {
			for i := range 500 {
				if err := c.Valid(t.Context()); err != nil {
					t.Error(err)
				}
				wantAll(t, c, Read, fmt.Sprint(prefix, i, "/a"), fmt.Sprint(prefix, i, "/b"))
			}
		},
	} {
		for _, prefix := range []string{"vault/", "", "app-", "größe/" + strings.Repeat("é", 100)} {
			t.Run(fmt.Sprintf("%s under %.10s", name, prefix), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFake()
					c := withRules(t, f, map[string]Permission{prefix: Write})
					for _, most := range []int{9, 3} { // at first, besides that for the expiry time, and after the TTL
						use(t, c, fmt.Sprint(prefix, most))
						if n := f.asked("app") + f.askedAgent(); n > most {
							t.Errorf("%d calls, want %d at most", n, most)
						}
						time.Sleep(decisionTTL)
					}
				})
			})
		}
	}
}

func TestATokenWithoutAProvablePrefixCostsNoMore(t *testing.T) {
	exact := map[string]Permission{}
	for i := range 500 {
		exact[fmt.Sprint("app/", i, "$")] = Write
	}
	for name, tt := range map[string]struct {
		rules    map[string]Permission
		lists    bool
		noProofs error
		extra    int
	}{
		"it only reads":       {rules: map[string]Permission{"app/": Read}},
		"it only lists":       {rules: map[string]Permission{"app/": Read}, lists: true, extra: 5},
		"it may do nothing":   {rules: map[string]Permission{}, lists: true},
		"it has a rule a key": {rules: exact, extra: 5},
		"the agent fails":     {rules: map[string]Permission{"app/": Write}, noProofs: errors.New("429"), extra: 5},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			f.noProofs = tt.noProofs
			c := withRules(t, f, tt.rules)
			for i := range 500 {
				key := fmt.Sprint("app/", i)
				if tt.lists {
					_, _ = c.Which(t.Context(), Read, []string{key})
				} else if err := c.May(t.Context(), Read, key); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			if n := f.asked("app") + f.askedAgent(); n < 500 || n > 500+tt.extra {
				t.Errorf("%s: %d calls for 500 keys, want %d more at most", name, n, tt.extra)
			}
		})
	}
}

func TestListsOfReadOnlyKeysDoNotDelayAProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c := withRules(t, f, map[string]Permission{"app/": Write, "doc/": Read})
		for i := range 100 {
			wantAll(t, c, Read, fmt.Sprint("doc/", i))
		}
		f.asked("")
		useKeys(t, c, "app/", 500)
		if n := f.asked("app"); n > searchAfter+2 {
			t.Errorf("%d calls, want %d", n, searchAfter+2)
		}
	})
}

func TestAProofAllowsNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c := withRules(t, f, map[string]Permission{"app/": Write, "app/secret": "deny", "app/sum$": Read})
		for _, prefix := range []string{"app/a", "app/sa", "app/secre-", "app/sum/"} {
			useKeys(t, c, prefix, 20)
		}
		if n := f.asked("app"); n > 30 {
			t.Errorf("%d calls for 80 keys under four prefixes", n)
		}
		for key, rule := range map[string]string{"app/secret": "", "app/secrets": "", "app/sum": "read", "app": ""} {
			want(t, c, key, rule)
			want(t, with(t, c.control, ""), "app/a1", "")
		}
		if may, err := c.Which(t.Context(), Read, []string{"app/a", "app/secret"}); !may.Has(0) || may.Has(1) {
			t.Errorf("a list with a denied key: %v, %v", may, err)
		}
		// A proof answers Valid, and that answer must not pass for one about all keys.
		time.Sleep(maxStaleAge)
		var requests sync.WaitGroup
		requests.Go(func() { _ = c.Valid(t.Context()) })
		synctest.Wait()
		if err := c.AuthorizePrefix(t.Context(), Read, ""); !errors.Is(err, ErrDenied) {
			t.Errorf("reading all keys: %v, want a denial", err)
		}
		requests.Wait()
	})
}

func TestAProofEndsWithItsTTL(t *testing.T) {
	for name, tt := range map[string]struct {
		rules map[string]Permission // nil deletes the token
		rest  string                // what is left of the rights on another key
	}{
		"the token is deleted": {nil, ""},
		"the rule is gone":     {map[string]Permission{}, ""},
		"a rule is added":      {map[string]Permission{"app/": Write, "app/secret$": "deny"}, "read write"},
	} {
		for _, noProofs := range []error{nil, errors.New("429")} {
			t.Run(fmt.Sprint(name, ", ", noProofs), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFake()
					c := withRules(t, f, map[string]Permission{"app/": Write})
					useKeys(t, c, "app/", 10)
					f.change(func() {
						if tt.rest == "" { // the leader alone ends the proof
							f.cached = f.tokens["app"]
						}
						if f.tokens["app"], f.noProofs = tt.rules, noProofs; tt.rules == nil {
							delete(f.tokens, "app")
						}
					})
					for i := range 30 { // use doesn't extend it
						decisions(c, fmt.Sprint("app/new", i))
						time.Sleep(decisionTTL / 30)
					}
					want(t, c, "app/secret", "")
					want(t, c, "app/other", tt.rest)
					f.change(func() { f.down = errors.New("connection refused") })
					if may, err := c.Which(t.Context(), Write, []string{"app/secret"}); err == nil && may.Has(0) {
						t.Error("the proof is back in an outage")
					}
				})
			})
		}
	}
}

func TestTheAgentIsAskedOftenAndTheServersSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.took = 0
		c := withRules(t, f, map[string]Permission{"app/": Write})
		useKeys(t, c, "app/", 10)
		f.asked("")
		f.askedAgent()
		for i := range 2 * decisionTTL / time.Second {
			time.Sleep(time.Second)
			useKeys(t, c, fmt.Sprint("app/", i), 10)
		}
		if servers, agent := f.asked("app"), f.askedAgent(); servers != 4 || agent != 20 {
			t.Errorf("in a minute, the servers got %d calls and the agent %d, want 4 and 20", servers, agent)
		}
		f.change(func() { f.tokens["app"]["app/secret"] = "deny" })
		time.Sleep(recheckInterval)
		want(t, c, "app/secret", "")
	})
}

func TestAStaleAgentDoesNotOverruleTheLeader(t *testing.T) {
	for name, cached := range map[string]map[string]Permission{
		"it lacks the denial":  {"app/": Write},
		"it allows everything": {"": Write},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				f.cached = cached
				c := withRules(t, f, map[string]Permission{"app/": Write, "app/secret": "deny"})
				want(t, c, "app/secret", "")
				useKeys(t, c, "app/", 10)
				want(t, c, "app/secret", "")
				want(t, c, "other", "")
			})
		})
	}
}

// With down_policy = "deny", an agent denies everything as soon as it can't reach the servers.
func TestAProofOutlastsAnAgentThatDeniesInAnOutage(t *testing.T) {
	inOutages(t, func(t *testing.T, f *fake, begin func()) {
		c := withRules(t, f, map[string]Permission{"app/": Write})
		useKeys(t, c, "app/", 10)
		begin()
		f.change(func() { f.cached = map[string]Permission{} })
		for i := range 300 {
			want(t, c, fmt.Sprint("app/new", i), "read write")
			time.Sleep(time.Second)
		}
	})
}

// The renewal ends the proof in time, and the question about the key takes longer.
func TestARequestOutlastsTheLossOfItsProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		c := withRules(t, f, map[string]Permission{"app/": Write})
		useKeys(t, c, "app/", 10)
		f.change(func() { f.tokens["app"]["app/secret"], f.took = "deny", renewTimeout*3/4 })
		time.Sleep(decisionTTL)
		want(t, c, "app/new", "read write")
	})
}

func TestProofsInAnOutage(t *testing.T) {
	for age, rule := range map[time.Duration]string{decisionTTL: "read write", maxStaleAge: "not known"} {
		inOutages(t, func(t *testing.T, f *fake, begin func()) {
			end := time.Now().Add(time.Hour)
			f.expiry = map[string]time.Time{"app": end}
			c := withRules(t, f, map[string]Permission{"app/": Write, "doc/": Write})
			useKeys(t, c, "app/", 10)
			time.Sleep(age)
			begin()
			for i := range 300 { // before and after the outage is noticed
				want(t, c, fmt.Sprint("app/new", i), rule)
				time.Sleep(time.Second)
			}
			if err := c.Valid(t.Context()); (err == nil) != (age < maxStaleAge) { // as each list asks
				t.Errorf("with a proof that was %v old, Valid = %v", age, err)
			}
			want(t, c, "doc/new", "not known")
			time.Sleep(time.Until(end))
			want(t, c, "app/new", "")
		})
	}
}

func TestAProofIsBackSoonAfterAStall(t *testing.T) {
	inStalls(t, func(t *testing.T, f *fake, stall func(time.Duration)) {
		c := withRules(t, f, map[string]Permission{"app/": Write})
		useKeys(t, c, "app/", 10)
		time.Sleep(decisionTTL)
		stall(4 * time.Second)
		useKeys(t, c, "app/during", 5)
		time.Sleep(maxStall)
		f.asked("")
		useKeys(t, c, "app/after", 500)
		if n := f.asked("app"); n > 10 {
			t.Errorf("%d calls, want 10 at most", n)
		}
	})
}

func TestProofsOfATokenAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, rules := newFake(), map[string]Permission{}
		for i := range 2 * maxTokenProofs {
			rules[fmt.Sprint(i, "/")] = Write
		}
		c := withRules(t, f, rules)
		for i := range 2 * maxTokenProofs {
			useKeys(t, c, fmt.Sprint(i, "/"), 50)
		}
		if c.control.proofs != maxTokenProofs {
			t.Errorf("%d proofs, want %d", c.control.proofs, maxTokenProofs)
		}
		for range 5 { // one stays in use, and the others make room
			time.Sleep(decisionTTL)
			useKeys(t, c, "0/", 1)
		}
		f.asked("")
		useKeys(t, c, fmt.Sprint(maxTokenProofs, "/new"), 500)
		useKeys(t, c, "0/new", 500)
		if n := f.asked("app"); n > 3 || c.control.proofs != 2 {
			t.Errorf("%d calls and %d proofs, want 3 and 2", n, c.control.proofs)
		}
	})
}

func TestProofsOfAllTokensAreBounded(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.took, f.proves = 0, true
		rules := map[string]Permission{"": Write}
		for i := range maxProofs + 100 {
			f.tokens[fmt.Sprint(i)] = rules
		}
		ac := start(t, f, "none")
		for i := range maxProofs + 100 {
			useKeys(t, with(t, ac, fmt.Sprint(i)), "", searchAfter)
		}
		kept := 0
		for _, token := range ac.tokens {
			kept += len(token.proofs.list)
		}
		if kept != ac.proofs || kept != maxProofs {
			t.Errorf("%d proofs are kept, and %d counted, want %d", kept, ac.proofs, maxProofs)
		}
	})
}
