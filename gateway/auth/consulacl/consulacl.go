// Package consulacl implements authentication and authorization of clients with Consul ACL tokens.
// ringkv has no users or roles: a client sends its token, and the key rules of that token's
// policies apply to ringkv's keys.
//
//	request ──► from a -trust network? ──► the token's rules cached? ──► get them from Consul's servers
//	                                                                     or else ask those about each key
//
// The package does not parse HTTP (see auth.go in package httpapi), and does not authenticate nodes
// and gateways to each other (see packages mtls and peerauth).
//
// Start reading at classify in this file, then at Client.May.
//
//   - Rules: grants.go caches them, fetch.go gets them, and renew.go and revision.go keep them current. policies.go
//     reads Consul's response, and package keyrules evaluates the policies in it.
//   - Key by key: cache.go caches decisions, authorize.go batches the calls, and consul.go interprets the responses.
//     names.go handles the keys whose names Consul's servers refuse.
//   - Outages: probe.go detects whether Consul is up and has ACLs. outage.go decides what a token may do during an
//     outage, and isolation.go finds out if only this program has one. patience.go lets requests wait for the end of a
//     short outage, and calls.go bounds all calls.
//
// list.go enforces key:list, and noacls.go tells when a time without ACLs ends.
// accessor.go names tokens for logs, and tokenless.go tells the status what Consul allows without one.
package consulacl

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"ringkv/hashring/base/limits"
)

// Options configure a Control.
type Options struct {
	Trust   Trust  // the networks whose clients need no token
	Consul  Consul // nil if the program runs without Consul
	Addr    string // the program's listen address
	Log     *slog.Logger
	Metrics prometheus.Registerer
	Limits  *limits.Set // may be nil

	// NodesAnswered returns the latest time at which Consul has answered one of some nodes, or the zero time: see
	// isolation.go. It may be nil.
	NodesAnswered func(context.Context) time.Time

	// Placement is the key in Consul's KV that holds the placement. Write permission on it authorizes
	// operator commands: whoever has that can wreck the cluster anyway.
	Placement string

	// LoopbackConfirmed says that the operator has decided whether requests over loopback are local.
	// See Status.OpenToProxies.
	LoopbackConfirmed bool
}

// A Control authenticates clients and authorizes their requests. Run must be running as long as the
// program serves. It is safe for concurrent use.
type Control struct {
	Options
	tokenless  prometheus.Counter
	accessors  *accessors
	probeToken string // a random token that no Consul knows

	acls    atomic.Pointer[bool]          // whether Consul has ACLs; nil before the first probe
	noACLs  atomic.Pointer[period]        // the latest time without ACLs; set before acls
	probed  atomic.Pointer[chan struct{}] // closed and replaced whenever Consul answers a probe
	outage  atomic.Pointer[time.Time]     // start of the current Consul outage; nil if there is none
	refusal atomic.Pointer[Error]         // set if Consul has refused the last probe, which counts as an outage
	failed  chan struct{}                 // makes Run probe Consul after a failed call
	warning atomic.Pointer[string]        // the current Status.Warning

	needsList atomic.Pointer[bool] // whether Consul has acl.enable_key_list_policy; nil until that is known

	settings atomic.Pointer[AgentSettings] // zero until the agent has shown them
	// anonymousWritesAll says that the anonymous token may write the keys that no rule names.
	anonymousWritesAll atomic.Bool
	reached            atomic.Pointer[time.Time] // when the last probe began that Consul has answered; nil if there is none
	isolation          isolation

	renewing            sync.WaitGroup       // background renewals of rules and decisions
	calls               *semaphore.Weighted  // bounds concurrent calls to Consul
	unverifiedCalls     *semaphore.Weighted  // bounds the calls about tokens never seen valid
	unverifiedByAddress *limits.ClientQueues // bounds those of each address that wait in unverifiedCalls

	waiting           *limits.Queue // bounds the patient requests that wait for Consul
	unverifiedWaiting *limits.Queue // bounds those with tokens never seen valid

	callLimit, cacheLimit, grantLimit *limits.Limit
	lastWarned                        rate.Sometimes // throttles warnings about Consul's responses
	loggedNames                       rate.Sometimes // throttles warnings about keys that are denied for their names
	loggedObstacle                    rate.Sometimes // throttles warnings about tokens that are checked key by key

	mu        sync.Mutex // guards what follows
	grants    *simplelru.LRU[hash, *grant]
	policies  map[hash]*sharedPolicy // those of all grants, by the hash of their text
	ruleBytes int                    // the memory of those policies
	fetches   map[hash]*fetch        // the running fetches, by the hash of their token

	tokens        map[hash]*token
	decisions     int                // number of cached decisions, over all tokens
	unknownTokens map[hash]time.Time // negative cache: when Consul rejected each token

	answered  time.Time     // when Consul last answered a probe, or about a client's token
	fastest   time.Duration // the shortest recent response time
	fastestAt time.Time

	obstacle      obstacle // the latest reason to check a token key by key
	obstacleAt    time.Time
	noRulesUntil  time.Time // no new token's rules are fetched before this, since an obstacle applies to all
	namesDeniedAt time.Time // when a key was last denied for its name
}

// New returns a Control.
func New(o Options) *Control {
	ac := &Control{Options: o, probeToken: rand.Text(), accessors: newAccessors(),
		lastWarned: rate.Sometimes{Interval: time.Minute}, loggedNames: rate.Sometimes{Interval: time.Minute},
		failed: make(chan struct{}, 1), tokens: map[hash]*token{}, unknownTokens: map[hash]time.Time{},
		calls: semaphore.NewWeighted(maxCalls), unverifiedCalls: semaphore.NewWeighted(maxUnverifiedCalls),
		tokenless: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ringkv_http_requests_without_token_total",
			Help: "Requests without a Consul ACL token, which a stricter -trust may reject."})}
	o.Metrics.MustRegister(ac.tokenless)
	ac.loggedObstacle.Interval = obstacleShown
	ac.policies, ac.fetches = map[hash]*sharedPolicy{}, map[hash]*fetch{}
	// NewLRU fails only for a size of 0. trimGrantsLocked evicts before this size is reached.
	ac.grants, _ = simplelru.NewLRU(maxGrants+1, func(_ hash, g *grant) { ac.releasePoliciesLocked(g) })
	ac.settings.Store(&AgentSettings{})
	ac.probed.Store(new(make(chan struct{})))
	ac.noACLs.Store(newPeriod())
	const advice = "add a gateway. If ringkv status says that tokens are checked key by key, remove the cause"
	ac.callLimit = o.Limits.Declare("acl_calls", maxCalls, "calls to Consul about tokens", advice)
	ac.unverifiedByAddress = ac.callLimit.ClientQueues(maxUnverifiedCalls, maxQueued, errBusy.Detail)
	ac.cacheLimit = o.Limits.Declare("acl_cache", maxDecisions, "cached answers about tokens", advice)
	ac.grantLimit = o.Limits.Declare("acl_tokens", maxGrants, "tokens whose rules are cached, in 32 MiB at most",
		"add a gateway, and send each token to the same one")
	waitLimit := o.Limits.Declare("acl_waiting", maxWaiting, "requests that wait for Consul to check a token",
		"check Consul's leader and latency, or add a gateway")
	ac.waiting = waitLimit.Queue(maxWaiting, 0, errBusy.Detail)
	ac.unverifiedWaiting = waitLimit.Queue(maxUnverifiedWaiting, 0, errBusy.Detail)
	return ac
}

// A Request holds the credentials and the origin of a client's request.
type Request struct {
	Token   string // the Consul ACL token; empty for none
	Trusted bool   // the request is certain to come from a network in Options.Trust
	Doubt   string // why the request is not trusted although its source address is
	Plain   bool   // the request should have used TLS: its token may have been overheard
	Patient bool   // the client doesn't retry, so checks wait for several seconds if Consul stalls
}

// A Client is the sender of a request, whose permissions can be checked. The zero Client is
// unrestricted. Each check goes by whether Consul has ACLs at that time, so a stream or a blocking query
// doesn't outlast the rule that admitted it.
type Client struct {
	control *Control
	token   string        // never empty unless control is nil
	id      hash          // hash of the token
	doubt   string        // Request.Doubt, for error messages
	patient bool          // Request.Patient
	plain   bool          // Request.Plain
	byAuto  bool          // -trust auto exempts the client while Consul has no ACLs
	waited  time.Duration // how long the current check has waited in vain for the token's rules
}

// Client identifies the sender of a request, or returns an *Error if it can't be served at all. The
// token is validated with Consul only when a permission is checked.
func (ac *Control) Client(ctx context.Context, r Request) (Client, error) {
	if r.Token == "" {
		ac.tokenless.Inc()
	}
	if ac.Trust.On() && (!r.Trusted || ac.Trust.Auto()) && ac.Consul != nil && ac.acls.Load() == nil {
		ac.awaitProbe(ctx, r)
	}
	return ac.classify(r, ac.acls.Load())
}

// anonymous is Consul's token for clients that sent none. The Consul agent must never get a request
// without a token: it would substitute its default token, which may allow everything.
const anonymous = "anonymous"

// classify decides whether a request needs no token, is rejected outright, or has to be authorized
// by Consul. It has no side effects. acls says whether Consul has ACLs enabled, and is nil while
// that is unknown.
func (ac *Control) classify(r Request, acls *bool) (Client, error) {
	token := strings.TrimSpace(r.Token) // as HTTP does to header values
	dependsOnACLs := ac.Trust.Auto() && ac.Consul != nil
	if !ac.Trust.On() || (r.Trusted && !dependsOnACLs) {
		return Client{}, nil
	}
	if dependsOnACLs && acls == nil {
		return Client{}, cmp.Or(ac.refusal.Load(), errACLsNotKnown)
	}
	token = cmp.Or(token, anonymous)
	c := Client{control: ac, token: token, id: hashOf(token), doubt: r.Doubt, patient: r.Patient, plain: r.Plain,
		byAuto: r.Trusted}
	if c.byAuto && !*acls {
		return c, nil
	}
	if err := c.checkToken(acls); err != nil {
		return Client{}, err
	}
	if dependsOnACLs {
		c.doubt = "" // with ACLs, no address is trusted anyway
	}
	return c, nil
}

// checkToken returns an error if the client's token can't be used at all. acls is as for classify.
func (c Client) checkToken(acls *bool) error {
	ac := c.control
	switch {
	case c.plain:
		return errPlain
	case ac.Consul == nil:
		return denied("this node or gateway runs without Consul (-nodes)"+ac.onlyTrusted(c.doubt), "")
	case acls == nil:
		return cmp.Or(ac.refusal.Load(), errNotKnown)
	case !*acls: // Consul would allow everything
		return denied("Consul has no ACLs"+ac.onlyTrusted(c.doubt)+", or enable ACLs", "")
	case strings.ContainsFunc(c.token, unicode.IsControl):
		return &Error{Err: ErrBadToken, Detail: "the token has a character that no token has"}
	case c.isStranger() && ac.anonymousWritesAll.Load():
		return c.errStranger()
	}
	return nil
}

// isStranger reports whether the client has sent no token, and wouldn't be served if Consul had no ACLs. Enabling ACLs must
// not open all keys to such a client, as Consul's default policy "allow" would.
func (c Client) isStranger() bool { return c.token == anonymous && !c.byAuto }

func (c Client) errStranger() *Error {
	return denied("this needs a Consul token. Consul's default policy or its anonymous token allows writes of any key"+
		c.control.onlyTrusted(c.doubt), "")
}

// RejectsPlain reports whether Client rejects r for not using TLS, or may do so once Consul has said whether it has
// ACLs. It has no side effects, and doesn't wait.
func (ac *Control) RejectsPlain(r Request) bool {
	acls := ac.acls.Load()
	if acls == nil {
		acls = new(true)
	}
	_, err := ac.classify(r, acls)
	return errors.Is(err, errPlain)
}

var errPlain = denied("ask with https: over plain HTTP, others can read the request and its token", "")

// onlyTrusted returns the end of an error message for when tokens can't be checked: who is served
// then, and what to do about it.
func (ac *Control) onlyTrusted(doubt string) string {
	const maxShown = 80 // a response cuts a long message, and the advice comes last
	trust := ac.Trust.String()
	if len(trust) > maxShown {
		trust = trust[:maxShown] + "..."
	}
	text := ", so only callers from -trust are served (now " + trust + ")"
	if doubt != "" {
		return text + ". " + doubt
	}
	if ac.Trust.Auto() {
		return text + ": add the client's network, as in -trust auto,10.0.0.0/8"
	}
	return text + ": start with -trust loopback,10.0.0.0/8"
}
