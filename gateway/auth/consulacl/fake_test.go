package consulacl

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/limits/limitstest"
)

// A fake is a Consul whose tokens have rules for the beginnings of keys. The longest one counts. A rule
// that ends in $ is about one key.
type fake struct {
	took   time.Duration // for an answer
	via    Consul        // if set, the way by which a Control reaches the fake
	proves bool          // it answers questions about prefixes

	mu       sync.Mutex // guards what follows
	tokens   map[string]map[string]Permission
	expiry   map[string]time.Time // of some tokens
	lag      time.Duration        // how far its clock is behind
	vague    error                // in place of each expiry time
	down     error                // in place of each answer
	stalled  time.Time            // no answer comes before this
	noProofs error                // in place of each answer about prefixes
	agent    agentSettings
	noAgent  error                 // in place of the agent's settings
	reads    int                   // of the agent's settings
	cached   map[string]Permission // if set, the rules that the agent has for every token
	several  bool                  // tokens have several policies
	local    int                   // calls that only the agent got
	broken   string                // a token about which each call fails
	calls    []string              // tokens that it was asked about
	sizes    []int                 // of these calls
	now      int                   // calls under way
	most     int                   // of them at once

	selfReads int // calls of ReadSelf
}

func newFake() *fake {
	return &fake{took: time.Millisecond, agent: clientAgent(), tokens: map[string]map[string]Permission{
		anonymous: {}, "app": {"app/": Write, "app/secret": "deny", "doc/": Read},
	}}
}

func (f *fake) Ask(ctx context.Context, token string, questions []Question) (Answer, error) {
	f.mu.Lock()
	f.calls, f.sizes = append(f.calls, token), append(f.sizes, len(questions))
	f.now++
	f.most = max(f.most, f.now)
	took := max(f.took, time.Until(f.stalled))
	f.mu.Unlock()
	timer := time.NewTimer(took)
	defer timer.Stop()
	var err error
	select {
	case <-timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now--
	if token == f.broken {
		err = errors.New("502 from a proxy")
	}
	if err = errors.Join(err, f.down); err != nil {
		return Answer{}, err
	}
	rules, known := f.tokens[token]
	if end, ends := f.expiry[token]; ends && !time.Now().Add(-f.lag).Before(end) {
		known = false
	}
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

// clientAgent returns the settings of a client agent that denies by default, and has Consul's defaults otherwise.
func clientAgent() (s agentSettings) {
	s.Config.Datacenter, s.Config.PrimaryDatacenter, s.Config.Version = "dc1", "dc1", "1.22.3"
	s.DebugConfig.ACLResolverSettings = aclSettings{true, "deny", "extend-cache", "30s", "30s", "0s"}
	return s
}

func (f *fake) settings(context.Context) (agentSettings, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reads++
	return f.agent, f.noAgent
}

func (f *fake) onlyPolicy(ctx context.Context, token string) (string, error) {
	_, err := f.Ask(ctx, token, nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil || f.several {
		return "", err
	}
	return "policy", nil
}

// writablePrefixes answers at once, also while the servers are down.
func (f *fake) writablePrefixes(_ context.Context, token string, prefixes []string) (writable []string, _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	rules := f.agentRulesLocked(token, len(prefixes))
	for _, prefix := range prefixes {
		all := prefixRule(rules, prefix) == Write
		for name, rule := range rules {
			all = all && (rule == Write || !strings.HasPrefix(name, prefix))
		}
		if all {
			writable = append(writable, prefix)
		}
	}
	return writable, f.noProofs
}

func (f *fake) allows(_ context.Context, token string, questions []Question) ([]Question, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	rules := f.agentRulesLocked(token, len(questions))
	return slices.DeleteFunc(slices.Clone(questions), func(q Question) bool { return !permits(rules, q) }), f.noProofs
}

// agentRulesLocked counts a call that only the agent gets, and returns the rules that the agent has for a token.
func (f *fake) agentRulesLocked(token string, questions int) map[string]Permission {
	if questions > prefixesAtOnce {
		panic("too many questions for one call")
	}
	f.local++
	if f.cached != nil {
		return f.cached
	}
	return f.tokens[token]
}

// askedAgent returns how many calls only the agent has got since the last time.
func (f *fake) askedAgent() (n int) {
	f.change(func() { n, f.local = f.local, 0 })
	return n
}

func (f *fake) ReadSelf(ctx context.Context, token string) (Self, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.selfReads++
	if err := errors.Join(f.vague, f.down, ctx.Err()); err != nil {
		return Self{}, err
	} else if f.tokens[token] == nil {
		return Self{}, forbiddenError(errUnknownToken.Consul)
	}
	return Self{Accessor: "accessor of " + token, Expires: f.expiry[token]}, nil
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
	ac := New(o)
	if f.proves {
		ac.prover = f
	}
	return keepRunning(t, ac)
}

// run returns a Control that runs until the test ends.
func run(t testing.TB, o Options) *Control { return keepRunning(t, New(o)) }

func keepRunning(t testing.TB, ac *Control) *Control {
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
