package snapshots

import (
	"iter"
	"math/bits"
	"math/rand/v2"
	"slices"
	"sort"

	"ringkv/integration/model/runner"
)

const (
	keys     = 4
	slots    = 3
	maxNodes = 5
	quorum   = 2
	// timeout is the time after which a gateway stops waiting for responses. Most messages take 1 to 3.
	timeout = 100
)

func slotOf(key int) int { return key % slots }

// A nodeSet has a bit for each node.
type nodeSet uint8

func (s nodeSet) has(n *node) bool { return s&n.bit() != 0 }

func (s nodeSet) size() int { return bits.OnesCount8(uint8(s)) }

type event struct {
	at int
	do func()
}

// A world runs the events of one history in true time, which no node or gateway knows.
type world struct {
	*rand.Rand
	without rule
	log     runner.Log
	reached *tally

	now    int
	events []event // the next one is the last
	lastID int
	// isCalm says that no more messages are late or lost.
	isCalm bool

	nodes []*node
	// replicas has the replica sets of each slot, by epoch.
	replicas [slots][]nodeSet
	// committed has the decisions of transactions, which are linearizable registers. An abort is false.
	committed map[int]bool

	postponed []*postponed

	history
}

// A postponed event waits for a step of a list, since few random times would fall between two of those.
type postponed struct {
	key    int
	do     func()
	isDone bool
}

// anyKey selects the postponed events of all keys.
const anyKey = -1

// postpone runs do after a delay at the latest.
func (w *world) postpone(key, delay int, do func()) {
	p := &postponed{key: key, do: do}
	w.postponed = append(w.postponed, p)
	w.after(delay, p.run)
}

func (p *postponed) run() {
	if !p.isDone {
		p.isDone = true
		p.do()
	}
}

// provoke runs some of the postponed events of a key soon.
func (w *world) provoke(key int) {
	for _, p := range w.postponed {
		if (key == anyKey || key == p.key) && !w.oneIn(4) {
			w.after(w.IntN(timeout/5), p.run)
		}
	}
}

func newWorld(seed int, without rule, log runner.Log, reached *tally) *world {
	return &world{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), without: without, log: log, reached: reached, committed: map[int]bool{}}
}

func (w *world) addNodes(count int) {
	for id := range count {
		n := &node{w: w, id: id}
		n.restart()
		w.nodes = append(w.nodes, n)
	}
}

func (w *world) has(r rule) bool { return w.without != r }

func (w *world) oneIn(n int) bool { return w.IntN(n) == 0 }

func (w *world) newID() int {
	w.lastID++
	return w.lastID
}

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		w.log("%4d "+format, append([]any{w.now}, args...)...)
	}
}

// members returns the nodes of a set in a random order.
func (w *world) members(set nodeSet) []*node {
	nodes := make([]*node, 0, len(w.nodes))
	for _, n := range w.nodes {
		if set.has(n) {
			nodes = append(nodes, n)
		}
	}
	w.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

func (w *world) allNodes() nodeSet { return 1<<len(w.nodes) - 1 }

// latestSet returns the latest epoch of a key's slot, and its replicas.
func (w *world) latestSet(key int) (epoch int, set nodeSet) {
	sets := w.replicas[slotOf(key)]
	return len(sets) - 1, sets[len(sets)-1]
}

// after runs do after a delay, behind the events that are due by then.
func (w *world) after(delay int, do func()) {
	at := w.now + delay
	w.events = slices.Insert(w.events, sort.Search(len(w.events), func(i int) bool { return w.events[i].at <= at }), event{at, do})
}

func (w *world) run() {
	for len(w.events) > 0 {
		next := w.events[len(w.events)-1]
		w.events = w.events[:len(w.events)-1]
		w.now = next.at
		before := w.tick()
		next.do()
		w.observe(before)
	}
}

// delay returns the time of a message, or of a step in a node. One in so many stalls.
func (w *world) delay(stalls int) int {
	if !w.isCalm && w.oneIn(stalls) {
		return w.IntN(1 + w.IntN(3*timeout/2))
	}
	return 1 + w.IntN(3)
}

// A gateway is a process with a clock of its own.
type gateway struct {
	*world
	skew            int
	suspend, resume func()
	stalls          int     // see world.delay
	cutOff          nodeSet // nodes that get no message of this gateway
	slow            nodeSet // nodes that the passes of its lists reach late

	script script
}

// start runs a gateway as a coroutine, after a delay.
func (w *world) start(delay int, run func(*gateway)) {
	g := &gateway{world: w, skew: w.IntN(timeout), stalls: 4 << w.IntN(5)}
	if !w.isCalm && w.oneIn(4) {
		g.cutOff = 1 << w.IntN(len(w.nodes))
	}
	next, _ := iter.Pull(func(yield func(struct{}) bool) { // it runs to its end
		g.suspend = func() { yield(struct{}{}) }
		run(g)
	})
	g.resume = func() { next() }
	w.after(delay, g.resume)
}

func (g *gateway) sleep(d int) {
	g.after(d, g.resume)
	g.suspend()
}

// stamp returns a new version above another. It is even, so the next number is free for a transaction's commit.
func (g *gateway) stamp(above int) int {
	const perTick = 1 << 12
	return max(g.now+g.skew, above/perTick+1)*perTick + 2*g.newID()%perTick
}

// send has a node do something, unless the message is lost or the node is down.
func (g *gateway) send(n *node, do func()) {
	if g.cutOff.has(n) || (!g.isCalm && g.oneIn(40)) {
		return
	}
	g.after(g.delay(g.stalls), func() {
		if !n.isDown {
			do()
		}
	})
}

// responses has the first response of each node in from.
type responses[R any] struct {
	from nodeSet
	of   [maxNodes]R
}

// collect calls ask for each node of a set, and returns the responses once they are enough, or after the timeout.
func collect[R any](g *gateway, set nodeSet, isEnough func(*responses[R]) bool, ask func(n *node, receive func(R))) *responses[R] {
	got := new(responses[R])
	isOver := false
	end := func() {
		if !isOver {
			isOver = true
			g.resume()
		}
	}
	for _, n := range g.members(set) {
		ask(n, func(r R) {
			if isOver || got.from.has(n) {
				return
			}
			got.from |= n.bit()
			got.of[n.id] = r
			if got.from == set || isEnough(got) {
				end()
			}
		})
	}
	g.after(timeout, end)
	g.suspend()
	return got
}

// call sends a request to a set of nodes, and returns the first so many responses, or nil.
func call[R any](g *gateway, set nodeSet, need int, handle func(n *node, respond func(R))) []R {
	got := collect(g, set, func(got *responses[R]) bool { return got.from.size() >= need }, func(n *node, receive func(R)) {
		g.send(n, func() {
			handle(n, func(r R) { g.after(g.delay(4*g.stalls), func() { receive(r) }) })
		})
	})
	if got.from.size() < need {
		return nil
	}
	all := make([]R, 0, need)
	for _, n := range g.nodes {
		if got.from.has(n) {
			all = append(all, got.of[n.id])
		}
	}
	return all
}
