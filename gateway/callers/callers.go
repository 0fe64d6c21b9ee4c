// Package callers knows who may speak to a node as a gateway or as another node: the programs that
// Consul lists, each by the hash of its key. See package identity.
//
//	Consul: registrations of nodes and gateways ──► Callers ──► Admit, for each connection
//
// Programs without a key are old, or have -trust any. They speak plain HTTP, and have the empty hash.
// So as long as one of them is listed, everybody may call. Nothing else depends on what the others
// do, and programs can be upgraded in any order.
//
// Start reading at Callers.
package callers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"ringkv/gateway/identity"
	"ringkv/gateway/wire"
	"ringkv/hashring/poll"
)

const (
	lookEvery = 15 * time.Second // how often Consul is asked, as long as nothing is missing
	lookTime  = 5 * time.Second  // for its answer
	lookRate  = 10               // answers a second at most, however many unknown callers come
	lookRest  = 2                // times as long as a look took, until the next one
	plainTime = time.Minute      // a program without a key counts for so long after it last passed
	// A key counts for so long after Consul last listed it. If Consul's servers lose a registration,
	// the agent restores it within two minutes, and later in large clusters.
	keyTime = 5 * time.Minute
	// how long an unknown caller waits for the next list; it gives up after 300 ms itself
	patience = 200 * time.Millisecond
)

// An Entry is a program that is registered in Consul.
type Entry struct {
	ID      string // of the registration
	Key     string // its hash; empty if the program has none
	Gateway bool   // it is no node
	Passing bool   // all of its checks do
}

// Options say whom a program is called by.
type Options struct {
	Own string // the hash of this program's own key
	// List returns who is registered, nodes last: who is both may do what nodes do. whole is false if
	// Consul hides some from this program.
	List func(context.Context) (all []Entry, whole bool, err error)
	// Find, if set, reports whether a gateway is registered with a key. Then the list is read only
	// for Refresh, and Admit refuses everybody.
	Find   func(ctx context.Context, key string) (bool, error)
	Memory Memory // nil: nothing is remembered over a restart
	Log    *slog.Logger
}

// Callers follows Consul. Run it once. Everything else is safe for concurrent use at any time.
//
// A list counts only if it is whole and names this program: a Consul that was emptied names nobody.
// Until the first one, everybody may call.
//
// A list without any gateway may look whole only because there is none yet. If Consul hides the first
// one later, that list didn't count either.
type Callers struct {
	opt     Options
	wanted  chan struct{} // holds a wish for a list now
	own     chan struct{} // closed once Consul has listed this program's own key
	lookups *rate.Limiter // of single keys

	// Both are Run's own.
	met     bool // Consul has listed this program since it began
	unsaved bool // Memory should hold something else, and has failed

	mu       sync.Mutex // guards the rest
	known    map[string]*caller
	counted  bool                 // a list has counted, if only in an earlier run
	proven   bool                 // one of those had a gateway, so this program may see them
	passed   map[string]time.Time // when programs without a key last passed, by registration
	looked   chan struct{}        // closed with the next look at a list
	lookedAt time.Time            // of the last one
	found    map[string]time.Time // when Find last found these keys
	why      string               // the last one doesn't count
}

// A caller is all connections of one key.
type caller struct {
	gateway bool
	seen    time.Time // in the last list that has it
	gone    context.Context
	end     context.CancelFunc
}

// New returns Callers that knows what Memory holds.
func New(o Options) *Callers {
	c := &Callers{opt: o, wanted: make(chan struct{}, 1), own: make(chan struct{}),
		known: map[string]*caller{}, passed: map[string]time.Time{}, looked: make(chan struct{}),
		found: map[string]time.Time{}, lookups: rate.NewLimiter(lookRate, lookRate)}
	if o.Memory != nil {
		c.recall()
	}
	if !c.counted {
		c.see("", false, time.Time{}) // everybody may call, until the first list
	}
	return c
}

// see notes that a key was listed.
func (c *Callers) see(key string, gateway bool, at time.Time) {
	k := c.known[key]
	if k == nil {
		k = &caller{}
		k.gone, k.end = context.WithCancel(context.Background())
		c.known[key] = k
	}
	k.gateway = gateway
	if at.After(k.seen) {
		k.seen = at
	}
}

// Run follows Consul until ctx is done, and returns nil then.
func (c *Callers) Run(ctx context.Context) error {
	soon := poll.Backoff{First: 20 * time.Millisecond, Last: time.Second, Random: rand.Float64}
	if c.opt.Find != nil {
		for ctx.Err() == nil && !c.isListedKey(ctx, c.opt.Own) {
			poll.Pause(ctx, soon.Next())
		}
		if ctx.Err() == nil {
			close(c.own)
			c.lookOnDemand(ctx)
		}
		return nil
	}
	for c.look(ctx); !c.IsListed() && ctx.Err() == nil; c.look(ctx) { // it is about to be
		poll.Pause(ctx, soon.Next())
	}
	limit := rate.NewLimiter(lookRate, 1)
	poll.Every(ctx, lookEvery, c.wanted, func(ctx context.Context) {
		if limit.Wait(ctx) != nil {
			return
		}
		// With thousands of gateways, a look keeps Consul and this node busy for long. Resting
		// bounds their share of time while many gateways start.
		if began := time.Now(); c.look(ctx) {
			poll.Pause(ctx, min(lookRest*time.Since(began), lookEvery))
		}
	})
	return nil
}

// IsListed reports whether others can know this program's key.
func (c *Callers) IsListed() bool {
	select {
	case <-c.own:
		return true
	default:
		return false
	}
}

// AwaitOwn waits until others can know this program's key. Before, they would refuse it.
func (c *Callers) AwaitOwn(ctx context.Context) error {
	select {
	case <-c.own:
		return nil
	case <-ctx.Done():
		return errors.New("Consul doesn't list this program's key yet")
	}
}

// look asks Consul for the list once, and reports whether it has answered.
func (c *Callers) look(ctx context.Context) (answered bool) {
	asking, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	all, whole, err := c.opt.List(asking)
	if ctx.Err() != nil {
		return false
	}
	answered = err == nil
	listed := slices.ContainsFunc(all, func(e Entry) bool { return e.Key == c.opt.Own })
	if c.met = c.met || listed; listed && !c.IsListed() {
		close(c.own)
	}
	why := ""
	switch {
	case err != nil:
		why = "Consul gives no answer"
	case !whole:
		why = "the token doesn't see all of them: it needs service:read on both services, and node:read"
	case !listed:
		why = "it doesn't name this program"
	}
	c.mu.Lock()
	if err == nil && !whole && !c.proven {
		c.counted = false
		c.see("", false, time.Time{})
	}
	c.reportLocked(why)
	changed := why == "" && c.takeLocked(all, time.Now())
	close(c.looked)
	c.looked, c.lookedAt = make(chan struct{}), time.Now()
	c.mu.Unlock()
	if c.opt.Memory == nil || !changed && !c.unsaved {
		return answered
	}
	err = c.remember()
	if err != nil && !c.unsaved {
		c.opt.Log.Error("can't save which programs may ask this node; trying again", "error", err)
	}
	c.unsaved = err != nil
	return answered
}

// reportLocked says once why a list doesn't count.
func (c *Callers) reportLocked(why string) {
	if !c.met { // it has just begun
		return
	}
	if why != "" && why != c.why {
		text := "using the last list of nodes and gateways"
		if !c.counted {
			text = "everybody may speak as a gateway or a node, until Consul lists them"
		}
		c.opt.Log.Warn(text, "reason", why)
	}
	c.why = why
}

// takeLocked takes in a list that counts, and reports whether other keys are known now.
func (c *Callers) takeLocked(all []Entry, now time.Time) (changed bool) {
	changed, before := !c.counted, len(c.known)
	c.counted = true
	passed := map[string]time.Time{}
	for _, e := range all {
		c.proven = c.proven || e.Gateway
		at := now
		if e.Key == "" { // Consul lists it for long after its end
			if was, known := c.passed[e.ID]; known && !e.Passing {
				at = was
			}
			passed[e.ID] = at
		}
		if e.Key != "" || now.Sub(at) < plainTime {
			changed = changed || c.known[e.Key] == nil
			c.see(e.Key, e.Gateway && e.Key != "", at) // without a key, nobody can tell who it is
		}
	}
	c.passed = passed
	for key, k := range c.known {
		if missing := now.Sub(k.seen); missing >= keyTime || key == "" && missing >= plainTime {
			k.end()
			delete(c.known, key)
			if key == "" && !k.seen.IsZero() {
				c.opt.Log.Info("all gateways and nodes have a key now: nodes refuse programs without one")
			}
		}
	}
	return changed || len(c.known) != before
}

// Look has Run ask Consul soon, since somebody new may be there. It doesn't wait.
func (c *Callers) Look() {
	select {
	case c.wanted <- struct{}{}:
	default: // somebody wishes for a list already
	}
}

// Admit judges who asks for a connection: see wire.ServerOptions.
func (c *Callers) Admit(r *http.Request) (wire.Caller, error) {
	if c.opt.Find != nil {
		return wire.Caller{}, errors.New("this program is no node")
	}
	return c.admit(r.Context(), identity.KeyOf(r.TLS))
}

func (c *Callers) admit(ctx context.Context, key string) (wire.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		caller, looked := c.find(key, ctx.Err() != nil)
		switch {
		case caller.Gone != nil:
			return caller, nil
		case ctx.Err() != nil && key == "":
			return wire.Caller{}, errors.New("all programs that Consul lists have a key, and the asker " +
				"shows none: start it with the same -trust as this node")
		case ctx.Err() != nil:
			return wire.Caller{}, fmt.Errorf("Consul lists no node and no gateway with the asker's key "+
				"%s", key)
		}
		c.Look()
		select {
		case <-looked:
		case <-ctx.Done():
		}
	}
}

// Knows reports whether a request is from a program that has shown a key, and is listed with it.
func (c *Callers) Knows(r *http.Request) bool {
	key := identity.KeyOf(r.TLS)
	if key == "" {
		return false
	}
	if c.opt.Find != nil {
		return c.knowsByLookup(r.Context(), key)
	}
	_, _ = c.admit(r.Context(), key) // which asks Consul about a new one
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known[key] != nil
}

// find returns the caller with a key, the zero Caller if there is none, and a channel that is closed
// with the next look at a list. last says that no further list is awaited.
func (c *Callers) find(key string, last bool) (wire.Caller, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := c.known[key]
	if k == nil && (last || !c.counted) { // it could as well speak plain HTTP
		k = c.known[""]
	}
	if k == nil {
		return wire.Caller{}, c.looked
	}
	return wire.Caller{Gateway: k.gateway, Gone: k.gone}, c.looked
}

// A Report is what /status shows.
type Report struct {
	// WithoutKey names the registrations without a key. While there are any, everybody may call.
	WithoutKey []string `json:"without_key"`
	// Everybody may call, since no list has counted yet.
	Everybody bool `json:"everybody"`
}

// Report returns what is known now.
func (c *Callers) Report() Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := Report{WithoutKey: []string{}, Everybody: !c.counted}
	for id, at := range c.passed {
		if time.Since(at) < plainTime {
			s.WithoutKey = append(s.WithoutKey, id)
		}
	}
	slices.Sort(s.WithoutKey)
	return s
}
