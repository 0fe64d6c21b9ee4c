// Package fakeconsul is a stand-in for Consul's HTTP API, for tests that can't run a real Consul, such as those in
// fake time. It has what nodes, gateways and the ringkv command use: services and their checks, blocking queries,
// filters, keys, transactions and sessions. Any other route, query parameter or filter fails the test.
//
// It is one agent that is its own server. It has no ACLs, no other datacenter and no elections: for those, use a real
// Consul from package consultest. TestContract holds both to the same responses.
//
// Unlike Consul, it has no jitter in its timers and no spurious wakeups, and its catalog never lags behind the agent.
//
// Start reading at the list of routes in routes.go.
package fakeconsul

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"
)

const (
	nodeName    = "consul"
	nodeID      = "c0c0c0c0-0000-4000-8000-000000000000"
	nodeAddress = "127.0.0.1"
	datacenter  = "dc1"

	// bootIndex is the Raft index at which the agent has registered its own node.
	bootIndex = 10
)

// A Consul is an http.Handler, and is safe for concurrent use. To use it in a synctest bubble, create it there.
type Consul struct {
	t       testing.TB
	mux     *http.ServeMux
	client  *http.Client // runs the HTTP checks
	pollers sync.WaitGroup

	// mu guards the fields below. It is never held during a wait, which would stop fake time.
	mu           sync.Mutex
	closed       bool   // the test has ended
	sessionsMade uint64 // survives Empty, so that no ID is used twice
	*state
}

// state is all that Consul loses when it restarts.
type state struct {
	index uint64 // the Raft index of the last write, even if that has changed nothing

	keys       keyStore
	lockDelays map[string]time.Time // for each key, until when it can't be acquired

	sessions     map[string]*session
	sessionIndex uint64

	services        map[string]service // by ID
	checks          map[string]*check  // by ID
	serviceIndexes  map[string]uint64  // by name, the last change of an instance or one of its checks
	extinctionIndex uint64             // when a service last lost its only instance
	catalogIndex    uint64             // the last change of any service or check
	nodeIndex       uint64             // the last change of any service, which Consul counts as one of its node
	checkIndex      uint64             // the last change of any check

	keysChanged, sessionsChanged, catalogChanged signal
}

func newState() *state {
	return &state{
		index: bootIndex, catalogIndex: bootIndex, nodeIndex: bootIndex, checkIndex: bootIndex,
		keys:           newKeyStore(),
		lockDelays:     map[string]time.Time{},
		sessions:       map[string]*session{},
		services:       map[string]service{},
		checks:         map[string]*check{serfCheckID: newSerfCheck()},
		serviceIndexes: map[string]uint64{},
		keysChanged:    make(signal), sessionsChanged: make(signal), catalogChanged: make(signal),
	}
}

// New returns a Consul server with one agent (node "consul", datacenter "dc1", address 127.0.0.1, no ACLs). It polls
// HTTP checks through dial. Cleanup of t stops its goroutines.
func New(t testing.TB, dial func(ctx context.Context, network, addr string) (net.Conn, error)) *Consul {
	c := &Consul{t: t, client: newCheckClient(dial), state: newState()}
	c.mux = c.newMux()
	t.Cleanup(func() {
		c.mu.Lock()
		c.closed = true
		c.mu.Unlock()
		c.Empty()
		c.pollers.Wait()
		c.client.CloseIdleConnections() // cancels the dials that no request waits for any more
	})
	return c
}

// ServeHTTP serves Consul's HTTP API.
func (c *Consul) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.mux.ServeHTTP(w, r) }

// Empty loses all data, like a dev agent that restarts. Indexes begin anew, and blocking queries end with status 500.
func (c *Consul) Empty() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, check := range c.checks {
		check.stop()
	}
	for _, session := range c.sessions {
		session.expiry.stop()
	}
	c.keysChanged.broadcast()
	c.sessionsChanged.broadcast()
	c.catalogChanged.broadcast()
	c.state = newState()
}

// beginWrite takes the next Raft index. All that a request, an alarm or a poll then changes has that index.
func (s *state) beginWrite() { s.index++ }

// An alarm is a timer whose function runs with Consul.mu held, and never after stop. The zero alarm is stopped.
type alarm struct{ timer *time.Timer }

// setAlarm sets or resets an alarm, to call ring after d. The caller holds c.mu.
func (c *Consul) setAlarm(a *alarm, d time.Duration, ring func()) {
	a.stop()
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if a.timer == timer {
			a.timer = nil
			c.beginWrite()
			ring()
		}
	})
	a.timer = timer
}

func (a *alarm) isSet() bool { return a.timer != nil }

func (a *alarm) stop() {
	if a.isSet() {
		a.timer.Stop()
		a.timer = nil
	}
}
