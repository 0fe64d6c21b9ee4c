package consulacl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/limits/limitstest"
)

// A fake is a Consul whose tokens have rules for the beginnings of keys. The longest one counts. A rule
// that ends in $ is about one key.
type fake struct {
	took    time.Duration                   // for an answer
	via     Consul                          // if set, the way by which a Control reaches the fake
	witness func(context.Context) time.Time // Options.NodesAnswered

	mu        sync.Mutex // guards what follows
	tokens    map[string]map[string]Permission
	expiry    map[string]time.Time // of some tokens
	lag       time.Duration        // how far its clock is behind
	vague     error                // in place of each expiry time
	down      error                // in place of each answer
	stalled   time.Time            // no answer comes before this
	noRules   error                // in place of the policies of each token
	accessors map[string]string    // of some tokens
	broken    string               // a token about which each call fails
	calls     []string             // tokens that it was asked about
	sizes     []int                // of these calls
	now       int                  // calls under way
	most      int                  // of them at once

	noRevision       error // in place of the revision
	isSecondary      bool  // its datacenter isn't the primary one
	hasIndexPerToken bool  // a token's response has an index of its own, and not that of all tokens

	selfReads, policyReads, revisionReads int // calls of ReadSelf, ReadPolicies and ReadRevision
}

const errNoACLReadInFake = forbiddenError("Permission denied: the token lacks permission 'acl:read'")

// newFake returns a fake that doesn't show policies, so that its tokens are checked key by key.
func newFake() *fake {
	return &fake{took: time.Millisecond, noRules: errNoACLReadInFake, tokens: map[string]map[string]Permission{
		anonymous: {}, "app": {"app/": Write, "app/secret": "deny", "doc/": Read},
	}}
}

// respond waits for as long as a call takes, and returns with f.mu held.
func (f *fake) respond(ctx context.Context) (err error) {
	f.mu.Lock()
	f.now++
	f.most = max(f.most, f.now)
	took := max(f.took, time.Until(f.stalled))
	f.mu.Unlock()
	timer := time.NewTimer(took)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	f.mu.Lock()
	f.now--
	return errors.Join(err, f.down)
}

func (f *fake) rulesLocked(token string) (rules map[string]Permission, known bool) {
	rules, known = f.tokens[token]
	if end, ends := f.expiry[token]; ends && !time.Now().Add(-f.lag).Before(end) {
		return nil, false
	}
	return rules, known
}

func (f *fake) Ask(ctx context.Context, token string, questions []Question) (Answer, error) {
	f.change(func() { f.calls, f.sizes = append(f.calls, token), append(f.sizes, len(questions)) })
	err := f.respond(ctx)
	defer f.mu.Unlock()
	if token == f.broken {
		err = errors.New("502 from a proxy")
	}
	if err != nil {
		return Answer{}, err
	}
	rules, known := f.rulesLocked(token)
	if !known && len(f.tokens) > 0 { // without any, it has no ACLs
		return Answer{Unknown: true}, nil
	}
	a := Answer{Name: "token with AccessorID '" + token + "'"}
	for _, q := range questions {
		a.Allowed = append(a.Allowed, len(f.tokens) == 0 || permits(rules, q))
	}
	return a, nil
}

func permits(rules map[string]Permission, q Question) bool {
	rule, exact := rules[q.Key+"$"]
	if !exact {
		rule = prefixRule(rules, q.Key)
	}
	return rule == Write || rule == q.Permission
}

func prefixRule(rules map[string]Permission, key string) Permission {
	for n := len(key); n >= 0; n-- {
		if rule, ok := rules[key[:n]]; ok {
			return rule
		}
	}
	return "deny"
}

func (f *fake) ReadSettings(context.Context) (AgentSettings, error) {
	return AgentSettings{Datacenter: "dc1", IsPrimary: !f.isSecondary}, nil
}

// selfLocked describes a token. Tokens with the same accessor differ in their time of creation.
func (f *fake) selfLocked(token string) Self {
	return Self{Accessor: cmp.Or(f.accessors[token], "accessor of "+token), Created: time.Unix(int64(len(token)), 0),
		Expires: f.expiry[token]}
}

func (f *fake) ReadSelf(ctx context.Context, token string) (Self, error) {
	err := f.respond(ctx)
	defer f.mu.Unlock()
	f.selfReads++
	if err := errors.Join(err, f.vague); err != nil {
		return Self{}, err
	} else if len(f.tokens) == 0 {
		return Self{}, api.StatusError{Code: http.StatusUnauthorized}
	} else if _, known := f.rulesLocked(token); !known {
		return Self{}, forbiddenError(errUnknownToken.Consul)
	}
	return f.selfLocked(token), nil
}

func (f *fake) ReadPolicies(ctx context.Context, accessor string) (Policies, error) {
	err := f.respond(ctx)
	defer f.mu.Unlock()
	f.policyReads++
	if err := cmp.Or(err, f.noRules); err != nil {
		return Policies{}, err
	}
	token := strings.TrimPrefix(accessor, "accessor of ")
	for other, its := range f.accessors {
		if its == accessor {
			token = other
		}
	}
	rules, known := f.rulesLocked(token)
	if !known {
		return Policies{}, forbiddenError(errUnknownToken.Consul)
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		kind := "key_prefix"
		if strings.HasSuffix(name, "$") {
			kind = "key"
		}
		fmt.Fprintf(&text, "%s %q { policy = %q }\n", kind, strings.TrimSuffix(name, "$"), rules[name])
	}
	return Policies{Created: f.selfLocked(token).Created, DefaultPolicy: "deny", TokensIndex: f.tokensIndexLocked(token),
		All: []Policy{{Rules: text.String()}}}, nil
}

// tokensIndexLocked returns the index in the response about a token. It changes with the number of tokens, or of those that
// were created again.
func (f *fake) tokensIndexLocked(token string) uint64 {
	if f.hasIndexPerToken {
		return hashOf(token)[0]
	}
	return uint64(len(f.tokens) + len(f.accessors))
}

func (f *fake) ReadRevision(ctx context.Context) (Revision, error) {
	err := f.respond(ctx)
	defer f.mu.Unlock()
	f.revisionReads++
	if err := cmp.Or(err, f.noRules, f.noRevision); err != nil {
		return Revision{}, err
	}
	return Revision{Tokens: f.tokensIndexLocked(anonymous), Policies: hashOf(fmt.Sprint(f.tokens["app"]))[0]}, nil
}

// change does something to what the fake knows.
func (f *fake) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// asked returns how often the fake was asked about a token since the last time.
func (f *fake) asked(token string) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, t := range f.calls {
		if t == token {
			n++
		}
	}
	f.calls = nil
	return n
}

// start returns a Control that asks f, and runs until the test ends.
func start(t testing.TB, f *fake, trust string, reached ...string) *Control {
	t.Helper()
	o := Options{Consul: cmp.Or(f.via, Consul(f)), Placement: "ringkv/ringkv-node/placement", Addr: "127.0.0.1:8001",
		Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
		Limits: limitstest.Expect(t, reached...)}
	if err := o.Trust.Set(trust); err != nil {
		t.Fatal(err)
	}
	o.NodesAnswered = f.witness
	return run(t, o)
}

// run returns a Control that runs until the test ends.
func run(t testing.TB, o Options) *Control {
	ac := New(o)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = ac.Run(ctx) }()
	t.Cleanup(func() { stop(); <-ended })
	return ac
}

// with returns the client that has a token.
func with(t testing.TB, ac *Control, token string) Client {
	t.Helper()
	c, err := ac.Client(context.Background(), Request{Token: token})
	if err != nil {
		t.Fatalf("token %q: %v", token, err)
	}
	return c
}

func (*fake) MayRegister(context.Context, string, []string) bool { return false }

func (*fake) Scope() Scope { return defaultScope }

// DeniesList implements Consul, without acl.enable_key_list_policy.
func (*fake) DeniesList(context.Context, string, string) (bool, error) { return false, nil }
