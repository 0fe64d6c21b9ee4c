package simulation

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"

	api "github.com/hashicorp/consul/api"

	"ringkv/hashring/membership"
)

// An agent is the Consul agent of a machine, as one process uses it. It passes each request on to the
// Consul that the machine belongs to at that moment.
type agent struct {
	by *process

	mu      sync.Mutex // guards clients
	clients map[*consul]*client
}

func newAgent(by *process) *agent {
	a := &agent{by: by, clients: map[*consul]*client{}}
	a.client() // which sees the catalog as of the start of the process
	return a
}

// client returns the process's client of the Consul that its machine belongs to.
func (a *agent) client() *client {
	c := a.by.m.consul()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.clients[c] == nil {
		a.clients[c] = c.client(a.by)
	}
	return a.clients[c]
}

// consul returns the Consul that the machine's agent belongs to.
func (m *machine) consul() *consul {
	if c := m.joined.Load(); c != nil {
		return c
	}
	return m.w.consul
}

// join restarts the machine's agent as a member of c. That cuts off its blocking queries.
func (m *machine) join(c *consul) {
	before := m.consul()
	m.joined.Store(c)
	before.mu.Lock()
	defer before.mu.Unlock()
	for _, cl := range before.clients {
		if cl.by.m == m {
			cl.wake()
		}
	}
}

// members is a membership.Query.
func (a *agent) members(ctx context.Context, q membership.Question) (membership.Registrations, uint64, error) {
	return a.client().members(ctx, q)
}

// placement is a membership.Query.
func (a *agent) placement(ctx context.Context, q membership.Question) ([]byte, uint64, error) {
	return a.client().placement(ctx, q)
}

// Get implements controller.Key.
func (a *agent) Get(ctx context.Context) ([]byte, uint64, error) { return a.client().Get(ctx) }

// CompareAndSet implements controller.Key.
func (a *agent) CompareAndSet(ctx context.Context, value []byte, modified uint64) (bool, error) {
	return a.client().CompareAndSet(ctx, value, modified)
}

// api returns Consul's own client for the agent. It never opens a connection.
func (a *agent) api() *api.Client {
	own, err := api.NewClient(&api.Config{Address: "consul", HttpClient: &http.Client{Transport: a}})
	if err != nil {
		a.by.m.w.fail("%s has no client for Consul: %v", a.by.m.name, err)
	}
	return own
}

// RoundTrip implements http.RoundTripper for the routes of sessions, the nodes' service and the placement.
func (a *agent) RoundTrip(r *http.Request) (*http.Response, error) {
	switch path := r.URL.Path; {
	case strings.HasPrefix(path, "/v1/session/"):
		return a.client().serveSessions(r)
	case path == healthPath, path == catalogPath:
		return a.client().serveService(r)
	case path == "/v1/kv/"+membership.Key(service):
		return a.client().servePlacement(r)
	}
	a.by.m.w.fail("%s asks Consul for %s, which the simulation doesn't play", a.by.m.name, r.URL)
	return nil, errAway
}

// read returns the catalog from which a request for a part is answered: the newest one if consistent is
// set, else the one that the client sees. Requests about different things travel independently.
func (cl *client) read(r *http.Request, of part, about string, consistent bool) (*catalog, error) {
	query := r.URL.Query()
	if !consistent || query.Has("index") {
		index, _ := strconv.ParseUint(query.Get("index"), 10, 64) // 0 without one
		wait, _ := time.ParseDuration(query.Get("wait"))
		return cl.wait(r.Context(), of, membership.Question{Index: index, Wait: wait})
	}
	if err := cl.reach(r.Context(), subject{from: cl.by.m.name, to: "consul", key: about}); err != nil {
		return nil, err
	}
	return cl.newest(), cl.reach(r.Context(), subject{from: "consul", to: cl.by.m.name, key: about})
}

// newAnswer returns a response with the headers that Consul's client requires.
func newAnswer(index uint64) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	answer.Header().Set("X-Consul-Index", fmt.Sprint(max(index, 1)))
	answer.Header().Set("X-Consul-LastContact", "0")
	answer.Header().Set("X-Consul-KnownLeader", "true")
	return answer
}
