// Package clustertest is the fixture for tests of the packages above the coordinator: real replicas
// with their stores in memory, and real coordinators on them. Inside a synctest bubble its time is
// fake, and requests take none.
//
//	handler ──► Store: hook ──► coordinator ──► Cluster ──► replicas a, b, c
//
// It is not for tests of the protocol: no message is lost or overtaken, and no slot moves. The tests
// of package coordinator have a cluster for that.
//
// Start reading at NewStore in store.go.
package clustertest

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore"
)

// A Cluster is three nodes, which all have every key, and the connections to them. It is safe for
// concurrent use.
type Cluster struct {
	t           testing.TB
	view        atomic.Pointer[placement.View]
	nodes       map[string]*node // the replicas, by node id
	writers     atomic.Uint64    // counts the coordinators
	onlyA       atomic.Bool      // see LoseQuorum
	isUpgrading atomic.Bool      // see BeginUpgrade

	mu      sync.Mutex // guards the rest
	watches map[*watch]bool
	held    bool // see HoldReports
}

type node struct {
	*replica.Replica
	watches *wire.Watches
}

// A watch is a wire.OpWatch that has no reply yet.
type watch struct {
	node    string
	to      chan<- wire.Reply
	changed bool // the node has reported a change, which is being held
}

var _ coordinator.Peers = (*Cluster)(nil)

// firstView is computed once, since most tests take less time than that does.
var firstView = sync.OnceValues(func() (*placement.View, error) {
	var nodes []placement.Node
	snap := &placement.Snapshot{}
	for _, id := range []string{"a", "b", "c"} {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1})
		snap.Members = append(snap.Members, Member(id))
	}
	doc, err := placement.First(nodes, len(nodes), "test")
	if err != nil {
		return nil, err
	}
	return placementtest.NewView(doc, snap)
})

// Member returns the registration of a node that passes its check.
func Member(id string) placement.Member {
	return placement.Member{ID: id, Weight: 1, Addr: id + ":1"}
}

// New starts the nodes a, b and c, which run until the test ends.
func New(t testing.TB) *Cluster {
	t.Helper()
	view, err := firstView()
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{t: t, nodes: map[string]*node{}, watches: map[*watch]bool{}}
	c.view.Store(view)
	ctx, stop := context.WithCancel(context.Background()) // outlasts the cleanups of what uses the nodes
	var running sync.WaitGroup
	t.Cleanup(func() { stop(); running.Wait() })
	for _, m := range view.Members() {
		options := jsonstore.Options{Manual: true, History: time.Hour, HistoryBytes: 1 << 30}
		r, err := replica.New(withoutSlotStates{jsonstore.InMemory(options)}, replica.Options{ID: m.ID, View: c.View})
		if err != nil {
			t.Fatal(err)
		}
		running.Go(func() { _ = r.Run(ctx) }) // nil, once ctx is done
		if err := r.Found(ctx, view); err != nil {
			t.Fatalf("start the slots of node %s: %v", m.ID, err)
		}
		c.nodes[m.ID] = &node{r, wire.NewWatches(r)}
	}
	return c
}

// withoutSlotStates is a store that doesn't keep the states of slots. A replica reads them only when it
// restarts, and writing all 4,096 would be most of the cost of a Cluster.
type withoutSlotStates struct{ *jsonstore.Store }

func (s withoutSlotStates) Apply(b store.Batch) error {
	b.Slots = nil
	return s.Store.Apply(b)
}

// View returns the view that all nodes and coordinators have.
func (c *Cluster) View() *placement.View { return c.view.Load() }

// SetView replaces the view. Nodes other than a, b and c refuse connections.
func (c *Cluster) SetView(doc *placement.Document, members []placement.Member) {
	c.t.Helper()
	view, err := placementtest.NewView(doc, &placement.Snapshot{Members: members})
	if err != nil {
		c.t.Fatal(err)
	}
	c.view.Store(view)
}

// LoseQuorum gives node a a proof for each slot, and has b and c refuse all further requests.
func (c *Cluster) LoseQuorum() {
	for slot := range hashring.Slots {
		c.nodes["a"].NoteProof(slot, time.Now())
	}
	c.onlyA.Store(true)
}

// BeginUpgrade closes the gate of all Stores, and has all nodes but one reject snapshots, as those of the last release do.
func (c *Cluster) BeginUpgrade() { c.isUpgrading.Store(true) }

// Send implements coordinator.Peers. Like a connection, it keeps the order of requests: a node has
// noted a watch before it gets the next read. Unlike one, it waits until a write is stored. Otherwise the
// scheduler would decide whether the next read meets a replica that lags, and backs off.
func (c *Cluster) Send(node, _ string, req *wire.Request, _ time.Time, to chan<- wire.Reply) {
	switch n := c.nodes[node]; {
	case n == nil || (c.onlyA.Load() && node != "a"):
		to <- wire.Reply{Node: node, Err: fmt.Errorf("refused the connection: %w", wire.ErrNotSent)}
	case req.List.Snapshot != nil && c.isUpgrading.Load() && node != "a":
		to <- wire.Reply{Node: node, Response: wire.Response{Status: wire.BadRequest}}
	case req.Op == wire.OpWatch:
		w := &watch{node: node, to: to}
		c.mu.Lock()
		c.watches[w] = true
		c.mu.Unlock()
		n.watches.Add(req, func() { c.report(w) })
	case req.Op == wire.OpWrite || req.Op == wire.OpAccept || req.Op == wire.OpAcceptBatch:
		stored := make(chan wire.Response, 1)
		n.Handle(req, func(resp wire.Response) { stored <- resp })
		to <- wire.Reply{Node: node, Response: <-stored}
	default:
		n.Handle(req, func(resp wire.Response) { to <- wire.Reply{Node: node, Response: resp} })
	}
}

// Past is historyquery.Nodes.Ask.
func (c *Cluster) Past(ctx context.Context, m placement.Member, q asof.Query) (*asof.Answer, error) {
	return c.nodes[m.ID].Past(ctx, q)
}

// Silent implements coordinator.Peers.
func (c *Cluster) Silent(node string) bool { return c.nodes[node] == nil }

// RoundTrip implements distance.Source. No distance is known.
func (*Cluster) RoundTrip(string) time.Duration { return 0 }

// AwaitsLarge reports false, since each answer arrives at once.
func (*Cluster) AwaitsLarge(string) bool { return false }

// OnStop does nothing, since no reply is late.
func (*Cluster) OnStop(func(string, wire.Stop)) {}

// Unheard implements coordinator.Peers.
func (c *Cluster) Unheard(node string) time.Duration {
	if c.Silent(node) {
		return math.MaxInt64
	}
	return 0
}

func (c *Cluster) report(w *watch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.changed = true; c.watches[w] && !c.held {
		delete(c.watches, w)
		w.to <- wire.Reply{Node: w.node, Response: wire.Response{Status: wire.OK}}
	}
}

// HoldReports delays the nodes' reports of changes until release is called.
func (c *Cluster) HoldReports() (release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = true
	return func() {
		c.mu.Lock()
		c.held = false
		due := slices.DeleteFunc(slices.Collect(maps.Keys(c.watches)), func(w *watch) bool { return !w.changed })
		c.mu.Unlock()
		for _, w := range due {
			c.report(w)
		}
	}
}

// Disconnect ends the watches at a node with an error, as the loss of its connection does.
func (c *Cluster) Disconnect(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for w := range c.watches {
		if w.node == node {
			delete(c.watches, w)
			w.to <- wire.Reply{Node: node, Err: fmt.Errorf("connection reset: %w", wire.ErrNoAnswer)}
		}
	}
}
