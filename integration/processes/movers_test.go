//go:build integration && linux

package processes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// drainTime is how long a mover waits for writes that are in flight.
const drainTime = 500 * time.Millisecond

// countWhileMoving moves a folder there and back while clients count in it. No request fails.
func (m migration) countWhileMoving(t *testing.T) {
	clients := m.startCounting(t, "count/")
	for i, verb := range []string{"adopt", "release"} {
		m.move(t, verb, "count/", m.Gateways()[i])
		clients.awaitProgress(t)
	}
	for _, err := range clients.finish(t) {
		// A busy machine may delay a write for longer than the mover waits.
		if !strings.Contains(err.Error(), "moved between Consul and ringkv") || err.took < drainTime {
			t.Errorf("a request failed after %v: %v", err.took, err)
		}
	}
}

// killMovers kills the command, or its gateway, in a step of a move. Another mover then finishes it.
func (m migration) killMovers(t *testing.T, kills ...string) {
	const folder = "killed/"
	clients := m.startCounting(t, folder)
	for _, kill := range kills {
		victim, step, _ := strings.Cut(kill, " ")
		// The copies of a killed release count as writes in Consul once the clients have changed their keys.
		for _, verb := range []string{clients.adoptCommand(), "release -replace"} {
			t.Log(verb, kill)
			// No request marks the step drain, so the mover is stopped after it, in case the kill is late.
			held := m.holdMover(t, folder, strings.Replace(step, "drain", "closed", 1))
			command := m.begin(t, verb+" -yes -hold 2m "+folder)
			if step == "drain" {
				consultest.Await(t, "the copy ends", func() bool { s := m.step(t); return s != "" && s != "copy" })
			} else {
				held.await(t)
			}
			if victim == "command" {
				if err := command.Kill(); err != nil {
					t.Fatal(err)
				}
				consultest.Await(t, "the move is cancelled", func() bool { return m.step(t) == "" })
				clients.awaitProgress(t)
			} else {
				m.Kill(t, "g1")
				expectEnd(t, command, 1, "ringkv folders shows where "+folder+" is now")
				m.Start(t, "g1")
			}
			held.disarm()
			m.move(t, verb, folder, "g2") // which fails if the folder has moved already
			clients.awaitProgress(t)
			held.deliver()
			clients.awaitProgress(t)
			m.WaitRing(t, m.Nodes()...)
		}
	}

	// Nobody takes over from this mover, so the other gateway cancels its move.
	held := m.holdMover(t, folder, "closed")
	command := m.begin(t, clients.adoptCommand()+" -yes -hold 2s "+folder)
	select {
	case <-held.arrived:
	case <-command.Ended(): // on a busy machine, -hold may pass first
	}
	m.Freeze(t, "g1")
	consultest.Await(t, "the move is cancelled", func() bool { return m.step(t) == "" })
	held.deliver()
	m.Thaw(t, "g1")
	expectEnd(t, command, 1, folder+" was not moved", "longer than -hold")
	clients.awaitProgress(t)
	clients.finish(t)
}

// step returns the step of the move that is under way, or nothing.
func (m migration) step(t *testing.T) string {
	var table struct{ Move struct{ Step string } }
	r := m.client.Get(t.Context(), m.Address(t, "g2"), ".ringkv/folders")
	if json.Unmarshal([]byte(r.Value), &table) != nil {
		return "unknown"
	}
	return table.Move.Step
}

// holdMover stops the next mover in a step. In the step copy that is its first write of the folder's
// keys, or of their names, so that delivering it later shows whether it is fenced off.
func (m migration) holdMover(t *testing.T, folder, step string) *heldRequest {
	return m.link.hold(t, func(request, body string) bool {
		if step == "copy" {
			return strings.HasPrefix(request, "PUT /v1/txn") && (strings.Contains(body, folder) ||
				namesKeys(body))
		}
		return strings.HasPrefix(request, "GET /v1/kv/"+folder+"?") && m.step(t) == step
	})
}

// namesKeys reports whether a transaction writes a note of keys that a mover is about to copy.
func namesKeys(body string) bool {
	var ops api.TxnOps
	return json.Unmarshal([]byte(body), &ops) == nil && bytes.Contains(ops[0].KV.Value, []byte("doubt"))
}

// Counters stay exact if Consul's leader dies in the midst of a move, and if it changes between two.
func TestMigrationWhileConsulsLeaderChanges(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	leader, follower := startConsulServers(t)
	m := newMigration(t, follower)
	clients := m.startCounting(t, "count/")
	m.move(t, "adopt", "count/", "g1")
	clients.awaitProgress(t)
	held := m.holdMover(t, "count/", "closed")
	command := m.begin(t, "release -yes -hold 2m count/")
	held.await(t)
	if err := leader().Kill(); err != nil {
		t.Fatal(err)
	}
	held.deliver()
	if awaitExit(t, command) != 0 { // Consul may fail a request while it has no leader
		expectEnd(t, command, 1, "count/ was not moved")
		leader()
		m.move(t, "release -replace", "count/", "g2")
	}
	clients.awaitProgress(t)
	m.move(t, clients.adoptCommand(), "count/", "g2")
	clients.awaitProgress(t)
	clients.finish(t)
}

// startConsulServers starts three servers, and returns one that doesn't lead. leader waits until a server
// leads, and returns it.
func startConsulServers(t *testing.T) (leader func() *subprocess.Process, follower *consultest.Agent) {
	ports, err := subprocess.FreePorts(9)
	if err != nil {
		t.Fatal(err)
	}
	servers := map[string]*subprocess.Process{} // by the address that Consul gives for its leader
	for i := range 3 {
		server := subprocess.Consul{Name: fmt.Sprint("consul", i), Dir: t.TempDir(), Ports: [3]int(ports[3*i:]),
			Args: []string{"-bootstrap-expect=3", "-retry-interval=200ms",
				"-retry-join=" + subprocess.Loopback(ports[2])}}
		command, err := server.Command()
		if err != nil {
			t.Fatal(err)
		}
		p, err := subprocess.Start(command)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Kill() })
		servers[subprocess.Loopback(server.Ports[1])] = p
	}
	follower = &consultest.Agent{Addr: subprocess.Loopback(ports[0]), Client: apiAt(t, subprocess.Loopback(ports[0]))}
	leader = func() (p *subprocess.Process) {
		load.Eventually(t, patience, "a server leads", func() error {
			consistent := &api.QueryOptions{RequireConsistent: true}
			if _, _, err := follower.Client.KV().Get("any", consistent); err != nil {
				return err
			}
			addr, err := follower.Client.Status().Leader()
			if p = servers[addr]; p != nil {
				return nil
			}
			return fmt.Errorf("the leader is %q (%v)", addr, err)
		})
		return p
	}
	if leader() == servers[subprocess.Loopback(ports[1])] {
		follower = &consultest.Agent{Addr: subprocess.Loopback(ports[3]), Client: apiAt(t, subprocess.Loopback(ports[3]))}
		leader()
	}
	return leader, follower
}

// countingClients increment counters by ?cas. A counter's value has each client's own count, so a client
// can tell whether a write of unknown outcome has happened, and whether an acknowledged one is lost.
type countingClients struct {
	stop    atomic.Bool
	running errgroup.Group
	totals  [counters]atomic.Int64 // of the latest acknowledged write of each counter
	counts  [counters * clientsPerCounter]atomic.Int64

	mu       sync.Mutex
	failures []failedRequest
	examined int // how many of them adoptCommand has seen
}

const counters, clientsPerCounter = 3, 2

type failedRequest struct {
	error
	took time.Duration
}

func (m migration) startCounting(t *testing.T, folder string) *countingClients {
	c := new(countingClients)
	t.Cleanup(func() { c.stop.Store(true); _ = c.running.Wait() })
	for i := range c.counts {
		kv := m.keysAt(t, m.Gateways()[i%clientsPerCounter])
		c.running.Go(func() error { return c.count(t.Context(), kv, folder, i) })
	}
	c.awaitProgress(t)
	return c
}

// count is one client. It returns an error if a read contradicts what any client was told.
func (c *countingClients) count(ctx context.Context, kv *api.KV, folder string, client int) error {
	defer c.stop.Store(true)
	key, own := fmt.Sprint(folder, client/clientsPerCounter), client%clientsPerCounter
	total := &c.totals[client/clientsPerCounter]
	var least, most int64 // what its own count may be
	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	for ; ctx.Err() == nil; <-pace.C {
		last, acknowledged, began := c.stop.Load(), total.Load(), time.Now()
		pair, _, err := kv.Get(key, new(api.QueryOptions).WithContext(ctx))
		if c.failed(err, began) {
			continue
		}
		var value [clientsPerCounter]int64
		if pair == nil {
			pair = &api.KVPair{Key: key}
		} else if err := json.Unmarshal(pair.Value, &value); err != nil {
			return err
		}
		if value[own] < least || value[own] > most || value[0]+value[1] < acknowledged {
			return fmt.Errorf("%s is %v, want %d to %d for client %d, and at least %d in all",
				key, value, least, most, own, acknowledged)
		}
		if last {
			break
		}
		least = value[own]
		value[own]++
		pair.Value, began = fmt.Appendf(nil, "[%d,%d]", value[0], value[1]), time.Now()
		stored, _, err := kv.CAS(pair, new(api.WriteOptions).WithContext(ctx))
		if c.failed(err, began) {
			most = value[own]
		} else if stored {
			least, most = value[own], value[own]
			total.Store(value[0] + value[1]) // a race may store a lower one, which is a bound, too
			c.counts[client].Add(1)
		}
	}
	return nil
}

func (c *countingClients) failed(err error, began time.Time) bool {
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.failures = append(c.failures, failedRequest{err, time.Since(began)})
	}
	return err != nil
}

// awaitProgress returns when each client has counted twice more, so one of its writes began after the call.
func (c *countingClients) awaitProgress(t *testing.T) {
	t.Helper()
	var want []int64
	for i := range c.counts {
		want = append(want, c.counts[i].Load()+2)
	}
	for i := range c.counts {
		consultest.Await(t, "all clients count",
			func() bool { return c.counts[i].Load() >= want[i] || c.stop.Load() })
	}
	if c.stop.Load() {
		t.Fatal(c.running.Wait())
	}
}

// adoptCommand returns the command for the next adoption. Call it after awaitProgress. A write that outlasts the drain
// of a release may reach ringkv after the last copy, and ends as unknown. The adoption then refuses to drop it, unless
// it has -replace. If no write has ended so since the last call, it must work without that flag.
func (c *countingClients) adoptCommand() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	recent := c.failures[c.examined:]
	c.examined = len(c.failures)
	if slices.ContainsFunc(recent, func(f failedRequest) bool {
		return f.took >= drainTime && strings.Contains(f.Error(), "outcome_unknown")
	}) {
		return "adopt -replace"
	}
	return "adopt"
}

// finish has each client check its counter once more, and returns the requests that have failed.
func (c *countingClients) finish(t *testing.T) []failedRequest {
	t.Helper()
	c.stop.Store(true)
	if err := c.running.Wait(); err != nil {
		t.Error(err)
	}
	t.Logf("the first counter is %d; %d requests failed", c.totals[0].Load(), len(c.failures))
	return slices.Clone(c.failures)
}

// A consulLink is a proxy between gateways and their Consul agent.
type consulLink struct {
	addr   string
	server *httptest.Server
	trap   atomic.Pointer[heldRequest]
	isCut  atomic.Bool
}

// A heldRequest is delayed on its way to Consul. It arrives even if its sender has died since.
type heldRequest struct {
	link    *consulLink
	matches func(request, body string) bool // request is such as "GET /v1/kv/a?raw"

	arrived, released, answered chan struct{}
	release                     func()
}

func newConsulLink(t *testing.T, agent string, wrappers ...func(http.Handler) http.Handler) *consulLink {
	l := new(consulLink)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: agent})
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	proxy.Transport = transport
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	forward := http.Handler(proxy)
	for _, wrap := range wrappers {
		forward = wrap(forward)
	}
	l.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || l.isCut.Load() {
			panic(http.ErrAbortHandler)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		if h := l.trap.Load(); h != nil && h.matches(r.Method+" "+r.RequestURI, string(body)) &&
			l.trap.CompareAndSwap(h, nil) {
			defer close(h.answered)
			close(h.arrived)
			<-h.released
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), patience)
			defer cancel()
			r = r.WithContext(ctx)
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { l.server.Close(); transport.CloseIdleConnections() })
	l.addr = l.server.Listener.Addr().String()
	return l
}

// cut breaks all connections until the test ends.
func (l *consulLink) cut(t *testing.T) {
	l.isCut.Store(true)
	l.server.CloseClientConnections()
	t.Cleanup(func() { l.isCut.Store(false) })
}

// hold delays the next request that matches.
func (l *consulLink) hold(t *testing.T, matches func(request, body string) bool) *heldRequest {
	h := &heldRequest{link: l, matches: matches, arrived: make(chan struct{}), released: make(chan struct{}),
		answered: make(chan struct{})}
	h.release = sync.OnceFunc(func() { close(h.released) })
	l.trap.Store(h)
	t.Cleanup(h.deliver)
	return h
}

func (h *heldRequest) await(t *testing.T) {
	t.Helper()
	select {
	case <-h.arrived:
	case <-time.After(patience):
		t.Fatal("the request that should be delayed never came")
	}
}

// disarm lets all requests pass that haven't come yet.
func (h *heldRequest) disarm() {
	if h.link.trap.CompareAndSwap(h, nil) {
		close(h.answered)
	}
}

// deliver passes the request on, if it has come, and waits until Consul has answered it.
func (h *heldRequest) deliver() {
	h.disarm()
	h.release()
	<-h.answered
}
