package deletions

import (
	"iter"
	"math/rand/v2"
	"slices"

	"ringkv/integration/model/runner"
)

// The keys up to lastInFolder are deleted. No client writes quietA and quietB.
const (
	quietA = iota
	quietB
	stored
	fresh // has no value at first
	outside
	keys

	lastInFolder = fresh
)

const (
	nodeCount = 5
	oldValue  = 1
	// writers is the number of versions in one tick of the clocks.
	writers = 1 << 10
	// patience is the number of steps after which a round gives up.
	patience = 150
)

// A rule is one safeguard of the protocol.
type rule string

const (
	aboveBallots      rule = "the version is above all promised ballots"
	aboveCeiling      rule = "the version is above the times that history has been read at"
	awaitsVerdict     rule = "requests wait while the deletion is undecided"
	isDurable         rule = "an announcement survives a restart"
	coversMissingKeys rule = "a key without a record counts as deleted, too"
	movesWithSlot     rule = "a new replica inherits the announcement"
	repairsBeforeEnd  rule = "a quorum gets each tombstone before the end, unless all nodes have written theirs"
	leavesFloor       rule = "after the end, nodes reject versions up to that of the deletion"
	historySweeps     rule = "a history query writes the tombstones of its keys first"
	historyAsksAgain  rule = "a node that has missed the deletion is told, and asked for history again"
	snapshotKeepsView rule = "a snapshot doesn't see a later commit"
)

// A world is one history. Its steps are deliveries of messages, which happen in a random order.
type world struct {
	*rand.Rand
	without rule
	log     runner.Log

	now     int
	steps   []func()
	nodes   []*node
	writer  int // the last writer ID that was given
	stopAll []func()

	// replicas has the replica sets of each key, by epoch.
	replicas [keys][][]*node
	// verdicts has the decisions of the deletion and of transactions, which are linearizable registers.
	verdicts map[int]*verdict

	operations []*operation
	sawPart    bool
}

// A verdict is a decision. Its version is 0 after an abort.
type verdict struct {
	version    int
	value      int // what a transaction writes
	isFinished bool
}

func newWorld(seed int, without rule, log runner.Log) *world {
	w := &world{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), without: without, log: log, now: 1000, verdicts: map[int]*verdict{}}
	for range nodeCount {
		w.nodes = append(w.nodes, &node{w: w})
	}
	for key := range keys {
		var set []*node
		for _, id := range w.Perm(nodeCount)[:3] {
			set = append(set, w.nodes[id])
		}
		w.replicas[key] = [][]*node{set}
		for _, n := range set[:2+w.IntN(2)] { // the third replica may have missed the write
			if key != fresh {
				n.store(key, record{version: 1, value: oldValue})
			}
		}
	}
	return w
}

func (w *world) has(r rule) bool { return w.without != r }

// later runs do after about so many steps.
func (w *world) later(delay int, do func()) {
	due := w.now + delay
	var step func()
	step = func() {
		if w.now < due {
			w.steps = append(w.steps, step)
			return
		}
		do()
	}
	w.steps = append(w.steps, step)
}

func (w *world) run() {
	for ; len(w.steps) > 0; w.now++ {
		i := w.IntN(len(w.steps))
		step := w.steps[i]
		w.steps = slices.Delete(w.steps, i, i+1)
		step()
	}
}

// A gateway is a process with a clock of its own.
type gateway struct {
	*world
	skew            int
	suspend, resume func()
	// cutOff is a node that gets no message of this gateway. It may be nil.
	cutOff *node
}

// start runs a gateway after a delay.
func (w *world) start(delay int, do func(*gateway)) {
	g := &gateway{world: w, skew: w.IntN(1200) - 600}
	if w.IntN(2) == 0 {
		g.cutOff = w.nodes[w.IntN(nodeCount)]
	}
	next, stop := iter.Pull(func(yield func(struct{}) bool) {
		g.suspend = func() { yield(struct{}{}) }
		do(g)
	})
	g.resume = func() { next() }
	w.stopAll = append(w.stopAll, stop)
	w.later(delay, g.resume)
}

func (g *gateway) sleep(steps int) {
	g.later(steps, g.resume)
	g.suspend()
}

// stamp returns a new version of the gateway's time, or one just above another.
func (g *gateway) stamp(above int) int {
	g.writer++
	return max(g.now+g.skew, above/writers+1)*writers + g.writer%writers
}

// call sends a request to some nodes. It returns the replies once they are enough, or nil if that takes too long.
func call[R any](g *gateway, nodes []*node, enough func(map[*node]R) bool, handle func(n *node, reply func(R))) map[*node]R {
	replies := map[*node]R{}
	isOver := false
	end := func() {
		if !isOver {
			isOver = true
			g.resume()
		}
	}
	for _, n := range nodes {
		if n == g.cutOff || g.IntN(30) == 0 {
			continue
		}
		delay := 0
		if g.IntN(5) == 0 {
			delay = g.IntN(1 + g.IntN(4*patience))
		}
		g.later(delay, func() {
			handle(n, func(r R) {
				g.later(0, func() {
					if !isOver {
						replies[n] = r
					}
					if enough(replies) {
						end()
					}
				})
			})
		})
	}
	g.later(patience, end)
	g.suspend()
	if !enough(replies) {
		return nil
	}
	return replies
}

func twoOf[R any](replies map[*node]R) bool { return len(replies) >= 2 }

func countIn[R any](set []*node, replies map[*node]R) (count int) {
	for _, n := range set {
		if _, has := replies[n]; has {
			count++
		}
	}
	return count
}

// epochs says which epoch of each key a node has promised.
type epochs [keys]int

// covers reports whether some nodes are a majority of each replica set that may be acting.
func covers[R any](w *world, replies map[*node]R, epochsOf func(R) epochs) bool {
	for key := range keys {
		latest := 0
		for _, r := range replies {
			latest = max(latest, epochsOf(r)[key])
		}
		for _, set := range w.replicas[key][:latest+1] {
			if countIn(set, replies) < 2 {
				return false
			}
		}
	}
	return true
}

// resolve returns the verdict of a decision, and aborts it if there is none.
func (w *world) resolve(id int) *verdict {
	if w.verdicts[id] == nil {
		w.verdicts[id] = new(verdict)
	}
	return w.verdicts[id]
}

// move gives a key a replica set with two new nodes. Each member catches up with a majority of the old set.
func (w *world) move(key int) {
	old := w.replicas[key][0]
	next := []*node{old[2], {w: w}, {w: w}}
	w.nodes = append(w.nodes, next[1:]...)
	w.replicas[key] = append(w.replicas[key], next)
	for _, n := range next {
		w.start(0, func(g *gateway) {
			n.promised[key] = 1
			var pages map[*node]handoff
			for try := 0; pages == nil && try < 5; try++ {
				pages = call(g, old, twoOf, func(from *node, reply func(handoff)) { reply(from.handOver(key)) })
			}
			if pages != nil {
				n.takeOver(key, pages)
			}
		})
	}
}
