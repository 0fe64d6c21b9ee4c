package membership

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/hashring/placement"
)

// A stub speaks Consul's HTTP: a query with an index parks until the test publishes another one.
type stub struct {
	t      *testing.T
	client *api.Client

	mu      sync.Mutex // guards what follows
	index   uint64
	entries []*api.ServiceEntry
	status  int // of every answer, if not 0
	headers map[string]string
	changed chan struct{}
	queries []string
}

func newStub(t *testing.T) *stub {
	s := &stub{t: t, index: 1, changed: make(chan struct{})}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	config := api.DefaultConfig()
	config.Address = server.Listener.Addr().String()
	client, err := api.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	s.client = client
	return s
}

func (s *stub) publish(index uint64, entries ...*api.ServiceEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index, s.entries = index, entries
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *stub) answer(status int, headers map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status, s.headers = status, headers
}

func (s *stub) asked() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.queries)
}

func (s *stub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/v1/health/service/ringkv-node" {
		http.NotFound(w, r)
		return
	}
	var waited uint64
	if text := r.URL.Query().Get("index"); text != "" {
		var err error
		if waited, err = strconv.ParseUint(text, 10, 64); err != nil {
			http.Error(w, "bad index", http.StatusBadRequest)
			return
		}
	}
	s.mu.Lock()
	s.queries = append(s.queries, r.URL.RawQuery)
	for waited > 0 && s.index == waited && s.status == 0 {
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
		s.mu.Lock()
	}
	defer s.mu.Unlock()
	w.Header().Set("X-Consul-Index", strconv.FormatUint(s.index, 10))
	// without it the client reads none of the headers after it
	w.Header().Set("X-Consul-LastContact", "0")
	for k, v := range s.headers {
		w.Header().Set(k, v)
	}
	if s.status != 0 {
		http.Error(w, "as the test wants it", s.status)
		return
	}
	if err := json.NewEncoder(w).Encode(s.entries); err != nil {
		s.t.Errorf("answer a query: %v", err)
	}
}

// instance is a node's registration as Consul shows it.
func instance(id string, edit ...func(*api.ServiceEntry)) *api.ServiceEntry {
	e := &api.ServiceEntry{
		Node: &api.Node{Node: "host", Address: "10.0.0.1"},
		Service: &api.AgentService{
			ID: "ringkv-node-" + id, Service: "ringkv-node", Address: "10.0.0.2", Port: 5000,
			CreateIndex: 3,
			Meta: map[string]string{"node_id": id, "disk": "d-" + id, "replicas": "3",
				"zone": "z"},
			Weights: api.AgentWeights{Passing: 4, Warning: 1},
		},
		Checks: api.HealthChecks{{CheckID: "ringkv-node-" + id + ":http", Status: api.HealthPassing}},
	}
	for _, f := range edit {
		f(e)
	}
	return e
}

func TestConsulQueryReadsEntries(t *testing.T) {
	whole := placement.Member{ID: "n1", Weight: 4, Zone: "z", Addr: "10.0.0.2:5000",
		Disk: "d-n1", Replicas: 3, Wire: 3}
	with := func(f func(*placement.Member)) placement.Member { m := whole; f(&m); return m }
	failing := with(func(m *placement.Member) { m.Failing = true })
	type edit = func(*api.ServiceEntry)
	meta := func(k, v string) edit { return func(e *api.ServiceEntry) { e.Service.Meta[k] = v } }
	for _, c := range []struct {
		name string
		edit edit
		want Entry
		why  string // it's skipped, if not empty
	}{
		{"whole", func(*api.ServiceEntry) {}, Entry{Member: whole, Created: 3}, ""},
		{"address of the agent's node", func(e *api.ServiceEntry) { e.Service.Address = "" },
			Entry{Member: with(func(m *placement.Member) { m.Addr = "10.0.0.1:5000" }), Created: 3}, ""},
		{"IPv6", func(e *api.ServiceEntry) { e.Service.Address = "::1" },
			Entry{Member: with(func(m *placement.Member) { m.Addr = "[::1]:5000" }), Created: 3}, ""},
		{"no weight", func(e *api.ServiceEntry) { e.Service.Weights = api.AgentWeights{} },
			Entry{Member: with(func(m *placement.Member) { m.Weight = 1 }), Created: 3}, ""},
		{"no replicas, zone and disk",
			func(e *api.ServiceEntry) { e.Service.Meta = map[string]string{"node_id": "n1"} },
			Entry{Member: with(func(m *placement.Member) { m.Replicas, m.Zone, m.Disk = 0, "", "" }),
				Created: 3}, ""},
		{"critical", func(e *api.ServiceEntry) { e.Checks[0].Status = api.HealthCritical },
			Entry{Member: failing, Created: 3}, ""},
		{"warning", func(e *api.ServiceEntry) { e.Checks[0].Status = api.HealthWarning },
			Entry{Member: failing, Created: 3}, ""},
		{"maintenance", func(e *api.ServiceEntry) {
			e.Checks = append(e.Checks, &api.HealthCheck{
				CheckID: "_service_maintenance:ringkv-node-n1", Name: "Maintenance", Status: api.HealthCritical,
			})
		}, Entry{Member: with(func(m *placement.Member) { m.Failing, m.ForeignCheck = true, "Maintenance" }), Created: 3}, ""},
		{"a warning of the machine", func(e *api.ServiceEntry) {
			e.Checks = append(e.Checks, &api.HealthCheck{CheckID: "updates", Status: api.HealthWarning})
		}, Entry{Member: whole, Created: 3}, ""},
		{"a wire version", meta("wire", "4"),
			Entry{Member: with(func(m *placement.Member) { m.Wire = 4 }), Created: 3}, ""},
		{"no id", meta("node_id", ""), Entry{}, "node_id is missing"},
		{"id with a space", meta("node_id", "n 1"), Entry{}, "can't be shown"},
		{"id with a control character", meta("node_id", "n\x1b[2J"), Entry{}, "can't be shown"},
		{"replicas in words", meta("replicas", "three"), Entry{}, "not a count"},
		{"no replicas at all", meta("replicas", "0"), Entry{}, "not a count"},
		{"no port", func(e *api.ServiceEntry) { e.Service.Port = 0 }, Entry{}, "can't be dialled"},
		{"no address", func(e *api.ServiceEntry) { e.Service.Address, e.Node = "", nil }, Entry{},
			"can't be dialled"},
		{"no service", func(e *api.ServiceEntry) { e.Service = nil }, Entry{}, "without a service"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newStub(t)
			s.publish(7, instance("n1", c.edit), instance("n2"))
			answer, index, err := NewNodesQuery(s.client, "ringkv-node")(t.Context(), Question{})
			if err != nil || index != 7 {
				t.Fatalf("query = %+v, %d, %v, want index 7", answer, index, err)
			}
			if c.why != "" {
				if len(answer.Entries) != 1 || len(answer.Skipped) != 1 ||
					!strings.Contains(answer.Skipped[0], c.why) {
					t.Errorf("entries %+v, skipped %q, want only n2, and %q",
						answer.Entries, answer.Skipped, c.why)
				}
				return
			}
			if len(answer.Entries) != 2 || answer.Entries[0] != c.want || len(answer.Skipped) != 0 {
				t.Errorf("entries %+v, skipped %q, want first %+v",
					answer.Entries, answer.Skipped, c.want)
			}
		})
	}
}

func TestConsulQueryTellsErrorsApart(t *testing.T) {
	for _, c := range []struct {
		status int
		want   error
	}{
		{http.StatusForbidden, ErrForbidden},
		{http.StatusInternalServerError, ErrNoServer},
		{http.StatusServiceUnavailable, ErrNoServer},
	} {
		s := newStub(t)
		s.answer(c.status, nil)
		if _, _, err := NewNodesQuery(s.client, "ringkv-node")(t.Context(),
			Question{}); !errors.Is(err, c.want) {
			t.Errorf("status %d: error %v, want %v", c.status, err, c.want)
		}
	}
}

func TestConsulQueryAsksWhatItShould(t *testing.T) {
	s := newStub(t)
	s.publish(9)
	for _, c := range []struct {
		q    Question
		want string
	}{
		{Question{}, ""},
		{Question{Index: 7, Wait: 30 * time.Second}, "index=7&wait=30000ms"},
		{Question{Stale: true}, "stale="},
	} {
		if _, _, err := NewNodesQuery(s.client, "ringkv-node")(t.Context(), c.q); err != nil {
			t.Fatal(err)
		}
		asked := s.asked()
		if got := asked[len(asked)-1]; got != c.want {
			t.Errorf("%+v asks %q, want %q", c.q, got, c.want)
		}
	}
}

// What ACLs hide is worthless as a list of who is there.
func TestAFilteredAnswerIsAnError(t *testing.T) {
	s := newStub(t)
	s.publish(7, instance("n1"))
	s.answer(0, map[string]string{"X-Consul-Results-Filtered-By-ACLs": "true"})
	_, _, err := NewNodesQuery(s.client, "ringkv-node")(t.Context(), Question{})
	if !errors.Is(err, ErrForbidden) || !strings.Contains(err.Error(), "service:read") {
		t.Errorf("error %v, want one that names the right", err)
	}
}
