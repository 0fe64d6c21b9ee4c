package peerauth

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/consultest"
)

// gatewayState is the gateways' service at one index.
type gatewayState struct {
	index uint64
	keys  map[string]uint64 // the index of each registration
}

// fakeAgent answers as a Consul agent does: blocking queries from its stream, and others from the leader.
type fakeAgent struct {
	mu        sync.Mutex // guards the rest
	leader    gatewayState
	stuck     *gatewayState // what the stream has; nil while it follows the leader
	hidden    string        // a key that ACLs hide
	cutOff    bool          // the agent reaches no server
	noStream  bool          // the agent forwards blocking queries
	broken    bool          // the stream returns errors
	onStream  func()        // is called before the stream answers; may be nil
	fullReads int           // lists of all gateways that the leader has sent
}

func newFakeAgent() *fakeAgent {
	return &fakeAgent{leader: gatewayState{10, map[string]uint64{"a": 8, "b": 9}}}
}

// toggle registers or deregisters a key.
func (a *fakeAgent) toggle(key string) {
	a.leader = gatewayState{a.leader.index + 1, maps.Clone(a.leader.keys)}
	if a.leader.keys[key] != 0 {
		delete(a.leader.keys, key)
	} else {
		a.leader.keys[key] = a.leader.index
	}
}

func (a *fakeAgent) RoundTrip(r *http.Request) (*http.Response, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w, query := httptest.NewRecorder(), r.URL.Query()
	streamed := query.Has("index") && !a.noStream
	if streamed && a.onStream != nil {
		a.onStream()
	}
	state := a.leader
	switch {
	case streamed && a.broken, !streamed && a.cutOff:
		w.WriteHeader(http.StatusInternalServerError)
		return w.Result(), nil
	case strings.HasSuffix(r.URL.Path, "/nodes"):
		state.keys = map[string]uint64{"self": 1}
	case streamed && a.stuck != nil:
		state = *a.stuck
	case query.Has("tag"):
		state.keys = nil
	case !streamed && !query.Has("filter"):
		a.fullReads++
	}
	entries := []api.ServiceEntry{}
	for _, key := range slices.Sorted(maps.Keys(state.keys)) {
		switch {
		case query.Has("filter") && !strings.Contains(query.Get("filter"), strconv.Quote(key)):
		case key != a.hidden:
			entries = append(entries, api.ServiceEntry{Service: &api.AgentService{ID: key,
				Meta: map[string]string{"key": key}, ModifyIndex: state.keys[key]}})
		case !streamed:
			w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
		}
	}
	w.Header().Set("X-Consul-Index", fmt.Sprint(state.index))
	w.Header().Set("X-Consul-LastContact", "0")
	err := json.NewEncoder(w).Encode(entries)
	return w.Result(), err
}

func clientOf(t *testing.T, addr string, transport http.RoundTripper) *api.Client {
	t.Helper()
	client, err := api.NewClient(&api.Config{Address: addr, HttpClient: &http.Client{Transport: transport}})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// describe shows the result of Options.List in a line.
func describe(all []Entry, whole bool, err error) string {
	if err != nil {
		return "error"
	}
	var words []string
	for _, e := range all {
		if e.Gateway {
			words = append(words, e.Key)
		}
	}
	if !whole {
		words = append(words, "filtered")
	}
	return strings.Join(words, " ")
}

// Each row is what happens after a first list of the gateways a and b. The next list must be the leader's.
func TestListIsAsCurrentAsAFullRead(t *testing.T) {
	freeze := func(a *fakeAgent) { a.stuck = new(a.leader) }
	for _, c := range []struct {
		name      string
		event     func(*fakeAgent)
		want      string
		fullReads int
	}{
		{"nothing", func(*fakeAgent) {}, "a b", 0},
		{"nothing, without streaming", func(a *fakeAgent) { a.noStream = true }, "a b", 0},
		{"a gateway starts", func(a *fakeAgent) { a.toggle("c") }, "a b c", 0},
		{"a gateway stops", func(a *fakeAgent) { a.toggle("b") }, "a", 0},
		{"another starts during the poll",
			func(a *fakeAgent) { a.toggle("c"); a.onStream = func() { a.toggle("d") } }, "a b c d", 0},
		{"a change, without streaming", func(a *fakeAgent) { a.noStream = true; a.toggle("b") }, "a", 1},
		{"the stream is stuck", func(a *fakeAgent) { freeze(a); a.toggle("b") }, "a", 1},
		{"the stream fails", func(a *fakeAgent) { a.broken = true; a.toggle("b") }, "a", 1},
		{"the agent is cut off", func(a *fakeAgent) { freeze(a); a.cutOff = true }, "error", 0},
		{"Consul is restored, and the stream is stuck",
			func(a *fakeAgent) { freeze(a); a.leader = gatewayState{8, map[string]uint64{"a": 8}} }, "a", 1},
		{"the stream has lost an old deregistration", func(a *fakeAgent) {
			a.toggle("c")
			a.stuck = &gatewayState{11, map[string]uint64{"a": 8, "b": 9, "c": 11, "ghost": 3}}
		}, "a b c", 1},
		{"the stream has lost a registration",
			func(a *fakeAgent) { a.toggle("c"); a.stuck = &gatewayState{11, map[string]uint64{"c": 11}} }, "a b c", 1},
		{"ACLs hide a gateway", func(a *fakeAgent) { a.hidden = "b"; a.toggle("c") }, "a c filtered", 1},
		{"ACLs hide a gateway, and nothing changes for long",
			func(a *fakeAgent) { a.hidden = "b"; time.Sleep(fullReadInterval) }, "a filtered", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := newFakeAgent()
				list := FromConsul(clientOf(t, "", agent), "gateways", "nodes")
				if got := describe(list(t.Context())); got != "a b" {
					t.Fatalf("the first list is %q", got)
				}
				c.event(agent)
				if got := describe(list(t.Context())); got != c.want || agent.fullReads-1 != c.fullReads {
					t.Errorf("%q after %d full reads, want %q after %d", got, agent.fullReads-1, c.want, c.fullReads)
				}
			})
		})
	}
}

func TestIdleNodeSeldomReadsAllGatewaysAndRevokesInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := newFakeAgent()
		c := New(Options{Own: "self", List: FromConsul(clientOf(t, "", agent), "gateways", "nodes"),
			Log: slog.New(slog.DiscardHandler)})
		go func() { _ = c.Run(t.Context()) }() // it returns nil, and the bubble waits for it
		pass(time.Hour + time.Second)
		caller, err := c.admit(t.Context(), "b")
		if err != nil {
			t.Fatal(err)
		}
		agent.mu.Lock()
		if agent.fullReads != 7 {
			t.Errorf("%d full reads in an hour, want the first and one every ten minutes", agent.fullReads)
		}
		agent.stuck = new(agent.leader)
		agent.toggle("b")
		agent.mu.Unlock()
		pass(keyTTL)
		if caller.Gone.Err() == nil {
			t.Errorf("with a stuck stream, a key is valid %v after its deregistration", keyTTL)
		}
		expect(t, c, "afterwards", map[string]string{"a": "some", "b": "none"})
	})
}

// fullReadCounter counts the full reads of the gateways that it forwards to Consul.
type fullReadCounter struct {
	http.Transport
	token     string
	fullReads int
}

func (c *fullReadCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/gateways") && r.URL.RawQuery == "" {
		c.fullReads++
	}
	r = r.Clone(r.Context())
	r.Header.Set("X-Consul-Token", c.token)
	return c.Transport.RoundTrip(r)
}

// TestRealStream checks what fakeAgent assumes of Consul's indexes, stream and ACLs.
func TestRealStream(t *testing.T) {
	consul := consultest.StartACL(t)
	register := func(key string) {
		t.Helper()
		if _, err := consul.Client.Catalog().Register(&api.CatalogRegistration{Node: key, Address: "127.0.0.1",
			Service: &api.AgentService{Service: "gateways", Meta: map[string]string{"key": key}}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	const seesAll = `service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } `
	counter := &fullReadCounter{token: consul.Grant(seesAll).SecretID}
	defer counter.CloseIdleConnections()
	list := FromConsul(clientOf(t, consul.Addr, counter), "gateways", "nodes")
	// check also waits until the stream has the last change, which may take longer than streamWait on a busy machine.
	check := func(want string, fullReads int) {
		t.Helper()
		gateways := service{client: clientOf(t, consul.Addr, counter), name: "gateways"}
		consultest.Await(t, "the stream has the leader's index", func() bool {
			leader, leaderErr := gateways.read(t.Context(), unusedTag, api.QueryOptions{})
			stream, streamErr := gateways.read(t.Context(), "", api.QueryOptions{WaitIndex: 1})
			return leaderErr == nil && streamErr == nil && len(leader.entries) == 0 && stream.index == leader.index
		})
		counter.fullReads = 0
		if got := describe(list(t.Context())); got != want || counter.fullReads != fullReads {
			t.Errorf("%q after %d full reads, want %q after %d", got, counter.fullReads, want, fullReads)
		}
	}
	register("a")
	register("b")
	check("a b", 1)
	check("a b", 0)
	register("c")
	check("a b c", 0)
	if _, err := consul.Client.Catalog().Deregister(&api.CatalogDeregistration{Node: "c"}, nil); err != nil {
		t.Fatal(err)
	}
	check("a b", 0)
	counter.token = consul.Grant(seesAll + `node "b" { policy = "deny" }`).SecretID
	register("d")
	check("a d filtered", 1)
	check("a d filtered", 1)
}
