package coordinator_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/placement"
	"ringkv/hashring/placement/placementtest"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
	"ringkv/node/handoff"
	"ringkv/node/replica"
	"ringkv/node/store"
	"ringkv/node/store/jsonstore"
)

// A cluster is real replicas and coordinators with a network between them that a test can disturb.
// It lives in a synctest bubble, so its time is fake.
type cluster struct {
	values sync.Map // that were ever sent, by the version by which clients know them
	t      *testing.T
	ids    []string
	nodes  map[string]*testNode
	doc    *placement.Document
	view   atomic.Pointer[placement.View] // the newest, for all who have none of their own
	moves  moves

	scansFail atomic.Bool // delays a new replica, which tries again before it copies slot by slot

	mu          sync.Mutex // guards rng and fixedRandom
	rng         *rand.Rand
	fixedRandom float64 // if it isn't 0, coordinators get it in place of random numbers

	messages inFlight
}

// A testNode is one node and how the network treats it.
type testNode struct {
	id    string
	clock *testClock
	view  atomic.Pointer[placement.View] // nil: the cluster's
	wake  chan struct{}                  // has Settle look at the view

	store store.Store // changed while the node is down
	disk  int         // so many were wiped before this one

	mu      sync.Mutex // guards the rest
	replica wire.Handler
	real    *replica.Replica
	stop    func()
	down    bool          // refuses connections
	mute    bool          // its answers are lost
	deaf    bool          // requests to it are lost
	delay   time.Duration // of each message, besides the network's own
	silent  bool          // what Silent says of it
	life    int           // counts restarts: answers of an earlier life are lost
	got     map[wire.Op]int

	awaitedSince time.Time // when it was first asked while mute or deaf; zero while it is neither
}

// versionIn returns the version that a writer makes when d has passed.
func versionIn(d time.Duration, writer uint64) record.Version {
	return record.Version{HLC: uint64(time.Now().Add(d).UnixMilli()) << 11, Writer: writer}
}

type testClock struct{ skew atomic.Int64 }

func (c *testClock) now() time.Time { return time.Now().Add(time.Duration(c.skew.Load())) }

// newCluster starts nodes. One whose ID has a hyphen is in the zone that comes before the hyphen.
func newCluster(t *testing.T, seed uint64, replicas int, ids ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, nodes: map[string]*testNode{}, rng: rand.New(rand.NewPCG(seed, 1))}
	for _, id := range ids {
		c.add(id)
	}
	nodes := c.placed(ids)
	for i := range nodes {
		if zone, _, found := strings.Cut(nodes[i].ID, "-"); found {
			nodes[i].Zone = zone
		}
	}
	doc, err := placement.First(nodes, replicas, "test")
	if err != nil {
		t.Fatal(err)
	}
	c.doc = doc
	c.passing(ids...)
	for _, id := range ids {
		c.start(id)
	}
	t.Cleanup(func() {
		for _, n := range c.nodes { // first, since a handoff keeps sending messages
			n.stop()
		}
		c.messages.Wait()
	})
	return c
}

// add makes a node, which is down.
func (c *cluster) add(id string) {
	c.ids = append(c.ids, id)
	c.nodes[id] = &testNode{id: id, store: jsonstore.InMemory(jsonstore.Options{Manual: true, History: time.Hour, HistoryBytes: 1 << 30}),
		clock: new(testClock), wake: make(chan struct{}, 1), down: true, got: map[wire.Op]int{}}
}

// placed returns the nodes as a placement names them.
func (c *cluster) placed(ids []string) (nodes []placement.Node) {
	for _, id := range ids {
		nodes = append(nodes, placement.Node{ID: id, Weight: 1, Disk: c.nodes[id].diskName()})
	}
	return nodes
}

func (n *testNode) diskName() string { return fmt.Sprint("disk", n.disk) }

// passing makes a view in which just these nodes pass. The others are registered, too.
func (c *cluster) passing(ids ...string) {
	c.t.Helper()
	c.view.Store(c.viewOf(ids))
}

// viewOf returns the view of the present document in which just these nodes pass.
func (c *cluster) viewOf(ids []string) *placement.View {
	c.t.Helper()
	snap := &placement.Snapshot{Changed: time.Now()}
	for _, id := range slices.Sorted(slices.Values(c.ids)) {
		snap.Members = append(snap.Members,
			placement.Member{ID: id, Weight: 1,
				Disk: c.nodes[id].diskName(), Addr: id + ":1", Failing: !slices.Contains(ids, id)})
	}
	view, err := placementtest.NewView(c.doc, snap)
	if err != nil {
		c.t.Fatal(err)
	}
	return view
}

// start starts a node, or starts it again over what its store has kept.
func (c *cluster) start(id string) {
	c.t.Helper()
	n := c.nodes[id]
	view := func() *placement.View {
		if v := n.view.Load(); v != nil {
			return v
		}
		return c.view.Load()
	}
	r, err := replica.New(n.store,
		replica.Options{ID: id, Disk: n.diskName(), Now: n.clock.now, View: view, Peers: c})
	if err != nil {
		c.t.Fatal(err)
	}
	moves := handoff.New(r)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	running.Go(func() { moves.Run(ctx, n.wake) })
	if err := r.Found(ctx, c.view.Load()); err != nil {
		c.t.Fatal(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.replica, n.real, n.down = r, r, false
	n.stop = func() { cancel(); running.Wait() }
}

// kill ends a node: what it was about to answer is lost.
func (c *cluster) kill(id string) {
	n := c.nodes[id]
	n.mu.Lock()
	n.down, n.life = true, n.life+1
	n.mu.Unlock()
	n.stop()
}

func (c *cluster) set(id string, change func(*testNode)) {
	n := c.nodes[id]
	n.mu.Lock()
	defer n.mu.Unlock()
	if change(n); !n.mute && !n.deaf {
		n.awaitedSince = time.Time{}
	}
}

// coordinator returns one whose clock is off by skew.
func (c *cluster) coordinator(
	writer uint64, skew time.Duration, opt coordinator.Options,
) *coordinator.Coordinator {
	c.t.Helper()
	now := func() time.Time { return time.Now().Add(skew) }
	return c.newCoordinator(c.view.Load, c, record.NewClock(now, writer, 5*time.Second), opt)
}

// newCoordinator is coordinator.New with jitter from the cluster's seed.
func (c *cluster) newCoordinator(view func() *placement.View, peers coordinator.Peers, clock *record.Clock,
	opt coordinator.Options) *coordinator.Coordinator {
	c.t.Helper()
	opt.Random = c.random
	co, err := coordinator.New(view, peers, clock, opt)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(co.Close)
	return co
}

func (c *cluster) random() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fixedRandom != 0 {
		return c.fixedRandom
	}
	return c.rng.Float64()
}

// A message is a request on its way to a node.
type message struct {
	*wire.Request
	node     string
	deadline time.Time
	replies  chan<- wire.Reply
}

// answer replies in the node's place.
func (m message) answer(status wire.Status) {
	m.replies <- wire.Reply{Node: m.node, Response: wire.Response{Status: status}}
}

// An interceptor is a network on which a test sees each message first. It may count it, answer it, or have
// the cluster deliver it.
type interceptor struct {
	*cluster
	see func(message)
}

// Send implements coordinator.Peers.
func (i interceptor) Send(id, _ string, req *wire.Request, deadline time.Time, to chan<- wire.Reply) {
	i.see(message{req, id, deadline, to})
}

// intercepted returns a coordinator whose messages go to see.
func (c *cluster) intercepted(writer uint64, opt coordinator.Options, see func(message)) *coordinator.Coordinator {
	c.t.Helper()
	return c.newCoordinator(c.view.Load, interceptor{c, see}, record.NewClock(time.Now, writer, 5*time.Second), opt)
}

func (c *cluster) deliver(m message) { c.Send(m.node, "", m.Request, m.deadline, m.replies) }

// deliverAfter holds a message for a while.
func (c *cluster) deliverAfter(wait time.Duration, m message) {
	c.messages.Go(func() {
		time.Sleep(wait) // fake time
		c.deliver(m)
	})
}

// deliverVia passes the reply on once see has returned.
func (c *cluster) deliverVia(m message, see func(wire.Reply)) {
	via := make(chan wire.Reply, 1)
	c.Send(m.node, "", m.Request, m.deadline, via)
	c.messages.Go(func() {
		reply := <-via
		see(reply)
		m.replies <- reply
	})
}

// Silent implements coordinator.Peers.
func (c *cluster) Silent(id string) bool {
	n := c.nodes[id]
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.silent
}

func (*cluster) RoundTrip(string) time.Duration { return 0 }
func (*cluster) AwaitsLarge(string) bool        { return false }
func (*cluster) OnStop(func(string, wire.Stop)) {}

// Unheard implements coordinator.Peers, as wire.Pool does. A node that is merely slow answers pings.
func (c *cluster) Unheard(id string) time.Duration {
	n := c.nodes[id]
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.down:
		return math.MaxInt64
	case n.awaitedSince.IsZero():
		return 0
	}
	return time.Since(n.awaitedSince)
}

// Send implements coordinator.Peers.
func (c *cluster) Send(
	id, addr string, req *wire.Request, deadline time.Time, to chan<- wire.Reply,
) {
	n := c.nodes[id]
	n.mu.Lock()
	n.got[req.Op]++
	if v := req.Record.Known(); !v.IsZero() {
		c.values.Store(v, string(req.Record.Value))
	}
	if (n.mute || n.deaf) && n.awaitedSince.IsZero() {
		n.awaitedSince = time.Now()
	}
	down := n.down
	n.mu.Unlock()
	if down || (req.Op == wire.OpScan && c.scansFail.Load()) {
		to <- wire.Reply{Node: id, Err: fmt.Errorf("refused the connection: %w", wire.ErrNotSent)}
		return
	}
	var once sync.Once
	reply := func(r wire.Reply) {
		once.Do(func() {
			r.Node = id
			select {
			case to <- r:
			default:
				c.t.Errorf("there is no room for the reply of %s", id)
			}
		})
	}
	late := time.AfterFunc(time.Until(deadline), func() {
		reply(wire.Reply{Err: fmt.Errorf("timed out: %w", wire.ErrNoAnswer)})
	})
	c.messages.Go(func() {
		c.travel(n)
		n.mu.Lock()
		r, lost, life := n.replica, n.down || n.deaf, n.life
		n.mu.Unlock()
		if lost {
			return
		}
		c.messages.Add(1) // until the answer is there, however late
		r.Handle(req, func(resp wire.Response) {
			c.messages.Go(func() {
				defer c.messages.Done()
				c.travel(n)
				n.mu.Lock()
				lost := n.down || n.mute || n.life != life || resp.Status == 0
				n.mu.Unlock()
				if !lost {
					late.Stop()
					reply(wire.Reply{Response: resp})
				}
			})
		})
	})
}

// travel lets a message take its time.
func (c *cluster) travel(n *testNode) {
	c.mu.Lock()
	d := time.Duration(c.rng.ExpFloat64() * float64(400*time.Microsecond))
	c.mu.Unlock()
	n.mu.Lock()
	d += n.delay
	n.mu.Unlock()
	time.Sleep(d) // fake time
}

// slotState says how the node stands to a slot.
func (n *testNode) slotState(slot int) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.real.SlotState(slot)
}
