//go:build linux

package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/watch"
	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store/jsonstore"
)

// countInProcess calls measure with a cluster inside this process, for more nodes than a machine can run as programs.
// The handlers of /v1/, the coordinator, the placement, the replicas and their stores are the product's. The stores
// are in memory, a request to a node is a function call, and there is no Consul and no background work.
func countInProcess(ctx context.Context, nodes int, measure func(*countedCluster) error) error {
	view, err := firstView(nodes)
	if err != nil {
		return err
	}
	currentView := func() *placement.View { return view }
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	requests, peers := make(requestCounters, nodes), localNodes{}
	for i, member := range view.Members() {
		r, err := replica.New(jsonstore.InMemory(jsonstore.Options{Manual: true}),
			replica.Options{ID: member.ID, View: currentView})
		if err != nil {
			return err
		}
		running.Go(func() { _ = r.Run(ctx) }) // nil, once ctx is done
		if err := r.Found(ctx, view); err != nil {
			return err
		}
		peers[member.ID] = localNode{r, &requests[i]}
	}

	store, err := coordinator.New(currentView, peers, record.NewClock(time.Now, 1, record.DefaultMaxSkew),
		coordinator.Options{})
	if err != nil {
		return err
	}
	watcher := watch.New(watch.Options{Store: store, View: currentView, Peers: peers})
	defer watcher.Close()
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(router, authz.NewStore(store), httpapi.Limits{MaxValue: 1 << 20, MaxInflight: 64 << 20})
	consulkv.Mount(router, authz.NewConsulStore(store), authz.NewWatcher(watcher, watcher), consulkv.Options{})
	c := &countedCluster{requests: requests.read}
	for range countingClients {
		c.clients = append(c.clients, askHandler(ctx, router))
	}
	return measure(c)
}

// firstView returns the view of a new cluster in which all nodes pass their checks.
func firstView(nodes int) (*placement.View, error) {
	var all []placement.Node
	var registered placement.Snapshot
	for i := range nodes {
		id := fmt.Sprintf("node-%03d", i) // a snapshot is sorted by id
		all = append(all, placement.Node{ID: id, Weight: 1})
		registered.Members = append(registered.Members,
			placement.Member{ID: id, Weight: 1, Addr: id + ":1"})
	}
	doc, err := placement.First(all, 3, "bench")
	if err != nil {
		return nil, err
	}
	return placementtest.NewView(doc, &registered)
}

func askHandler(ctx context.Context, handler http.Handler) asker {
	return func(method, path, body string) (a answer, err error) {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)))
		if response.Code != http.StatusOK {
			return a, statusFailure(response.Code, response.Body.Bytes())
		}
		_, err = response.Body.WriteTo(&a)
		return a, err
	}
}

// requestCounters has the number of requests that each node has got.
type requestCounters []atomic.Int64

func (all requestCounters) read() (requests []float64, err error) {
	for node := range all {
		requests = append(requests, float64(all[node].Load()))
	}
	return requests, nil
}

// localNodes are the nodes by their id. They implement coordinator.Peers, as a wire.Pool does,
// but serve no watches.
type localNodes map[string]localNode

type localNode struct {
	replica  *replica.Replica
	requests *atomic.Int64
}

func (all localNodes) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	all[node].requests.Add(int64(max(1, len(req.Parts)))) // keys share a batch more often among few nodes
	all[node].replica.Handle(req, func(resp wire.Response) { to <- wire.Reply{Node: node, Response: resp} })
}

func (localNodes) Silent(string) bool { return false }

func (localNodes) RoundTrip(string) time.Duration { return 0 }
func (localNodes) AwaitsLarge(string) bool        { return false }
func (localNodes) OnStop(func(string, wire.Stop)) {}
func (localNodes) Unheard(string) time.Duration   { return 0 }
