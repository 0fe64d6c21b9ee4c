package inprocess_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ringkv/hashring/membership"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// A secondInstallation has the nodes x1 to x3, with the IDs n1 to n3, and the gateway g2.
type secondInstallation struct {
	*inprocess.Cluster
	t     *testing.T
	agent string
}

var namesakes = []string{"x1", "x2", "x3"}

// otherAgent makes a second agent of the only one: its registrations get other IDs in the catalog, and so stand beside
// those of the first.
func otherAgent(consul http.Handler) http.Handler {
	const own, stored = "ringkv-node-n", "ringkv-node-other-n"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/v1/agent/") {
			consul.ServeHTTP(w, r)
			return
		}
		body, _ := io.ReadAll(r.Body) // Consul refuses a part of a body
		response := httptest.NewRecorder()
		consul.ServeHTTP(response, httptest.NewRequest(r.Method, strings.ReplaceAll(r.URL.RequestURI(), own, stored),
			bytes.NewReader(bytes.ReplaceAll(body, []byte(own), []byte(stored)))))
		w.WriteHeader(response.Code)
		_, _ = io.WriteString(w, strings.ReplaceAll(response.Body.String(), stored, own)) // the client may be gone
	})
}

// withSecondInstallation runs a test for each way in which two installations share a Consul.
func withSecondInstallation(t *testing.T, test func(t *testing.T, s secondInstallation, reaches bool)) {
	t.Parallel()
	for _, setup := range []struct{ ownAgent, reaches bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", setup), func(t *testing.T) {
			inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
				s := secondInstallation{c, t, inprocess.ConsulAddress}
				if setup.ownAgent {
					s.agent = c.Serve(t, "s1", otherAgent(c.Consul))
				}
				for _, first := range []string{"n1", "n2", "n3", "g1"} {
					for _, second := range []string{"x1", "x2", "x3", "g2"} {
						if !setup.reaches {
							c.Hold(t, first, second)
							c.Hold(t, second, first)
						}
					}
				}
				c.Store(t, "g1", inprocess.Keys{"k": "v"})
				test(t, s, setup.reaches)
			})
		})
	}
}

// supervise starts the nodes that don't run, as a kubelet does.
func (s secondInstallation) supervise(extra ...string) {
	for _, name := range namesakes {
		if s.Runs(s.t, name) {
			continue
		}
		if err := s.AwaitExit(s.t, name); err != nil && err != inprocess.ErrKilled &&
			!strings.Contains(err.Error(), "give it its own -service") {
			s.t.Errorf("%s has ended without naming the conflict: %v", name, err)
		}
		s.start(name, extra...)
	}
}

func (s secondInstallation) start(name string, extra ...string) {
	s.Start(s.t, name, append([]string{"-id", "n" + name[1:], "-bootstrap-expect", "3", "CONSUL_HTTP_ADDR=" + s.agent}, extra...)...)
}

// expectFirstServes writes and reads through the first installation for a while.
func (s secondInstallation) expectFirstServes(d time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		s.Store(s.t, "g1", inprocess.Keys{"other": "v"})
		s.ExpectKeys(s.t, "g1", "k", inprocess.Keys{"k": "v"})
	}
}

func expectPage(t *testing.T, c *inprocess.Cluster, name, path string, status int, texts ...string) {
	t.Helper()
	load.Eventually(t, 30*time.Second, name+" answers "+path, func() error {
		r := c.Client.Do(t.Context(), "GET", c.Address(t, name), path, nil)
		for _, text := range texts {
			if r.Status != status || !strings.Contains(r.Text, text) {
				return fmt.Errorf("got %d %s, want %d with %q", r.Status, r.Text, status, text)
			}
		}
		return nil
	})
}

func (s secondInstallation) expectConflict() {
	s.t.Helper()
	for _, name := range namesakes {
		conflict := "another node has the ID n" + name[1:]
		expectPage(s.t, s.Cluster, name, "/in-sync", 503, conflict, "kvnode leave", "give it its own -service",
			"127.0.1.")
		if !strings.Contains(s.Log(s.t, name), conflict) {
			s.t.Errorf("the log of %s lacks %q", name, conflict)
		}
	}
}

func (s secondInstallation) expectNoRemoval(gateway string) {
	s.t.Helper()
	if r := s.Client.Do(s.t.Context(), "GET", s.Address(s.t, gateway), "/cluster", nil); strings.Contains(r.Text, "kvnode remove") {
		s.t.Errorf("the status of %s suggests a removal: %s", gateway, r.Text)
	}
}

func TestASecondInstallationLeavesTheFirstAlone(t *testing.T) {
	tier.CI(t)
	withSecondInstallation(t, func(t *testing.T, s secondInstallation, reaches bool) {
		generation := s.Generation(t)
		for _, name := range namesakes {
			s.start(name)
		}
		s.Start(t, "g2", "CONSUL_HTTP_ADDR="+s.agent)
		s.expectFirstServes(2 * time.Second)
		s.expectNoRemoval("g2")
		s.supervise()
		s.expectFirstServes(4 * time.Second)
		s.expectConflict()
		s.expectNoRemoval("g1")
		s.expectNoRemoval("g2")
		if !reaches {
			expectPage(t, s.Cluster, "g2", "/readyz", 503, "give it its own -service", "127.0.1.")
			if r := s.Client.Do(t.Context(), "GET", s.Address(t, "g1"), "/top", nil); r.Status != 200 || strings.Contains(r.Text, "g2") {
				t.Errorf("the first installation waits for the second one's gateway: %v", r)
			}
		}

		// A restart of the first one's node frees its ID for a while, and the namesake restarts just then.
		s.Stop(t, "n1")
		s.Kill(t, "x1")
		s.supervise()
		s.expectFirstServes(8 * time.Second)
		s.Start(t, "n1")
		s.expectFirstServes(3 * time.Second)
		s.expectConflict()

		for _, name := range namesakes {
			s.Stop(t, name)
		}
		s.Stop(t, "g2")
		s.Forget("g2")
		if status := statusOf(t, s.Cluster); len(status.Todo) > 0 || s.Generation(t) != generation {
			t.Errorf("the first installation has changed:\n%s", status.Text())
		}

		s.supervise("-service", "second-node")
		for _, name := range namesakes {
			expectPage(t, s.Cluster, name, "/in-sync", 200, "ready")
		}
	})
}

func TestTheFirstInstallationTakesItsIDsBack(t *testing.T) {
	tier.CI(t)
	withSecondInstallation(t, func(t *testing.T, s secondInstallation, _ bool) {
		first := s.Nodes()
		s.Kill(t, first...)
		time.Sleep(16 * time.Second) // the heartbeats expire, so the namesakes look like replacements
		for _, name := range namesakes {
			s.start(name)
		}
		time.Sleep(3 * time.Second)
		for _, id := range first {
			s.Start(t, id)
		}
		time.Sleep(4 * time.Second)
		s.supervise()
		s.WaitWhole(t)
		s.expectFirstServes(6 * time.Second)
		s.expectConflict()
		s.expectNoRemoval("g1")
	})
}

func TestALostDiskIsReplacedAtAnotherAddressAndAgent(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		c.Store(t, "g1", inprocess.Keys{"k": "v"})
		agent := c.Serve(t, "s1", otherAgent(c.Consul))
		c.Kill(t, "n1") // its heartbeat is valid for some more seconds
		c.Start(t, "x1", "-id", "n1", "CONSUL_HTTP_ADDR="+agent)
		expectPage(t, c, "x1", "/in-sync", 200, "ready")
		if log := c.Log(t, "x1"); strings.Contains(log, "another node has the ID") {
			t.Errorf("the replacement was held back:\n%s", log)
		}
	})
}

func TestAReplacementThatStartedTooEarlyIsNamed(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		const command = "run `kvnode remove -yes n3` on another node"
		named := "n3 is down, and an empty node at " + c.Address(t, "x3") + " waits for its ID"
		expectAdvice := func(when string, wantsName, wantsCommand bool) {
			t.Helper()
			time.Sleep(5 * time.Second)
			todo := fmt.Sprint(statusOf(t, c).Todo)
			if strings.Contains(todo, named) != wantsName || strings.Contains(todo, command) != wantsCommand {
				t.Errorf("%s, the status says %s", when, todo)
			}
		}
		c.Store(t, "g1", inprocess.Keys{"k": "v"})
		c.Start(t, "x3", "-id", "n3")
		if err := c.AwaitExit(t, "x3"); err == nil {
			t.Fatal("the first start beside n3 has ended without an error")
		}
		c.Start(t, "x3", "-id", "n3") // as a supervisor does
		expectAdvice("while n3 runs", false, false)
		c.Stop(t, "n3")
		expectAdvice("after the stop of n3", true, true)
		expectPage(t, c, "x3", "/in-sync", 503, command, "its own -service and an empty -data\n")

		c.Kill(t, "n2")
		expectAdvice("while a removal could lose writes", true, false)
		c.Start(t, "n2")
		c.Kill(t, "x3")
		expectAdvice("after the replacement's death", false, false)
		c.Start(t, "x3", "-id", "n3")
		expectAdvice("after its restart", true, true)

		if out, err := c.Operate(t, "n1", "remove", "-yes", "n3"); err != nil {
			t.Fatalf("%s%v", out, err)
		}
		awaitInSync(t, c, "x3")
		c.Kill(t, "n1")
		c.ExpectKeys(t, "g1", "k", inprocess.Keys{"k": "v"})
		note, _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Get(membership.NamesakeKey("ringkv-node", "n3"), nil)
		if note != nil || err != nil {
			t.Errorf("Consul still has the note %v: %v", note, err)
		}
	})
}

func TestTheAddressThatConsulCannotReachIsNamed(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None}, func(t *testing.T, c *inprocess.Cluster) {
		const cause = "Consul's health check can't reach "
		nodes := []string{"n1", "n2", "n3"}
		for _, id := range nodes {
			c.Cut(t, "consul", id)
			c.Start(t, id, "-bootstrap-expect", "3")
		}
		c.Start(t, "g1")
		time.Sleep(5 * time.Second)
		all := cause + "n1 at 127.0.1.1:5000, n2 at 127.0.1.2:5000, n3 at 127.0.1.3:5000"
		expectPage(t, c, "n1", "/in-sync", 503, all, "NetworkPolicy")
		expectPage(t, c, "g1", "/readyz", 503, all, "NetworkPolicy")
		if s := statusOf(t, c); !strings.Contains(s.Text(), "127.0.1.3:5000") {
			t.Errorf("the status of a new cluster lacks the addresses:\n%s", s.Text())
		}
		for _, id := range nodes {
			c.Heal(t, "consul", id)
		}
		c.WaitWhole(t)

		c.Cut(t, "consul", "n2")
		c.Cut(t, "consul", "n4")
		c.Start(t, "n4")
		time.Sleep(5 * time.Second)
		expectPage(t, c, "n4", "/in-sync", 503, cause+"this node at 127.0.1.4:5000")
		expectPage(t, c, "n2", "/health-check", 200, cause+"this node at 127.0.1.2:5000")
		todo := fmt.Sprint(statusOf(t, c).Todo)
		if !strings.Contains(todo, cause+"n2 at 127.0.1.2:5000") || !strings.Contains(todo, cause+"n4 at 127.0.1.4:5000") {
			t.Errorf("the status lacks the addresses of n2 and n4: %s", todo)
		}
	})
}
