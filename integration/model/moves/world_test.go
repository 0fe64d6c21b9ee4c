package moves

import (
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/oracle"
)

const (
	maxKeys  = 2
	clients  = 3
	requests = 5    // of each client
	timeout  = 12   // ticks after which the outcome of a write is unknown
	maxSkew  = 1000 // ticks
)

// A scene is a mix of requests and values. Rare mistakes need much of what they are about.
type scene struct {
	kinds   []oracle.Kind
	keys    int
	repeats bool // clients choose from two values, so that a key often returns to an earlier one
	large   bool // most values are too large for a transaction of Consul
	crowded bool // many movers to ringkv leave late writes behind
}

var (
	allKinds  = []oracle.Kind{oracle.Get, oracle.Get, oracle.Put, oracle.Delete, oracle.Cas}
	noDelete  = []oracle.Kind{oracle.Get, oracle.Put, oracle.Cas}
	withLocks = []oracle.Kind{oracle.Get, oracle.Cas, oracle.Cas, oracle.Delete}
	noCas     = []oracle.Kind{oracle.Get, oracle.Put, oracle.Delete}
)

// scenes are played in turn: a seed's remainder chooses one.
var scenes = [...]scene{
	{kinds: allKinds, keys: 1},
	{kinds: allKinds, keys: 2, large: true},
	{kinds: noDelete, keys: 1},
	{kinds: noCas, keys: 1, large: true},
	{kinds: noCas, keys: 1, repeats: true},
	{kinds: noCas, keys: 2, repeats: true},
	{kinds: allKinds, keys: 1, repeats: true, large: true},
	{kinds: []oracle.Kind{oracle.Put, oracle.Delete}, keys: 2, repeats: true, crowded: true},
}

// A world is the table, both stores, and the actors and writes that are under way. Time is counted in
// ticks. A step takes a few, and a stall outlasts several moves.
type world struct {
	scene
	options
	rng *rand.Rand

	table    table
	turns    []table // as each turn began: what a gateway may have cached
	granted  []lease // in the order of their reads
	consul   [maxKeys]entry
	moverKey moverKey
	ringkv   [maxKeys]register
	sessions map[string]session
	freeing  map[string]oracle.Running // ends of sessions, by the value that shows that they took effect

	expired    []entry
	journal    []*journalEntry
	feed       []int       // the keys that ringkv has stored, in order
	lastIndex  int         // the index of Consul's last write
	firstIndex map[int]int // lastIndex before each mover's claim
	// hasUnprotectedWrite says that the history has the one case for which there is no promise: see writeBoth.
	hasUnprotectedWrite bool

	now      int
	duration int // ticks within which clients and movers begin
	events   []event
	counter  int
	history  *oracle.History
	err      error

	stalls, lateWrites, deaths int // in 1,000 steps or writes
}

type options struct {
	without     rule
	equalClocks bool
	locks       bool                             // clients acquire keys instead of a compare-and-set: see locks_test.go
	leases      bool                             // gateways serve an adopted folder by a lease: see leases_test.go
	tracks      bool                             // the final pass compares only changed keys: see tracking_test.go
	together    bool                             // each write is a transaction or a recursive delete of both keys
	ttls        bool                             // some values expire
	log         func(format string, args ...any) // nil for none
}

// An event is the next step of an actor, or the arrival of a write.
type event struct {
	at  int
	run func()
}

// play plays one history. It returns the number of switches, and an error unless each key is linearizable.
func play(seed int, opt options) (switches int, err error) {
	w := newWorld(seed, opt)
	for range clients {
		w.begin(0, (*actor).client)
	}
	at, movers := 0, 3+w.rng.IntN(6)
	if w.crowded {
		movers += 8
	}
	if w.together { // so that moves last long enough for late writes
		movers = 2
	}
	for range movers {
		if w.rng.IntN(4) > 0 { // otherwise it races with the one before
			at = w.rng.IntN(w.duration)
		}
		w.begin(at+w.rng.IntN(20), (*actor).move)
	}
	w.run()

	// The faults are over. A last move brings to light what is wrong with the other store.
	w.stalls, w.lateWrites, w.deaths = 0, 0, 0
	w.err = errors.Join(w.err, w.checkFreed())
	w.begin(0, func(a *actor) {
		a.readAll()
		a.move()
		a.readAll()
	})
	w.run()
	if w.hasUnprotectedWrite {
		return w.table.turn, nil
	}
	return w.table.turn, errors.Join(w.err, w.checkFreed(), oracle.CheckLinear(w.history.Ops(), time.Minute))
}

func newWorld(seed int, opt options) *world {
	rng := rand.New(rand.NewPCG(uint64(seed), 3))
	first := table{owner: []store{consul, ringkv}[rng.IntN(2)]}
	w := &world{scene: scenes[seed%len(scenes)], options: opt, rng: rng, duration: 150 << rng.IntN(3),
		stalls: 10 << rng.IntN(3), lateWrites: 30 << rng.IntN(3), deaths: 3 * rng.IntN(2)}
	if w.locks {
		w.sessions, w.freeing = map[string]session{}, map[string]oracle.Running{}
		w.kinds, w.repeats = withLocks, false
	}
	if w.ttls { // a compare-and-set that arrives after an expiry has nothing to do with moves
		w.kinds = noCas
	}
	if w.together {
		w.kinds, w.keys, w.large, w.repeats = noCas, 2, false, false
	}
	w.firstIndex = map[int]int{}
	if w.crowded {
		first.owner, w.duration, w.lateWrites = consul, 400, 250
	}
	w.table, w.turns = first, []table{first}
	w.history = oracle.NewHistory(func() time.Duration { return time.Duration(w.now) * time.Millisecond })
	for key := range w.keys {
		if w.together || rng.IntN(2) == 0 {
			continue
		}
		value := w.newValue()
		w.history.Begin(0, oracle.Put, strconv.Itoa(key), value).End(oracle.OK, oracle.Answer{})
		if first.owner == consul {
			w.consul[key] = w.newEntry(value)
		} else {
			w.ringkv[key].entry = w.newEntry(value)
		}
	}
	return w
}

func (a *actor) readAll() {
	for key := range a.w.keys {
		a.get(key)
	}
}

func (w *world) unique() int {
	w.counter++
	return w.counter
}

func (w *world) newValue() string {
	n := w.unique()
	if w.repeats {
		n = w.rng.IntN(2)
	}
	return "v" + strconv.Itoa(n)
}

func (w *world) newPlaceholder() string { return "placeholder " + strconv.Itoa(w.unique()) }

func (w *world) isLarge(value string) bool {
	value = withHolder(value, "")
	return w.large && value != "" && value[len(value)-1]%4 != 0
}

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		w.log("%4d: "+format, append([]any{w.now}, args...)...)
	}
}

// after schedules an event. w.events is sorted so that the next one is last.
func (w *world) after(ticks int, run func()) {
	e, i := event{w.now + ticks, run}, len(w.events)
	for i > 0 && w.events[i-1].at <= e.at {
		i--
	}
	w.events = slices.Insert(w.events, i, e)
}

func (w *world) run() {
	for len(w.events) > 0 {
		e := w.events[len(w.events)-1]
		w.events, w.now = w.events[:len(w.events)-1], e.at
		e.run()
	}
}

func (w *world) happens(inThousand int) bool { return w.rng.IntN(1000) < inThousand }

// stall returns a long delay. Short ones of these are more likely.
func (w *world) stall() int { return timeout + w.rng.IntN(w.duration>>w.rng.IntN(3)) }

// An actor is a coroutine: a client together with its gateway, or a mover.
type actor struct {
	w       *world
	id      int
	isMover bool
	ahead   int // ticks by which its clock is ahead
	// routedBy is the mover in the table by which the last write was routed, and entry is that write's entry, if any.
	routedBy int
	entry    *journalEntry
	yield    func(struct{}) bool
	resume   func()
}

// died is the panic that ends an actor.
type died struct{}

func (w *world) begin(after int, run func(*actor)) {
	a := &actor{w: w, id: w.unique()}
	a.setClock()
	next, _ := iter.Pull(func(yield func(struct{}) bool) { // it ends by itself, since w.run leaves no event
		defer func() {
			if p := recover(); p != nil && p != (died{}) {
				panic(p)
			}
		}()
		a.yield = yield
		run(a)
	})
	a.resume = func() { next() }
	w.after(after, a.resume)
}

func (a *actor) setClock() {
	if a.ahead = a.w.rng.IntN(3) * maxSkew / 2; a.w.equalClocks {
		a.ahead = 0
	}
}

// stamp returns a new version from the actor's clock, above a given one.
func (a *actor) stamp(above record.Version) record.Version {
	const stepsInTick = 1000
	wall := uint64((a.w.now + a.ahead) * stepsInTick)
	return record.Version{HLC: max(wall, above.HLC) + 1, Writer: uint64(a.w.unique())}
}

func (a *actor) sleep(ticks int) {
	a.w.after(ticks, a.resume)
	a.yield(struct{}{})
}

// pause lets others go on. Here an actor may stall or die.
func (a *actor) pause() {
	switch w := a.w; {
	case w.happens(w.deaths):
		w.logf("actor %d dies", a.id)
		panic(died{})
	case w.happens(w.stalls):
		a.sleep(w.stall())
	default:
		a.sleep(1 + w.rng.IntN(2))
	}
}

// An outcome is what the sender of a write learns.
type outcome int

const (
	unknown outcome = iota // the write may have arrived, may still arrive, or never will
	done
	refused
)

// send sends a write, which outlives its sender. apply runs when it arrives, and returns false if the
// store refuses it.
func (a *actor) send(apply func() bool) outcome {
	w := a.w
	if a.isMover && w.without == "" {
		apply = a.watched(apply)
	}
	if w.happens(w.lateWrites) {
		switch w.rng.IntN(8) {
		case 0: // the request is lost
		case 1: // the answer is lost
			apply()
		default:
			w.after(w.stall(), func() { apply() })
		}
		a.sleep(timeout)
		return unknown
	}
	a.pause()
	if !apply() {
		return refused
	}
	return done
}

// watched fails the history if a mover's write changes a key in the store that owns the folder. That
// finds damage which no client happens to read. TestRules does without it: there, clients must see it.
func (a *actor) watched(apply func() bool) func() bool {
	w := a.w
	return func() bool {
		owner := w.table.owner
		before := w.entriesIn(owner)
		ok := apply()
		if after := w.entriesIn(owner); after != before {
			w.err = fmt.Errorf("mover %d changes %v to %v in the owner, %s", a.id, before, after, owner)
		}
		return ok
	}
}
