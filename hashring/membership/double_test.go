package membership

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/placement"
)

// A datacenter is a Consul and the processes around it, in fake time.
type datacenter struct {
	t *testing.T

	mu      sync.Mutex // guards the rest, and the fields of processes
	doc     *placement.Document
	index   uint64
	catalog map[string]Entry // by the name of the machine in Consul
	running map[string]*process
	cut     map[[2]string]bool // from one address to another
}

// A process is a node or a gateway of a datacenter.
type process struct {
	*Source
	self      placement.Member
	memory    *memory
	agentDead bool
	err       error // what Run has returned
	stop      func()
}

// inDatacenter runs a test with the nodes a, b and c.
func inDatacenter(t *testing.T, test func(*datacenter, map[string]*process)) {
	synctest.Test(t, func(t *testing.T) {
		s := &datacenter{t: t, index: 1, catalog: map[string]Entry{}, running: map[string]*process{}, cut: map[[2]string]bool{}}
		s.doc = s.placement("a b c")
		nodes := map[string]*process{}
		for _, id := range []string{"a", "b", "c"} {
			nodes[id] = s.start(id, id+":1", id, false)
		}
		s.wait(5 * time.Second)
		test(s, nodes)
	})
}

func (s *datacenter) placement(generations ...string) *placement.Document {
	doc := chain(s.t, 3, generations...)
	doc.Cluster = "test:1"
	for _, e := range append(doc.Log, placement.Entry{Nodes: doc.Nodes}) {
		for i := range e.Nodes {
			e.Nodes[i].Disk = "disk"
		}
	}
	return doc
}

func (s *datacenter) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index++
	f()
}

func (s *datacenter) wait(d time.Duration) {
	sleep(s.t.Context(), d)
	synctest.Wait()
}

// at returns the process that answers p as m.
func (s *datacenter) at(p *process, m placement.Member) (*process, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.running[m.Addr]; other != nil && other.self.ID == m.ID && !s.cut[[2]string{p.self.Addr, m.Addr}] {
		return other, nil
	}
	return nil, errDown
}

func askProcess[T any](s *datacenter, p *process, tell func(*process) T) func(context.Context, placement.Member) (T, error) {
	return func(_ context.Context, m placement.Member) (answer T, _ error) {
		other, err := s.at(p, m)
		if err != nil {
			return answer, err
		}
		return tell(other), nil
	}
}

// askAgent returns a Query that never blocks, so the follower's rate limit paces it.
func askAgent[T any](s *datacenter, p *process, tell func() T) Query[T] {
	return func(context.Context, Question) (answer T, _ uint64, _ error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if p.agentDead {
			return answer, 0, errDown
		}
		return tell(), s.index, nil
	}
}

// start starts a node that registers under a machine's name, or a gateway if id is empty.
func (s *datacenter) start(id, addr, machine string, agentDead bool) *process {
	p := &process{self: member(id), agentDead: agentDead}
	p.self.Addr, p.self.Disk = addr, "disk"
	o := quiet()
	o.Replicas = 3
	if id != "" {
		p.memory = &memory{doc: s.doc}
		o.ID, o.Disk, o.Addr, o.Memory = id, p.self.Disk, addr, p.memory
		o.Peers = &Peers{Roster: askProcess(s, p, (*process).Roster), Rank: askProcess(s, p, (*process).Rank),
			Remembered: askProcess(s, p, func(other *process) *placement.Document { return other.memory.saved() })}
	}
	var err error
	p.Source, err = FromQueries(askAgent(s, p, func() (r Registrations) {
		for _, e := range s.catalog {
			r.Entries = append(r.Entries, e)
		}
		return r
	}), func(_ context.Context, m placement.Member) error {
		_, err := s.at(p, m)
		return err
	}, askAgent(s, p, func() []byte {
		text, err := s.doc.Encode()
		if err != nil {
			s.t.Error(err)
		}
		return text
	}), o)
	if err != nil {
		s.t.Fatal(err)
	}
	s.change(func() { s.running[addr] = p })
	ctx, cancel := context.WithCancel(s.t.Context())
	var parts sync.WaitGroup
	p.stop = func() { cancel(); parts.Wait() }
	s.t.Cleanup(p.stop)
	parts.Go(func() {
		err := p.Run(ctx)
		s.change(func() { p.err = err; delete(s.running, addr) })
	})
	parts.Go(func() {
		select {
		case <-p.Cleared():
			if id != "" {
				s.change(func() { s.catalog[machine] = Entry{Member: p.self, Created: s.index} })
			}
		case <-ctx.Done():
		}
	})
	return p
}

// wantAt fails unless the running processes, and a gateway that starts now, all ask node a at addr. It returns that
// gateway's view.
func (s *datacenter) wantAt(addr string) *placement.View {
	s.t.Helper()
	late := s.start("", "late", "", false)
	defer late.stop()
	s.wait(3 * time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, p := range s.running {
		if view := p.View(); view == nil || view.Members()[0].Addr != addr || view.Members()[0].Silent {
			s.t.Errorf("the process at %s has a view: %v, and knows %+v; want a at %s", at, view != nil,
				p.Members.Snapshot(), addr)
		}
	}
	return late.View()
}

func (s *datacenter) wantStopped(clone *process) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if double, is := errors.AsType[*DoubleError](clone.err); !is || double.Original.Addr != "a:1" {
		s.t.Errorf("the clone has ended with %v, want a DoubleError that names a:1", clone.err)
	}
	if s.running["a:1"] == nil {
		s.t.Error("the original has stopped")
	}
}

func TestADoubleNeverBeginsToServe(t *testing.T) {
	for _, machine := range []string{"clone", "a"} {
		for _, unlisted := range []bool{false, true} {
			t.Run(fmt.Sprint("machine ", machine, ", original unlisted ", unlisted), func(t *testing.T) {
				inDatacenter(t, func(s *datacenter, _ map[string]*process) {
					clone := s.start("a", "clone:1", machine, true)
					s.wait(10 * time.Second)
					s.change(func() {
						if clone.agentDead = false; unlisted {
							delete(s.catalog, "a")
						}
					})
					s.wait(10 * time.Second)
					s.wantStopped(clone)
					if clone.View() != nil || s.catalog[machine].Addr == "clone:1" {
						t.Error("the clone has had a view, or has registered")
					}
					if !unlisted {
						s.wantAt("a:1")
					}
				})
			})
		}
	}
}

// The original is restarted while the clone waits for its agent, so its process is the younger one.
func TestARegisteredProcessOutranksOneThatWaits(t *testing.T) {
	inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
		clone := s.start("a", "clone:1", "clone", true)
		s.wait(time.Second)
		nodes["a"].stop()
		s.start("a", "a:1", "a", false)
		s.wait(time.Second)
		s.change(func() { clone.agentDead = false })
		s.wait(10 * time.Second)
		s.wantStopped(clone)
	})
}

func TestADoubleStopsOnceItIsKnown(t *testing.T) {
	for _, machine := range []string{"clone", "a"} {
		t.Run("machine "+machine, func(t *testing.T) {
			inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
				s.change(func() {
					for _, to := range []string{"a:1", "b:1", "c:1"} {
						s.cut[[2]string{"clone:1", to}] = true
					}
				})
				clone := s.start("a", "clone:1", machine, false)
				s.wait(10 * time.Second)
				if machine == "clone" {
					want := []placement.Double{{ID: "a", Addr: "a:1", Other: "clone:1"}}
					late := s.start("", "late", "", false)
					s.wait(3 * time.Second)
					for _, p := range []*process{late, nodes["b"]} {
						if got := p.View().Doubles(); !slices.Equal(got, want) {
							t.Errorf("doubles at %s = %v, want %v", p.self.Addr, got, want)
						}
					}
					late.stop()
				}
				s.change(func() { clear(s.cut) })
				s.wait(10 * time.Second)
				s.wantStopped(clone)

				notice := Entry{Member: nodes["a"].self, Created: 1000, Double: "clone:1"}
				s.change(func() { s.catalog[machine] = notice })
				want := []placement.Double{{ID: "a", Addr: "a:1", Other: "clone:1", Stopped: true}}
				if got := s.wantAt("a:1").Doubles(); !slices.Equal(got, want) {
					t.Errorf("doubles = %v, want %v", got, want)
				}
				s.change(func() { s.catalog = map[string]Entry{"a": {Member: nodes["a"].self}} })
				s.wait(forgetAfter + 5*time.Second)
				if got := nodes["b"].View().Doubles(); len(got) > 0 {
					t.Errorf("doubles = %v after the clone has gone, want none", got)
				}
			})
		})
	}
}

func TestADoubleThatCannotReachTheOriginalWaits(t *testing.T) {
	inDatacenter(t, func(s *datacenter, _ map[string]*process) {
		s.change(func() { s.cut[[2]string{"clone:1", "a:1"}] = true })
		clone := s.start("a", "clone:1", "a", false)
		s.wait(time.Minute)
		if clone.View() != nil || s.catalog["a"].Addr != "a:1" || !strings.Contains(clone.Waits(), "reach node a at a:1") {
			t.Errorf("the clone has a view or has registered, and waits for %q", clone.Waits())
		}
	})
}

// The registration at the old address may pass for ever, if its agent has lost its token.
func TestANodeThatHasMovedIsNoDouble(t *testing.T) {
	for _, machine := range []string{"new", "a"} {
		t.Run("machine "+machine, func(t *testing.T) {
			inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
				nodes["a"].stop()
				s.start("a", "new:1", machine, false)
				s.wait(10 * time.Second)
				if doubles := s.wantAt("new:1").Doubles(); len(doubles) > 0 {
					t.Errorf("doubles = %v, want none", doubles)
				}
			})
		})
	}
}

func TestAProcessWithTwoAddressesIsNoDouble(t *testing.T) {
	inDatacenter(t, func(s *datacenter, nodes map[string]*process) {
		nodes["a"].stop()
		renamed := s.start("a", "alias:1", "a", true)
		s.change(func() { s.running["a:1"], renamed.agentDead = renamed, false })
		s.wait(10 * time.Second)
		if renamed.View() == nil || renamed.err != nil {
			t.Errorf("the node waits for %q, and has ended with %v", renamed.Waits(), renamed.err)
		}
	})
}

func TestRankOverHTTP(t *testing.T) {
	for _, tt := range []struct {
		name, disk, rank string
		status           int
		want             uint64 // 0 for an error
	}{
		{"a node that serves", "d", "7", http.StatusOK, 7},
		{"one that fails its check", "d", "7", http.StatusServiceUnavailable, 7},
		{"another disk", "e", "7", http.StatusOK, 0},
		{"no node", "", "", http.StatusOK, 0},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(DiskHeader, tt.disk)
			w.Header().Set(RankHeader, tt.rank)
			w.WriteHeader(tt.status)
		}))
		got, err := NewHTTPRank()(t.Context(), placement.Member{Addr: server.Listener.Addr().String(), Disk: "d"})
		server.Close()
		if got != tt.want || (err != nil) != (tt.want == 0) {
			t.Errorf("%s: rank = %d, %v, want %d", tt.name, got, err, tt.want)
		}
	}
}
