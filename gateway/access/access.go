// Package access says what the client of a request may do with keys. It has no users and no roles:
// clients send a token of Consul, and the key rules of its policies hold for ringkv's keys.
//
//	request ──► does it come from -trust? ──► is the answer known? ──► ask Consul
//
// Start reading at judge in this file. Then cache.go has what is known, ask.go how questions go to
// Consul, and consul.go what Consul's answers mean. acls.go watches Consul itself, and
// outage.go says what holds while it doesn't answer.
package access

import (
	"context"
	"crypto/rand"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"ringkv/gateway/limits"
	"ringkv/gateway/settings"
)

// Options are what a Control rests on.
type Options struct {
	Trust   settings.Trust // who needs no token
	Consul  Consul         // nil without one
	Addr    string         // that the program listens on
	Log     *slog.Logger
	Metrics prometheus.Registerer
	Limits  *limits.Set // may be nil

	// Placement is the key in Consul's KV that has the placement. Whoever may write it can wreck the
	// cluster anyway, and so may operate it.
	Placement string
}

// A Control says what clients may do. Run it as long as the program runs. It is safe for concurrent
// use.
type Control struct {
	Options
	tokenless prometheus.Counter
	madeUp    string // a token that no Consul knows

	acls    atomic.Pointer[bool]      // whether Consul has ACLs; nil until it has said so
	met     chan struct{}             // closed once acls is set
	outage  atomic.Pointer[time.Time] // when Consul was found not to answer; nil while it does
	failed  chan struct{}             // wakes Run: Consul didn't answer a question
	warning atomic.Pointer[string]    // see Status

	renewing  sync.WaitGroup      // questions for which no client waits long
	calls     *semaphore.Weighted // those to Consul
	newcomers *semaphore.Weighted // those for tokens that were never valid

	callLimit, cacheLimit *limits.Limit
	complaints            rate.Sometimes

	mu        sync.Mutex // guards what follows
	tokens    map[hash]*token
	rights    int                // of all tokens
	strangers map[hash]time.Time // tokens that Consul doesn't know, and when it said so
	answered  time.Time          // when Consul last answered about a client's token
}

// New returns a Control.
func New(o Options) *Control {
	ac := &Control{Options: o, madeUp: rand.Text(), met: make(chan struct{}),
		complaints: rate.Sometimes{Interval: time.Minute},
		failed:     make(chan struct{}, 1), tokens: map[hash]*token{}, strangers: map[hash]time.Time{},
		calls: semaphore.NewWeighted(maxCalls), newcomers: semaphore.NewWeighted(maxNewcomers),
		tokenless: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ringkv_http_requests_without_token_total",
			Help: "Requests without a Consul ACL token, which a stricter -trust may reject."})}
	o.Metrics.MustRegister(ac.tokenless)
	const advice = "add a gateway, or add clients that read many keys to -trust"
	ac.callLimit = o.Limits.Declare("acl_calls", maxCalls, "calls to Consul about tokens", advice)
	ac.cacheLimit = o.Limits.Declare("acl_cache", maxRights, "cached answers about tokens", advice)
	return ac
}

// A Request is what counts of a request, besides the keys that it is about.
type Request struct {
	Token   string // of Consul; empty for none
	Trusted bool   // it comes from Options.Trust, and that is certain
	Doubt   string // if it isn't certain: why
	Plain   bool   // others may have read the token on its way: it should have come by TLS
}

// A Client is whoever sent a request. The zero Client may do everything.
type Client struct {
	control *Control
	token   string // never empty if there is a control
	id      hash   // of the token
	doubt   string // see Request
}

// Client returns who sent a request, or an *Error.
func (ac *Control) Client(ctx context.Context, r Request) (Client, error) {
	if r.Token == "" {
		ac.tokenless.Inc()
	}
	if ac.Trust.On() && !r.Trusted && ac.Consul != nil && ac.acls.Load() == nil {
		ac.meet(ctx)
	}
	return ac.judge(r, ac.acls.Load())
}

// anonymous is the token of those who have none. Consul's agent must never get a request without a
// token: it would put in its own, which may do everything.
const anonymous = "anonymous"

// judge says whether a client needs no token, can't be served at all, or has to be asked about. It
// has no side effects. acls says whether Consul has ACLs, and is nil if that isn't known.
func (ac *Control) judge(r Request, acls *bool) (Client, error) {
	token := strings.TrimSpace(r.Token) // headers lose their spaces on the way
	switch {
	case !ac.Trust.On(), r.Trusted:
		return Client{}, nil
	case r.Plain:
		return Client{}, denied("ask with https: others can read what comes here in plain, and with it "+
			"the token", "")
	case ac.Consul == nil:
		return Client{}, denied("this program runs without Consul (-nodes)"+ac.onlyTrusted(r), "")
	case acls == nil:
		return Client{}, errNotKnown
	case !*acls:
		return Client{}, denied("Consul has no ACLs"+ac.onlyTrusted(r)+", or enable ACLs", "")
	case strings.ContainsFunc(token, unicode.IsControl):
		return Client{}, &Error{Err: ErrBadToken, Detail: "the token has a character that no token has"}
	case token == "":
		token = anonymous
	}
	return Client{ac, token, hashOf(token), r.Doubt}, nil
}

// onlyTrusted says who is served without Consul's help, and what to do about it.
func (ac *Control) onlyTrusted(r Request) string {
	text := ", so only callers from -trust are served (now " + ac.Trust.String() + ")"
	if r.Doubt != "" {
		return text + ". " + r.Doubt
	}
	return text + ": start with -trust loopback,10.0.0.0/8"
}
