package transactions

import (
	"fmt"
	"iter"
	"math/bits"

	"ringkv/hashring/protocol/record"
)

const (
	keys     = 3
	slots    = 2
	replicas = 3
	quorum   = 2
	clients  = 4
	maxTries = 10 // of all transactions of a history together

	// A register is a key, or the decision of one try of a transaction.
	registers = keys + maxTries
	// maxRounds bounds the rounds of messages of one request, in place of its timeout.
	maxRounds = 60
)

// A keySet has one bit for each key.
type keySet uint8

const allKeys keySet = 1<<keys - 1

func (s keySet) has(key int) bool { return s>>key&1 != 0 }

// A world plays one history after the other, and reuses its memory and its coroutines for all of them.
type world struct {
	anyDates bool // gateways date ballots, writes and transactions ahead at will

	history
	clients [clients]client
	stops   [clients]func()
	stores  [registers][epochs][replicas]stored
	tries   [maxTries]try
	late    [16]message
	calls   [maxCalls]call
	changes map[string]record.Record // the argument of Record.Resolved
	reached [numStates]int           // number of histories that have reached each state
}

// history is the part of a world that starts at zero.
type history struct {
	random  uint64
	without rule
	log     func(format string, args ...any) // nil unless the steps are printed
	scene   *scene

	// Each of these is a probability, in 256ths.
	switches, losses, freezes, deaths uint64

	now       int // advances with each message, and with each call and answer
	answered  int // requests that have ended
	lastValue value
	slotOf    [registers]int
	slots     [slots]slot
	// collectedSince is the time at which the youngest collected tombstone of a key was stored.
	collectedSince int

	numTries, numLate, numCalls int

	states  uint32 // one bit for each state that was reached
	failure error
}

func newWorld() *world {
	w := &world{changes: map[string]record.Record{}}
	for i := range w.clients {
		c := &w.clients[i]
		c.w, c.id = w, i
		c.resume, w.stops[i] = iter.Pull(func(yield func(struct{}) bool) {
			for c.yield = yield; ; {
				c.work()
				if c.done = true; !yield(struct{}{}) {
					return
				}
			}
		})
	}
	return w
}

func (w *world) close() {
	for _, stop := range w.stops {
		stop()
	}
}

// next is SplitMix64.
func (w *world) next() uint64 {
	w.random += 0x9e3779b97f4a7c15
	z := (w.random ^ w.random>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

func (w *world) intN(n int) int {
	high, _ := bits.Mul64(w.next(), uint64(n))
	return int(high)
}

func (w *world) oneIn(n int) bool         { return w.intN(n) == 0 }
func (w *world) chance(of256 uint64) bool { return w.next()&255 < of256 }

var orders = [...][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}

// order returns the keys, or the replicas of a slot, in a random order.
func (w *world) order() *[3]int { return &orders[w.intN(len(orders))] }

func pick[T any](w *world, from ...T) T { return from[w.intN(len(from))] }

// play plays the history of a seed, and returns what is wrong with it.
func (w *world) play(seed int, without rule, log func(string, ...any)) error {
	w.history = history{random: uint64(seed) << 20, without: without, log: log, now: 1,
		scene: &scenes[seed%len(scenes)]}
	w.switches, w.losses = pick[uint64](w, 8, 20, 60), pick[uint64](w, 0, 16, 48)
	w.freezes, w.deaths = pick[uint64](w, 40, 128, 220), pick[uint64](w, 0, 0, 24)
	for key := range keys {
		w.create(key)
	}
	initial := w.fill()
	for i := range w.clients {
		w.clients[i].gateway = gateway{skew: pick(w, 0, 0, 3, 40)}
	}
	for c := w.schedule(); c != nil; c = w.schedule() {
		c.resume()
		w.disturb()
	}
	w.switches, w.losses = 0, 0
	w.clients[0].readAll()
	for states := w.states; states != 0; states &= states - 1 {
		w.reached[bits.TrailingZeros32(states)]++
	}
	if w.failure == nil && !w.explains(initial) {
		w.failure = fmt.Errorf("no order explains the answers, from %v on:%s", initial, w.describeCalls())
	}
	if w.failure != nil {
		return fmt.Errorf("seed %d (%s): %w", seed, w.scene.name, w.failure)
	}
	return nil
}

// fill gives some keys a value.
func (w *world) fill() (initial values) {
	for key := range keys {
		if w.intN(4) < w.scene.filled {
			rec := cell{version: record.Version{HLC: 1, Writer: 1}, value: w.newValue()}
			for i := range replicas {
				w.stores[key][0][i].cell = rec
			}
			initial.set(key, rec.value)
		}
	}
	return initial
}

func (w *world) newValue() value {
	w.lastValue++
	return w.lastValue
}

// schedule returns the client that runs next, nil if all are done. A frozen one runs only if all are.
func (w *world) schedule() (next *client) {
	first := w.intN(clients)
	for i := range clients {
		switch c := &w.clients[(first+i)%clients]; {
		case c.done:
		case c.frozenUntil <= w.answered:
			return c
		case next == nil || c.frozenUntil < next.frozenUntil:
			next = c
		}
	}
	return next
}

// disturb lets a late message arrive, a node restart, anti-entropy copy a record, or a slot move.
func (w *world) disturb() {
	if w.numLate > 0 && w.oneIn(3) {
		i := w.intN(w.numLate)
		m := w.late[i]
		w.numLate--
		w.late[i] = w.late[w.numLate]
		w.serve(&m.request, m.to, new(reply))
	}
	switch n := w.intN(32); {
	case n == 0:
		w.restart(w.intN(replicas))
	case n <= 2:
		w.compare(w.intN(keys + w.numTries))
	case n <= 2+w.scene.moves:
		w.move(w.intN(slots))
	}
}

// A client is a coroutine that sends some requests through a gateway of its own.
type client struct {
	w      *world
	id     int
	resume func() (struct{}, bool)
	yield  func(struct{}) bool
	gateway
}

// gateway is the part of a client that starts anew with each history.
type gateway struct {
	done        bool
	frozenUntil int // a value of world.answered
	rounds      int // that the current request has left
	skew        int
	clock       uint64
	epochs      [slots]int
	above       [registers]record.Version // what the current request has seen
	forgotten   [keys]record.Version      // see client.resolve
	hasListed   bool
	cached      [keys]cell // the folder as the last list has left it
}

// gaveUp is the panic that ends a request without an answer.
type gaveUp struct{}

// step is a point at which other clients may run, and the gateway may freeze or die.
func (c *client) step() {
	w := c.w
	if !w.chance(w.switches) {
		return
	}
	if w.chance(w.deaths) {
		panic(gaveUp{})
	}
	if w.chance(w.freezes) {
		c.frozenUntil = w.answered + 1 + w.intN(5)
	}
	c.yield(struct{}{})
}

// waits lets others run and returns true, unless the client has run out of patience.
func (c *client) waits() bool {
	if c.w.switches == 0 || !c.w.oneIn(3) {
		return false
	}
	c.yield(struct{}{})
	return true
}

// nextVersion is record.Clock.Next. Writers are even, which leaves room for the ballots of transactions.
func (c *client) nextVersion(after record.Version) record.Version {
	c.clock = max(c.clock+1, after.HLC+1, uint64(2+c.w.now/4+c.skew))
	v := record.Version{HLC: c.clock, Writer: uint64(2 + 2*c.id)}
	if c.w.anyDates && c.w.oneIn(2) {
		// The clock stays where it is, and may reach this date later. So the version gets a Writer of its own.
		v.Writer += c.clock << 8
		v.HLC += uint64(c.w.intN(1 << c.w.intN(12)))
	}
	return v
}

// A state is something that histories have to reach, or the model would prove little.
type state int

const (
	commits state = iota
	abortedByOthers
	foundCommitted
	foundAborted
	foundDeleted
	pendingOutlastsDecision
	ownerInDoubt
	ownerFindsCommitted
	ownerFindsForgotten
	newValueRefused
	putReplacesPending
	nodeFinishes
	keyCollected
	decisionCollected
	collectionStopped
	pendingMoved
	decisionMoved
	expiredInTransaction
	treeChanged
	treeGrew
	listRepeated
	numStates
)

var stateNames = [numStates]string{
	"a transaction commits", "another request aborts one", "a pending record turns out committed",
	"a pending record turns out aborted", "a pending record's decision is deleted",
	"a pending record outlasts its decision", "a gateway is in doubt about its decision",
	"and finds it committed", "and finds it collected", "a committed value is refused",
	"a PUT replaces a pending record", "a node finishes a transaction", "a key's tombstone is collected",
	"a decision's tombstone is collected", "a pending record stops a collection", "a pending record moves",
	"a decision moves", "a value that a transaction has stored expires", "a tree changes between two passes",
	"a tree grows under delete-tree", "a list is repeated",
}

func (w *world) reach(s state) { w.states |= 1 << s }
