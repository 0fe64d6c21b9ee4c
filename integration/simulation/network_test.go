package simulation

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"ringkv/hashring/membership"
	"ringkv/hashring/protocol/wire"
)

// A network carries messages between machines: each at most once, late, out of order, or never.
type network struct {
	w *world

	awaited  atomic.Int64 // hedges that were put off for a large answer
	cached   atomic.Int64 // values that nodes have left out, since the gateway had them
	scanned  atomic.Int64 // records that nodes have sent for prefills
	collided atomic.Int64 // writes that asked first, and were rejected for a later version with their index

	snapshotPages, mergedPages atomic.Int64 // see snapshotEffort

	mu      sync.Mutex // guards the rest
	noisy   bool       // all messages but those of Consul suffer what the plan says
	links   map[[2]string]*link
	rngs    map[subject]*rand.Rand
	hosts   map[string]*host // by address
	had     [3]int           // refused writes, by wire.Had
	summed  int              // answers to lists in which sums stand for tombstones
	refused [2]string        // a machine, and the key whose messages it can't send
	stage   *stage           // nil unless a race is being staged
}

// A host is a process that serves at an address.
type host struct {
	by      *process
	handler server
	source  *membership.Source
}

// refuses reports whether the handshake with a caller would fail, since that is of another cluster.
func (h *host) refuses(caller *peers) bool {
	asker, _ := caller.source.Cluster()
	own, known := h.source.Cluster()
	return asker != "" && (!known || (own != "" && own != asker))
}

// A server is what answers on a node.
type server interface {
	wire.Handler
	wire.Watcher
}

// A subject is what one machine tells another about: a key, or a slot. Each has a random generator
// of its own. A list reads several keys at once, say, and Go may begin with any of them. So may it
// with several lists and watches of one prefix, which differ in the other fields.
type subject struct {
	from, to, key string
	slot          int
	op            wire.Op
	separator     string
	headOnly      bool
}

// A link is one direction between two machines, and how it treats messages.
type link struct {
	cut   bool          // messages are lost,
	known bool          // and senders notice at once
	lose  float64       // the share that is lost, 0 to 1
	slow  time.Duration // mean of what is added to the time that a message takes
	// firewall drops requests. Answers pass, since the other side has opened their connection.
	firewall bool
}

func newNetwork(w *world) *network {
	return &network{w: w, links: map[[2]string]*link{}, rngs: map[subject]*rand.Rand{},
		hosts: map[string]*host{}}
}

// linkLocked returns the link from one machine to another.
func (n *network) linkLocked(from, to string) *link {
	l := n.links[[2]string{from, to}]
	if l == nil {
		l = new(link)
		n.links[[2]string{from, to}] = l
	}
	return l
}

func (n *network) randomLocked(s subject) *rand.Rand {
	if n.rngs[s] == nil {
		n.rngs[s] = n.w.random(fmt.Sprint("link ", s))
	}
	return n.rngs[s]
}

// set changes how the link treats messages from now on.
func (n *network) set(from, to string, change func(*link)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n.linkLocked(from, to))
}

// heal makes all links good ones.
func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.links {
		*l = link{}
	}
	n.noisy, n.refused = false, [2]string{}
}

// refuse lets a machine's messages about a key fail at once, until heal.
func (n *network) refuse(from, key string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refused = [2]string{from, key}
}

// makeNoise lets messages suffer what the plan says.
func (n *network) makeNoise() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noisy = true
}

// travel says how long a message takes from one machine to another, and whether it arrives at all.
// If cut is true, its sender knows that there is no connection.
func (n *network) travel(s subject) (d time.Duration, arrives, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l, rng := n.linkLocked(s.from, s.to), n.randomLocked(s)
	slow, lose := l.slow, l.lose
	if n.noisy && s.from != "consul" && s.to != "consul" {
		slow, lose = slow+n.w.plan.slow, max(lose, n.w.plan.lose)
		if rng.Float64() < n.w.plan.late {
			slow += time.Second
		}
	}
	d = 50*time.Microsecond + exponential(rng, 300*time.Microsecond+slow) + n.w.plan.roundTrip(s.from, s.to)/2
	if n.refused == [2]string{s.from, s.key} {
		return d, false, true
	}
	return d, !l.cut && rng.Float64() >= lose, l.cut && l.known
}

// bulk says how much longer a page of a slot takes.
func (n *network) bulk(s subject) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return exponential(n.randomLocked(s), n.w.plan.bulk)
}

// connects reports whether one machine can connect to another. TCP repeats a lost packet, so it
// takes two losses to prevent that.
func (n *network) connects(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	rng := n.randomLocked(subject{from: from, to: to})
	for _, l := range []*link{n.linkLocked(from, to), n.linkLocked(to, from)} {
		if l.cut || (l.lose > 0 && rng.Float64() < l.lose*l.lose) {
			return false
		}
	}
	return !n.linkLocked(from, to).firewall
}

func exponential(rng *rand.Rand, mean time.Duration) time.Duration {
	return time.Duration(rng.ExpFloat64() * float64(mean))
}

// serve lets a process answer at an address, in place of whoever did before.
func (n *network) serve(addr string, by *process, handler server, source *membership.Source) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr] = &host{by, handler, source}
}

// at returns who answers at addr; nil for nobody.
func (n *network) at(addr string) *host {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.hosts[addr]; h != nil && h.by.alive() {
		return h
	}
	return nil
}

// peers carries the requests of one process. It is what wire.Pool is to a real one.
type peers struct {
	by   *process
	here wire.Handler // this node's own replica; nil for a gateway
	// source says which cluster the process belongs to.
	source *membership.Source

	mu       sync.Mutex // guards the rest
	silent   map[string]bool
	watched  map[string]time.Time // when the last watch arrives at each node
	contacts map[string]contact   // see Unheard
	arriving map[string]int       // large answers that are arriving from each node
	onStop   func(node string, stop wire.Stop)
}

func newPeers(by *process) *peers {
	return &peers{by: by, silent: map[string]bool{}, watched: map[string]time.Time{},
		contacts: map[string]contact{}, arriving: map[string]int{}}
}

// Silent implements coordinator.Peers.
func (p *peers) Silent(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silent[node]
}

// OnStop has note called with the stop in each answer, however late that is, as wire.Pool does.
func (p *peers) OnStop(note func(node string, stop wire.Stop)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.onStop = note
}

func (p *peers) noteStops(node string, resp *wire.Response) {
	p.mu.Lock()
	note := p.onStop
	p.mu.Unlock()
	for stop := range resp.Stops() {
		if note != nil {
			note(node, stop)
		}
	}
}

func (p *peers) hear(node string, silent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent[node] = silent
}

// partsOf returns the parts of a batch, or else the request itself.
func partsOf(req *wire.Request) []*wire.Request {
	if req.Op.IsBatch() {
		return req.Parts
	}
	return []*wire.Request{req}
}

// Send implements coordinator.Peers and replica.Peers.
func (p *peers) Send(node, addr string, req *wire.Request, until time.Time, to chan<- wire.Reply) {
	p.by.m.w.sendingBatch(req)
	p.by.m.w.deletions.note(p.by, req)
	for _, part := range partsOf(req) {
		p.by.m.w.sending(&part.Record)
		p.by.m.w.writes.note(p.by, part)
	}
	if p.here != nil && node == p.by.m.name {
		p.here.Handle(req, func(resp wire.Response) {
			to <- wire.Reply{Node: node, Response: resp}
		})
		return
	}
	req = p.by.m.w.node(node).withinCapacity(req)
	if p.by.m.w.seed%2 == 0 {
		req = summingAll(req)
	}
	if sends := p.by.m.w.sends; sends != nil {
		for _, part := range partsOf(req) {
			sends(p.by.m, part)
		}
	}
	p.await(node, addr)
	c := &call{p: p, net: p.by.m.w.net, node: node, addr: addr, req: req, to: to}
	// A little before the deadline, as nothing else happens at that very moment then.
	left, over := time.Until(until), c.timedOut
	if req.Op == wire.OpWatch {
		left, over = pingEvery, c.ping
	}
	c.net.mu.Lock()
	rng := c.net.randomLocked(c.there())
	c.apart = time.Duration(rng.Int64N(int64(50 * time.Microsecond)))
	c.net.mu.Unlock()
	c.mu.Lock() // the timer may go off before late is set
	c.late = time.AfterFunc(left-c.apart, over)
	c.mu.Unlock()
	p.by.m.whenAwake(c.leave)
}

// A call is one request on its way, and its answer.
type call struct {
	p          *peers
	net        *network
	node, addr string
	req        *wire.Request
	to         chan<- wire.Reply
	once       sync.Once
	apart      time.Duration // what keeps it apart from what happens at the same moment

	mu     sync.Mutex // guards the rest
	late   *time.Timer
	lost   bool   // the request or its answer
	missed int    // pings of a watch, the last ones
	forget func() // ends a watch at its node
}

func (c *call) there() subject {
	s := subject{from: c.p.by.m.name, to: c.node, key: c.req.Key, slot: c.req.Slot}
	if c.req.Op == wire.OpList || c.req.Op == wire.OpWatch {
		s.op, s.separator, s.headOnly = c.req.Op, c.req.List.Separator, c.req.HeadOnly
	}
	return s
}

func (c *call) back() subject {
	s := c.there()
	s.from, s.to = s.to, s.from
	return s
}

// settle gives the sender its one reply.
func (c *call) settle(r wire.Reply) {
	c.once.Do(func() {
		c.mu.Lock()
		c.late.Stop()
		forget := c.forget
		c.mu.Unlock()
		if forget != nil {
			forget()
		}
		if c.p.hear(c.node, r.Err != nil); r.Err == nil {
			c.p.heardFrom(c.node)
		}
		r.Node = c.node
		c.to <- r
	})
}

func (c *call) timedOut() {
	c.settle(wire.Reply{Err: fmt.Errorf("timed out: %w", wire.ErrNoAnswer)})
}

func (c *call) refused() {
	c.settle(wire.Reply{Err: fmt.Errorf("refused the connection: %w", wire.ErrNotSent)})
}

// leave puts the request on its way.
func (c *call) leave() {
	from := c.p.by
	if !from.alive() {
		c.refused()
		return
	}
	if c.net.holdsBack(c) {
		return
	}
	d, arrives, cut := c.net.travel(c.there())
	if c.req.Op == wire.OpCopy || c.req.Op == wire.OpScan || (c.req.Op == wire.OpHandoff && c.req.Key == "") {
		d += c.net.bulk(c.there())
	}
	d = c.p.inOrder(c, d)
	switch there, _ := c.net.between(from.m.name, c.node); {
	case cut:
		time.AfterFunc(d, c.refused)
	case !arrives || there.firewall:
		time.AfterFunc(d, func() { c.lose(from.m.name, c.node, nil) })
	default:
		time.AfterFunc(d, c.arrive)
	}
}

// lose notes that the request or its answer doesn't arrive.
func (c *call) lose(from, to string, resp *wire.Response) {
	c.p.by.m.w.trace.message("lost on the way to", from, to, c.req, resp)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost = true
}

// arrive hands the request to whoever is there.
func (c *call) arrive() {
	h := c.net.at(c.addr)
	if h == nil || h.by.m.name != c.node || h.refuses(c.p) {
		c.refused()
		return
	}
	if c.req.Op == wire.OpWatch {
		c.watch(h)
		return
	}
	h.by.m.whenAwake(func() {
		if !h.by.alive() {
			return
		}
		h.by.m.w.trace.message("asks", c.p.by.m.name, c.node, c.req, nil)
		h.by.m.w.overhear(c.p.by.m.name, c.req)
		if h.by.m.w.node(c.node).rejects(c.req) || h.by.m.w.missesAmendment(c.node, c.req) {
			c.answer(h, wire.Response{Status: wire.Overloaded})
			return
		}
		h.handler.Handle(c.req, func(resp wire.Response) {
			h.by.m.whenAwake(func() { c.answer(h, resp) })
		})
	})
}

func (n *network) countRefused(had wire.Held) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.had[had]++
}

func (n *network) countSummed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.summed++
}

// answer sends the answer back.
func (c *call) answer(h *host, resp wire.Response) {
	if !h.by.alive() {
		return
	}
	if c.req.Op == wire.OpWrite && resp.Status == wire.Rejected {
		c.net.countRefused(resp.EverHeld)
		if v := c.req.Record.Version; c.req.AskedFirst && resp.Version.HLC == v.HLC && resp.Version.After(v) {
			c.net.collided.Add(1)
		}
	}
	if c.req.Op == wire.OpScan && resp.Report != nil {
		c.net.scanned.Add(int64(len(resp.Report.Records)))
	}
	c.net.countSnapshotPage(c.req, &resp)
	h.by.m.w.countParts(c.req, &resp)
	h.by.m.w.countCachedValue(c.req, &resp)
	if resp.Report != nil && len(resp.Report.Sums) > 0 {
		c.net.countSummed()
	}
	d, arrives, _ := c.net.travel(c.back())
	h.by.m.w.trace.message("answers", c.node, c.p.by.m.name, c.req, &resp)
	if !arrives {
		c.lose(c.node, c.p.by.m.name, &resp)
		return
	}
	transfer := c.transferTime(&resp)
	time.AfterFunc(d, func() { c.receive(resp, transfer) })
}
