package migration_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"
	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/gateway/server/routes"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/nodeclient"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/usage"
	"ringkv/integration/harness/clustertest"
)

const (
	moverKey     = "ringkv/ringkv-node/mover"
	copyKey      = "ringkv/ringkv-node/folders"
	placementKey = "ringkv/ringkv-node/placement"
	maxValue     = 1 << 20

	adoptApp   = "POST /folders?folder=app/&to=ringkv"
	releaseApp = "POST /folders?folder=app/&to=consul"
)

// A world is both stores, in fake time. Its gateways serve requests without a network.
type world struct {
	t      *testing.T
	nodes  *clustertest.Store
	consul *fakeConsul
	calls  sync.WaitGroup // a mover cleans up after its request has ended, and needs the nodes for that

	startsNodes    bool     // the programs that start from now on are nodes
	withConsulKeys []string // the running gateways of 0.13 that have -consul-keys
	folderCache    int64    // the -folder-cache of the programs that start from now on; 0 for the default
	isUpgrading    bool     // gateways of the last release may still run
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, nodes: clustertest.NewStore(t), consul: newFakeConsul()}
		t.Cleanup(w.calls.Wait)
		w.inConsul("secret", placementKey)
		test(w)
		if synctest.Wait(); w.consul.busy.Load() != 0 {
			t.Errorf("%d responses of Consul were left open", w.consul.busy.Load())
		}
	})
}

func (w *world) inConsul(value string, keys ...string) {
	for _, key := range keys {
		w.consul.put(consul.KVPair{Key: key, Value: []byte(value)})
	}
}

func (w *world) inRingkv(value string, keys ...string) {
	var records []record.Record
	for _, key := range keys {
		records = append(records, record.Record{Key: key, Value: []byte(value)})
	}
	w.nodes.Seed(records...)
}

func (w *world) table() *ownership.Table {
	t, err := ownership.Decode(w.nodes.Held(record.FoldersKey))
	if err != nil {
		w.t.Fatal(err)
	}
	return t
}

// A gateway has the routes that the program mounts.
type gateway struct {
	*migration.Migration
	store tracedStore
	// otherGatewaysErr, unless it is nil, is called for the result of each query for other gateways.
	otherGatewaysErr func() error
	router           *httpapi.Router
	t                *testing.T
	calls            *sync.WaitGroup
	others           []string           // gateways with another flag
	foreign          atomic.Bool        // its agent belongs to the Consul of another cluster
	ownReadsFail     atomic.Bool        // Consul doesn't answer reads with its own token, such as those of the table copy
	local            bool               // its clients are on its own machine
	stop             context.CancelFunc // ends what follow has begun

	mu     sync.Mutex
	events []string
	traps  []*trap
}

// gateway returns a gateway that follows the table.
func (w *world) gateway(flag string) *gateway {
	g := w.lazyGateway(flag).follow()
	time.Sleep(2 * follower.LeaseWait) // for the first entries of its flags
	synctest.Wait()
	return g
}

// node returns a node that follows the table.
func (w *world) node() *gateway {
	w.startsNodes = true
	defer func() { w.startsNodes = false }()
	return w.lazyGateway("").follow()
}

func (g *gateway) follow() *gateway {
	var ctx context.Context
	ctx, g.stop = context.WithCancel(g.t.Context())
	g.calls.Go(func() { _ = g.Run(ctx) }) // always nil
	synctest.Wait()
	return g
}

// lazyGateway returns a gateway that reads the table only for requests.
func (w *world) lazyGateway(flag string) *gateway {
	folders, err := migration.ParseFolders(strings.FieldsFunc(flag, func(r rune) bool { return r == ',' }))
	if err != nil {
		w.t.Fatal(err)
	}
	g, log := &gateway{t: w.t, calls: &w.calls}, slog.New(slog.DiscardHandler)
	router := httpapi.NewRouter(prometheus.NewRegistry(), log)
	nodes := w.nodes.Cluster
	store := tracedStore{nodes.NewStore(), g.event, new(atomic.Int64)}
	store.Before(func(op clustertest.Op, key string) error { return g.event(string(op) + " " + key) })
	watcher := watch.New(watch.Options{Store: store.Coordinator, View: nodes.View, Peers: nodes, CacheBytes: w.folderCache})
	w.t.Cleanup(watcher.Close)
	g.router, g.store = router, store
	g.Migration = migration.New(migration.Options{Folders: folders, MoverKey: moverKey, Store: store,
		Watcher: watcher, Consul: fakeAgent{w.consul, g.event}, Sessions: w.consul, Log: log,
		Own: fakeOwn{w.consul, g}, IsNode: w.startsNodes,
		Datacenter:             func() string { return "dc1" },
		ConsulRateLimit:        func(context.Context) consulapi.RateLimit { return w.consul.knownLimit },
		IsUpgrading:            func() bool { return w.isUpgrading },
		Trusted:                func(context.Context) (string, error) { return "", nil },
		OtherGateways:          g.otherGateways,
		GatewaysWithOtherFlags: func(context.Context) ([]string, error) { return w.withConsulKeys, g.event("other flags") },
		UnseenSessions:         func(_ context.Context, sessions []string) ([]string, []string) { return sessions, nil }})
	routes.Mount(router, routes.Options{Store: store, Watcher: watcher,
		Nodes:  nodeclient.Cluster{View: nodes.View, Past: nodes.Past, Usage: noSums},
		Consul: w.consul, Sessions: w.consul, Migration: g.Migration,
		Limits: httpapi.Limits{MaxValue: maxValue, MaxInflight: 64 << 20}})
	return g
}

// noSums fails, so that /du reads the values.
func noSums(context.Context, placement.Member, usage.Query) (*usage.Answer, error) {
	return nil, errors.New("these nodes add up no sizes")
}

func (g *gateway) otherGateways(context.Context) ([]string, error) {
	if g.otherGatewaysErr != nil {
		return nil, g.otherGatewaysErr()
	}
	return g.others, nil
}

// A moveResult has the fields of the response to POST /folders that tests look at.
type moveResult struct {
	Keys, Copies, Deletes int
	OldKeys               *struct{ Folders []string } `json:"old_keys"`
}

// A tracedStore is one gateway's coordinator. Besides an event before each call, such as "get KEY" or
// "change KEY", it has "got KEY" after a read, and "accept KEY" and "changed KEY" before and after
// the second phase of a ballot.
type tracedStore struct {
	*clustertest.Store
	event func(string) error
	// listedValues counts the values that have come with pages.
	listedValues *atomic.Int64
}

func (s tracedStore) List(ctx context.Context, prefix, after string, limit int, opt coordinator.ReadOptions) (
	coordinator.Page, error,
) {
	page, err := s.Store.List(ctx, prefix, after, limit, opt)
	if opt.Values {
		s.listedValues.Add(int64(len(page.Keys)))
	}
	return page, err
}

func (s tracedStore) Get(ctx context.Context, key string, opt coordinator.ReadOptions) (record.Record, error) {
	rec, err := s.Store.Get(ctx, key, opt)
	if err != nil {
		return rec, err
	}
	return rec, s.event("got " + key)
}

func (s tracedStore) Change(ctx context.Context, key string, f func(record.Record) *record.Record) (
	before, after record.Record, err error,
) {
	var next *record.Record
	var injected error
	before, after, err = s.Store.Change(ctx, key, func(held record.Record) *record.Record {
		if next = f(held); next != nil && injected == nil {
			injected = s.event("accept " + key)
		}
		if injected != nil {
			return nil
		}
		return next
	})
	if err = cmp.Or(injected, err); err == nil && next != nil {
		err = s.event("changed " + key)
	}
	return before, after, err
}

// A trap pauses one call to a store, whatever becomes of its context.
type trap struct {
	event   string // how the call's event begins
	skip    int    // matching calls that pass before
	reached chan struct{}
	result  chan error
}

func (g *gateway) trap(event string, skip int) *trap {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := &trap{event, skip, make(chan struct{}), make(chan error, 1)}
	g.traps = append(g.traps, t)
	g.t.Cleanup(func() { close(t.result) })
	return t
}

// Changes of the table that a mover makes, as arguments of beforeStep.
const (
	drainStep  = 1
	switchStep = 3
)

func (g *gateway) beforeStep(step int) *trap { return g.trap("change "+record.FoldersKey, step) }

// resume lets the call go on, and returns when all that follows has come to rest.
func (t *trap) resume() {
	t.result <- nil
	synctest.Wait()
}

func (g *gateway) event(event string) error {
	g.mu.Lock()
	g.events = append(g.events, event)
	var hit *trap
	for _, t := range g.traps {
		if strings.HasPrefix(event, t.event) {
			if t.skip--; t.skip == -1 {
				hit = t
			}
		}
	}
	g.mu.Unlock()
	if hit == nil {
		return nil
	}
	close(hit.reached)
	return <-hit.result
}

// count returns how many events have begun with prefix since the last call.
func (g *gateway) count(prefix string) (n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, event := range g.events {
		if strings.HasPrefix(event, prefix) {
			n++
		}
	}
	g.events = nil
	return n
}

// A call is a request that may still be under way.
type call struct {
	t    *testing.T
	line string
	done chan struct{}
	*httptest.ResponseRecorder
}

// start sends a request such as "PUT /v1/kv/a value", by default from another machine.
func (g *gateway) start(line string) *call {
	method, rest, _ := strings.Cut(line, " ")
	target, body, _ := strings.Cut(rest, " ")
	r := httptest.NewRequestWithContext(g.t.Context(), method, "http://localhost"+target,
		strings.NewReader(body))
	if strings.HasPrefix(target, "/undo/") && body == "" { // the undo of a folder has its conditions in the body
		r.Header.Set("If-Match", "*")
	}
	if g.local {
		r.RemoteAddr = "127.0.0.1:1"
	}
	c := &call{g.t, line, make(chan struct{}), httptest.NewRecorder()}
	g.calls.Go(func() {
		defer close(c.done)
		g.router.ServeHTTP(c.ResponseRecorder, r)
	})
	return c
}

// startUntil returns when the request has run into the trap.
func (g *gateway) startUntil(t *trap, line string) *call {
	g.t.Helper()
	c := g.start(line)
	c.reaches(t)
	return c
}

// reaches returns when the call has run into the trap.
func (c *call) reaches(t *trap) {
	c.t.Helper()
	select {
	case <-t.reached:
	case <-c.done:
		c.t.Fatalf("%.200s = %d %s without the event %q", c.line, c.Code, c.Body, t.event)
	}
	synctest.Wait()
}

// want waits for the response, and checks its status and parts of its body.
func (c *call) want(status int, parts ...string) *call {
	c.t.Helper()
	select {
	case <-c.done:
	case <-time.After(time.Minute):
		c.t.Fatalf("%.200s has no response", c.line)
	}
	ok := c.Code == status
	for _, part := range parts {
		ok = ok && strings.Contains(c.Body.String(), part)
	}
	if !ok {
		c.t.Fatalf("%.200s = %d %.600s, want %d with %.200q", c.line, c.Code, c.Body, status, parts)
	}
	return c
}

func (c *call) wantWaiting() *call {
	c.t.Helper()
	synctest.Wait()
	select {
	case <-c.done:
		c.t.Fatalf("%.200s = %d %.600s, want it to wait", c.line, c.Code, c.Body)
	default:
	}
	return c
}

func (c *call) wantUnknown() {
	c.t.Helper()
	c.want(http.StatusInternalServerError, "outcome_unknown", "may have happened")
}

func (c *call) index() string { return c.Result().Header.Get(consulapi.IndexHeader) }

func (c *call) decode(into any) {
	c.t.Helper()
	if err := json.Unmarshal(c.Body.Bytes(), into); err != nil {
		c.t.Fatalf("%.200s = %.600s: %v", c.line, c.Body, err)
	}
}

func (g *gateway) want(line string, status int, parts ...string) *call {
	g.t.Helper()
	return g.start(line).want(status, parts...)
}

func (g *gateway) ok(line string, parts ...string) *call {
	g.t.Helper()
	return g.want(line, http.StatusOK, parts...)
}

// wantValue checks what clients read of a key. The empty value stands for none.
func (g *gateway) wantValue(key, value string) {
	g.t.Helper()
	status := http.StatusOK
	if value == "" {
		status = http.StatusNotFound
	}
	if got := g.want("GET /v1/kv/"+key+"?raw", status).Body.String(); got != value {
		g.t.Fatalf("%s has %.100q, want %.100q", key, got, value)
	}
}
