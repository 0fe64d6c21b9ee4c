package lists

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"ringkv/hashring/protocol/wire"
	"ringkv/integration/model/runner"
)

const (
	ms    = time.Millisecond
	never = time.Duration(math.MaxInt64)
	// length is for how long gateways begin lists.
	length = 400 * ms
	// freezeTime is longer than a hold, a lease and a list together.
	freezeTime = 20 * time.Second
)

// A write is one version of a key. Each key has one writer at a time, so its versions are its indexes in world.writes.
type write struct {
	deleted bool
	stamp   time.Duration // by its gateway's clock
	chosen  time.Duration // when a majority had it, or a later one
}

// A view is a finished list.
type view struct {
	began, ended time.Duration
	versions     []int
}

type event struct {
	at time.Duration
	do func()
}

// A world runs the events of one history in true time, which no node or gateway knows.
type world struct {
	*rand.Rand
	scene   scene
	without rule
	log     runner.Log

	now    time.Duration
	events []event // the next one is the last

	nodes    []*node
	replicas [][]*node
	writes   [][]write
	views    []view
	listing  int // readers that haven't ended
	errs     []error
}

func play(seed int, without rule, log runner.Log) error {
	w := &world{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), scene: scene(seed % int(scenes)), without: without, log: log}
	for range 3 + 3*w.IntN(2) {
		w.nodes = append(w.nodes, &node{w: w, rate: 0.95 + w.Float64()/10, stored: map[int]int{}, arrived: -time.Second})
	}
	writers := map[scene]int{calm: 1, busy: 6, frozen: 6, greedy: 1}[w.scene]
	for range 3 * writers {
		var replicas []*node
		for _, i := range w.Perm(len(w.nodes))[:3] {
			replicas = append(replicas, w.nodes[i])
		}
		w.replicas, w.writes = append(w.replicas, replicas), append(w.writes, []write{{stamp: -time.Hour, chosen: -time.Second}})
	}
	if w.scene != calm && w.IntN(2) == 0 {
		w.after(w.upTo(length), func() { w.nodes[0].isDead = true })
	}
	w.listing = 2
	for range w.listing {
		w.start((*gateway).listAgainAndAgain)
	}
	if w.scene == greedy {
		w.start((*gateway).holdAgainAndAgain)
	}
	for i := range writers {
		w.start(func(g *gateway) { g.writeAgainAndAgain(3 * i) })
	}
	for len(w.events) > 0 {
		next := w.events[len(w.events)-1]
		w.events, w.now = w.events[:len(w.events)-1], next.at
		next.do()
	}
	w.judge()
	return errors.Join(w.errs[:min(len(w.errs), 1)]...)
}

func (w *world) has(r rule) bool { return w.without != r }

func (w *world) fail(format string, args ...any) {
	w.errs = append(w.errs, fmt.Errorf(format, args...))
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.Int64N(int64(d))) }

// after runs do after a delay, behind the events that are due by then.
func (w *world) after(delay time.Duration, do func()) {
	at := w.now + max(delay, 0)
	w.events = slices.Insert(w.events, sort.Search(len(w.events), func(i int) bool { return w.events[i].at <= at }), event{at, do})
}

// hop returns the time of a message. Some meet a node that stalls.
func (w *world) hop() time.Duration {
	if w.IntN(100) == 0 {
		return w.upTo(10 * ms)
	}
	return ms/10 + w.upTo(ms/2)
}

// start runs a gateway as a coroutine.
func (w *world) start(run func(*gateway)) {
	g := &gateway{world: w, skew: w.upTo(200*ms) - 100*ms}
	next, _ := iter.Pull(func(yield func(struct{}) bool) { // it runs to its end
		g.suspend = func() { yield(struct{}{}) }
		run(g)
	})
	g.resume = func() { next() }
	w.after(w.upTo(ms), g.resume)
}

// noteStored notes which writes of a key a majority has reached.
func (w *world) noteStored(key int) {
	var versions []int
	for _, n := range w.replicas[key] {
		versions = append(versions, n.stored[key])
	}
	slices.Sort(versions)
	for v := versions[1]; w.writes[key][v].chosen == never; v-- {
		w.writes[key][v].chosen = w.now
	}
}

func (w *world) judge() {
	for _, v := range w.views {
		if w.log != nil {
			w.log("the list from %v to %v has the versions %v", v.began, v.ended, v.versions)
		}
		if !w.existed(v) {
			w.fail("the list from %v to %v shows a state that never existed: %v", v.began, v.ended, v.versions)
		}
	}
	for _, n := range w.nodes {
		if n.longestWait > wire.MaxHold*11/10 {
			w.fail("a write has waited for %v", n.longestWait)
		}
		if w.scene == greedy && n.heldFor > w.now/2+wire.MaxHold {
			w.fail("a node has held writes for %v of %v", n.heldFor, w.now)
		}
	}
}

// existed reports whether the folder looked as in a list at some moment of its request. All tombstones look alike.
func (w *world) existed(v view) bool {
	moments := []time.Duration{v.began}
	for _, writes := range w.writes {
		for i := len(writes) - 1; writes[i].chosen > v.began; i-- {
			if writes[i].chosen <= v.ended {
				moments = append(moments, writes[i].chosen)
			}
		}
	}
	return slices.ContainsFunc(moments, func(at time.Duration) bool {
		for key, writes := range w.writes {
			then := sort.Search(len(writes), func(i int) bool { return writes[i].chosen > at }) - 1
			if shown := v.versions[key]; shown != then && !(writes[shown].deleted && writes[then].deleted) {
				return false
			}
		}
		return true
	})
}
