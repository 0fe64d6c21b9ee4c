package model

import (
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

// A world is some nodes and gateways, the key k, and the messages between them. In each step it
// lets one random thing happen.
type world struct {
	rng     *rand.Rand
	without rule
	log     func(format string, args ...any) // nil for none

	nodes    []node
	gateways []gateway
	sets     []set // the replica set of each epoch
	latest   int   // the latest epoch that anybody can know of
	net      []message
	clients  []*client
	now      int64

	newest int // percentage of messages that overtake older ones
	faults bool
	older  set // nodes without the rule sameIndexRefused
	scene
	lost    bool       // a disk was lost; no more than one is
	collect *coroutine // of tombstones; nil if none was
	stop    func()     // ends it

	dropsBallots bool // plain writes drop ballots, and raise the fence for that
	dropped      int  // how many ballots they have dropped

	anyDates bool   // gateways date ballots and writes ahead at will
	redated  uint64 // how many they have dated so

	freeWriteBacks bool // write-backs ignore volatile promises, as repairs do
	batched        batchCounts
	gaps           []gap
	filledGap      error

	traced [3]int // by lineage.Outcome: the writes of which only the replicas' reports could tell
}

// A scene makes some things frequent. Rare mistakes need much of what they are about.
type scene struct {
	races      bool // writers begin close together, and think early that replicas are slow
	restarts   bool // nodes restart at once
	moves      bool // there are several epochs
	deletes    bool // writers delete, and tombstones are collected early
	stalls     bool // some messages wait for long, and replicas copy from each other early
	collisions bool // gateways often pick the same time, and the rules for that apply
	calm       bool // no message is lost, and there is no restart, second epoch or collection
	batches    bool // most compare-and-sets begin with a volatile prepare, and the rules for that apply
	crashes    bool // gateways often die when they have sent a value to one replica
}

// scenes are played in turn: a seed's remainder chooses one.
var scenes = [...]scene{{}, {}, {races: true, stalls: true}, {races: true}, {races: true, restarts: true},
	{races: true, moves: true}, {races: true, deletes: true}, {restarts: true, stalls: true}}

// A message is a request on its way, or its reply.
type message struct {
	op       *operation // who asks; nil if that is a node
	asker    int
	node     int // who is asked
	round    int
	request  *request
	answered bool
	reply    reply
	stalled  int // so many more times it stays where it is, when its turn comes
}

// A coroutine goes on until it waits, each time it is called.
type coroutine func() (struct{}, bool)

func start(f func(wait func() bool)) (coroutine, func()) {
	return iter.Pull(func(yield func(struct{}) bool) {
		f(func() bool { return yield(struct{}{}) })
	})
}

// A client sends one request, and notes what it sees.
type client struct {
	operation
	noted    oracle.Op
	read     value // what a read has returned
	askFirst bool
	deletes  bool // a compare-and-set that deletes k
	resume   coroutine
	stop     func()
}

// play plays one history, and returns an error if clients can tell that k has several copies.
func play(seed int, without rule, log func(string, ...any)) error {
	w := newWorld(seed, scenes[seed%len(scenes)])
	w.without, w.log = without, log
	w.run()
	return w.check()
}

func newWorld(seed int, s scene) *world {
	rng := rand.New(rand.NewPCG(uint64(seed), 1))
	w := &world{rng: rng, scene: s, nodes: make([]node, 3+rng.IntN(3))}
	w.newest, w.faults = 30*rng.IntN(4), rng.IntN(2) == 0 && !s.calm
	epochs := 1 + rng.IntN(1+rng.IntN(5))
	switch {
	case s.moves && s.batches:
		epochs += 2
	case s.moves:
		epochs++
	case s != scene{}:
		epochs = 1
	}
	for range epochs {
		var replicas set
		for size := 3 + rng.IntN(4)/3; replicas.size() < min(size, len(w.nodes)); {
			replicas |= 1 << rng.IntN(len(w.nodes))
		}
		w.sets = append(w.sets, replicas)
	}
	w.found()
	for id := 1; id <= 3; id++ { // 0 is for watermarks: no two versions are the same
		w.gateways = append(w.gateways, gateway{id: id, clock: uint64(rng.IntN(60))})
	}
	return w
}

// found starts all nodes. The replicas of epoch 0 are in sync.
func (w *world) found() {
	for id := range w.nodes {
		w.nodes[id] = node{id: id, up: true, disk: empty, acceptedIn: none}
		if w.sets[0].has(id) {
			w.nodes[id].disk = disk{history: 1}
		}
	}
}

// run lets clients send their requests.
func (w *world) run() {
	rng := w.rng
	kinds := []oracle.Kind{oracle.Put, oracle.Get}
	for kind := oracle.Put; kind <= oracle.Cas; kind++ {
		for range rng.IntN(4) {
			kinds = append(kinds, kind)
		}
	}
	pause := []int{2, 8, 20, 40}[rng.IntN(4)]
	if w.races {
		kinds, pause = append(kinds, oracle.Put, oracle.Cas, oracle.Cas), 4+pause/2
	}
	if w.batches {
		kinds = append(kinds, oracle.Cas, oracle.Cas, oracle.Get)
		pause *= 1 + rng.IntN(3)
	}
	if w.deletes {
		kinds = append(kinds, oracle.Delete, oracle.Delete)
	}
	steps := 200 + rng.IntN(600)
	if w.stalls {
		steps *= 2
	}
	for range steps {
		if len(w.clients) < 8 && rng.IntN(pause) == 0 {
			w.begin(kinds[rng.IntN(len(kinds))])
		}
		w.step()
	}
}

// check ends the history, and judges it.
func (w *world) check() error {
	err := w.heal()
	if w.stop != nil {
		w.stop()
	}
	var ops []oracle.Op
	for _, c := range w.clients {
		c.stop()
		op := c.noted
		if c.deletes && (op.Found || op.Outcome != oracle.OK) { // the oracle knows no conditional one
			op.Kind, op.Value = oracle.Delete, ""
		}
		ops = append(ops, op)
	}
	return errors.Join(err, oracle.CheckLinear(ops, time.Minute))
}

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		w.log(format, args...)
	}
}

// begin starts a request of a new client.
func (w *world) begin(kind oracle.Kind) *client {
	c := w.newClient(oracle.Op{Kind: kind}, &w.gateways[w.rng.IntN(3)])
	c.askFirst = kind == oracle.Delete || w.rng.IntN(2) == 0
	switch kind {
	case oracle.Cas: // wants what another client knows
		other := w.clients[w.rng.IntN(len(w.clients))].noted
		if c.noted.Absent = other.Kind == oracle.Cas || other.Value == ""; !c.noted.Absent {
			c.noted.Wanted = other.Value
			c.deletes = w.deletes && w.rng.IntN(2) == 0
		}
		c.inBatch = w.batches && w.rng.IntN(4) > 0
		if c.inBatch { // more often right than another client
			c.noted.Wanted = w.nodes[w.rng.IntN(len(w.nodes))].value.text
			c.noted.Absent = c.noted.Wanted == ""
			c.deletes = c.deletes && !c.noted.Absent
		}
		fallthrough
	case oracle.Put:
		c.noted.Value = fmt.Sprint("v", len(w.clients))
	}
	c.begin()
	return c
}

// newClient adds a client that is about to send op to a gateway.
func (w *world) newClient(op oracle.Op, g *gateway) *client {
	w.now++
	op.Client, op.Key = len(w.clients), "k"
	if w.batches { // the oracle judges only ten clients, so one that has its response sends the next request
		op.Client = bits.TrailingZeros16(^uint16(w.waiting()))
	}
	op.Call, op.Return = w.now, oracle.Never
	c := &client{noted: op, w: w, gateway: g, epoch: g.epoch}
	w.clients = append(w.clients, c)
	return c
}

// waiting returns the numbers of the clients that have no response yet.
func (w *world) waiting() (numbers set) {
	for _, c := range w.clients {
		if c.noted.Outcome != oracle.OK {
			numbers |= 1 << c.noted.Client
		}
	}
	return numbers
}

func (c *client) begin() {
	c.resume, c.stop = start(func(wait func() bool) {
		c.wait = wait
		c.run()
	})
	c.resume()
}

func (c *client) run() {
	var r result
	switch op := &c.noted; op.Kind {
	case oracle.Get:
		var v value
		if v, r = c.get(); r == committed {
			op.Value, op.Found, c.read = v.text, v.text != "", v
		}
	case oracle.Cas:
		var before value
		before, r = c.change(func(v value) value {
			if v.text == op.Wanted && c.deletes {
				v.text = ""
			} else if v.text == op.Wanted {
				v.text = op.Value
			}
			return v
		})
		op.Found = before.text == op.Wanted
	default:
		r = c.put(op.Value, c.askFirst)
	}
	if r == committed {
		c.w.now++
		c.noted.Outcome, c.noted.Return = oracle.OK, c.w.now
	} else if r == unseen {
		c.noted.Outcome = oracle.Failed
	}
	c.w.logf("%v", c.noted)
}

// tell gives a client's operation a reply.
func (c *client) tell(m message) {
	c.reply = m
	c.resume()
}

// step lets one thing happen.
func (w *world) step() {
	rng := w.rng
	n := &w.nodes[rng.IntN(len(w.nodes))]
	if w.batches && w.stepBatches(n) {
		return
	}
	inSync := n.up && n.inSync != none && n.inSync == n.epoch
	switch x := rng.IntN(100); {
	case x < 5 && w.restarts && n.up:
		n.restart(w)
	case x < 5 && w.deletes && inSync:
		w.collectSome(n)
	case x < 10 && w.stalls && inSync:
		if other := &w.nodes[rng.IntN(len(w.nodes))]; other.inSync == n.epoch && other.epoch == n.epoch {
			v, _ := other.seen()
			n.repair(v, other.ballot, w)
		}
	case x < 72 && len(w.net) > 0:
		i := rng.IntN(len(w.net))
		if rng.IntN(100) < w.newest {
			i = len(w.net) - 1 - rng.IntN(min(len(w.net), 3))
		}
		if m := &w.net[i]; w.stalls && m.stalled == 0 && rng.IntN(5) == 0 {
			m.stalled = rng.IntN(60)
		}
		if w.net[i].stalled > 0 {
			w.net[i].stalled--
		} else if w.faults && rng.IntN(12) == 0 {
			w.net = slices.Delete(w.net, i, i+1)
		} else {
			w.deliver(i)
		}
	case x < 74 && (!w.moves || rng.IntN(2) == 0):
		w.latest = min(w.latest+1, len(w.sets)-1)
	case x < 77:
		w.learn(n, rng.IntN(w.latest+1))
	case x < 79:
		g := &w.gateways[rng.IntN(3)]
		g.epoch = max(g.epoch, rng.IntN(w.latest+1))
	case x < 84 && (!inSync || rng.IntN(20) == 0):
		w.exchange(n, rng.IntN(len(w.nodes)))
	case x < 87 && n.up:
		n.settle()
	case x < 88 && n.up:
		n.leave(w)
	case x < 89 && w.faults && !n.lost:
		if n.up = !n.up; n.up {
			n.restart(w)
		}
	case x < 90 && w.faults && !w.lost && rng.IntN(3) == 0:
		w.lost = true
		n.disk, n.memory = empty, memory{acceptedIn: none}
		n.lost, n.up = w.without != newDiskNewNode, w.without == newDiskNewNode
	case x < 93 && w.collect != nil:
		for range 4 {
			(*w.collect)()
		}
	case x < 94 && inSync && n.value.text == "" && rng.IntN(3) == 0 && !w.calm:
		w.beginCollection(n)
	case x >= 94 && len(w.clients) > 0:
		if c := w.clients[rng.IntN(len(w.clients))]; rng.IntN(4) == 0 || (w.races && rng.IntN(2) == 0) {
			c.tell(message{reply: reply{status: slow}})
		} else {
			c.sendTo(n.id)
		}
	}
}

// beginCollection stops the collection that is under way, and begins another. As on real nodes, the
// watermark is the version or the ballot of a tombstone, which may be another key's.
func (w *world) beginCollection(n *node) {
	if w.stop != nil {
		w.stop()
	}
	epoch, upTo := n.epoch, record.Version{HLC: n.value.version.HLC + uint64(w.rng.IntN(20))}
	if n.value.text == "" && w.rng.IntN(3) == 0 {
		upTo = later(n.value.version, n.ballot)
	}
	next, stop := start(func(wait func() bool) { w.collectTombstones(epoch, upTo, wait) })
	w.collect, w.stop = &next, stop
}

// collectSome takes a collection a few steps further, or begins one.
func (w *world) collectSome(n *node) {
	if w.collect == nil {
		w.beginCollection(n)
	}
	for range 6 {
		if _, more := (*w.collect)(); !more {
			w.collect = nil
			return
		}
	}
}

// deliver brings one message to where it goes.
func (w *world) deliver(i int) {
	m := w.net[i]
	w.net[i] = w.net[len(w.net)-1]
	w.net = w.net[:len(w.net)-1]
	n := &w.nodes[m.node]
	switch {
	case !m.answered && n.up:
		if m.reply, m.answered = n.serve(m.request, w); !m.answered {
			w.exchange(n, w.rng.IntN(len(w.nodes))) // the request waits for that
		} else if q := m.request; w.log != nil {
			w.logf("%c, epoch %d: %s %q at %d -> %s; holds %q at %d, ballot %d",
				'A'+n.id, q.epoch, q.kind, q.value.text, q.value.version.HLC,
				m.reply.status, n.value.text, n.value.version.HLC, n.ballot.HLC)
		}
		w.net = append(w.net, m)
	case m.answered && m.op == nil:
		w.handedOver(&w.nodes[m.asker], m)
	case m.answered && m.round == m.op.round:
		for _, c := range w.clients {
			if &c.operation == m.op {
				c.tell(m)
			}
		}
	}
}

// exchange lets a replica ask another node for what it has, and see whether it has heard enough.
func (w *world) exchange(n *node, other int) {
	if !n.up || n.epoch == none || !w.sets[n.epoch].has(n.id) {
		return
	}
	if other != n.id {
		q := &request{kind: handOver, epoch: n.epoch}
		w.net = append(w.net, message{asker: n.id, node: other, request: q})
	}
	// The handoff of the slot passes k again, and may hear other nodes than that of the key did.
	if n.inSync != n.epoch && (!n.caughtUp || w.batches) {
		n.catchUp(w)
	}
}

func (w *world) handedOver(n *node, m message) {
	switch {
	case m.reply.status == oldEpoch:
		w.learn(n, m.reply.epoch)
	case !n.up || m.request.epoch != n.epoch:
	case n.inSync != n.epoch, w.without == handoffEnds:
		if n.answers == nil {
			n.answers = map[int]disk{}
		}
		n.answers[m.node] = m.reply.disk
	case m.reply.disk.inSync == n.epoch: // anti-entropy
		v, _ := m.reply.disk.seen()
		n.repair(v, m.reply.disk.ballot, w)
	}
}

// learn tells a node of an epoch.
func (w *world) learn(n *node, epoch int) {
	if n.up && epoch > n.epoch {
		n.promise(epoch, w)
	}
}

// collectTombstones removes tombstones up to a version. It can stop at any point. First, all
// replicas refuse older writes. Then all get the newest of what they hold. Then they forget it.
func (w *world) collectTombstones(epoch int, upTo record.Version, wait func() bool) {
	all := func(step func(n *node)) bool {
		for id := range w.nodes {
			n := &w.nodes[id]
			for w.sets[epoch].has(id) && !(n.up && n.inSync == epoch && n.epoch == epoch) {
				if !wait() {
					return false
				}
			}
			if w.sets[epoch].has(id) {
				step(n)
			}
			if !wait() {
				return false
			}
		}
		return true
	}
	var newest value
	var ballot record.Version // of the replica that holds newest
	fence := func(n *node) {
		if w.without != fenceFirst {
			n.fence = later(n.fence, upTo)
		}
		if !n.value.version.After(upTo) && n.value.version.After(newest.version) {
			newest, ballot = n.value, n.ballot
		}
	}
	level := func(n *node) {
		if w.without != allHoldTheSame {
			n.repair(newest, ballot, w)
		}
	}
	_ = all(fence) && all(level) && all(func(n *node) { n.collected(upTo) })
}

// heal ends all faults. Then a read must end.
func (w *world) heal() error {
	w.latest = len(w.sets) - 1
	w.crashes = false
	for id := range w.nodes {
		if n := &w.nodes[id]; !n.lost {
			if !n.up {
				n.restart(w)
			}
			w.learn(n, w.latest)
		}
	}
	for _, c := range w.clients {
		c.stop()
	}
	last := w.begin(oracle.Get)
	for round := 0; last.noted.Outcome != oracle.OK; round++ {
		if round == 300 {
			return errors.New("all faults are over, and a read doesn't end")
		}
		for id := range w.nodes {
			w.exchange(&w.nodes[id], w.rng.IntN(len(w.nodes)))
			w.nodes[id].settle()
			last.sendTo(id)
		}
		if round%10 == 9 {
			last.tell(message{reply: reply{status: slow}})
		}
		for range len(w.net) {
			w.deliver(w.rng.IntN(len(w.net)))
		}
	}
	return nil
}
