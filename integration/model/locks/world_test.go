package locks

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"ringkv/hashring/protocol/record"
)

const (
	stepTime  = time.Millisecond
	maxSkew   = 400 * stepTime
	longDelay = time.Minute // outlasts a history
	maxRounds = 120         // of messages and pauses, after which a client gives up
)

// A scene is a mix of requests and of faults. Rare mistakes need much of what they are about.
type scene struct {
	kinds  []kind
	keys   int  // requests go to so many keys
	leader bool // session a holds lockKey from the start, and most requests go to dataKey

	// These happen in a quarter of the histories of any scene, and in all if they are set.
	restarts, moves, collects, troubled, skewed bool
}

// scenes are played in turn: a seed's remainder chooses one.
var scenes = [...]scene{
	{kinds: []kind{get, put, remove, blindPut, acquire, acquire, release, fencedPut, checkedPut, expire},
		keys: 2},
	{kinds: []kind{acquire, acquire, put, put, put, blindPut, get}, keys: 1},
	{kinds: []kind{acquire, put, put}, keys: 1, restarts: true, moves: true, skewed: true},
	{kinds: []kind{fencedPut, fencedPut, takeOver, get, put, blindPut}, leader: true},
	{kinds: []kind{fencedPut, fencedPut, takeOver, get, remove}, leader: true, collects: true},
	{kinds: []kind{acquire, acquire, acquire, release, get, put, remove, expire}, keys: 1, troubled: true},
	{kinds: []kind{checkedPut, putInTurn, put}, keys: 3},
	{kinds: []kind{semaphore}},
	{kinds: []kind{acquire, put, put}, keys: 1, moves: true},
	{kinds: []kind{acquire, put, put, put}, keys: 1},
}

// A world is five nodes, three gateways, Consul and the messages between them. In each step it lets one
// random thing happen.
type world struct {
	scene
	sessions
	rng     *rand.Rand
	without rule
	log     func(format string, args ...any) // nil for none

	nodes    [5]node
	gateways [3]gateway
	sets     [][]int // the replica set of each epoch
	names    [keys]string
	net      []*message
	clients  []*client
	steps    int

	lossy, damages, endsSessions bool

	anyDates bool // gateways date ballots and writes ahead at will

	newest, stalls int // percentages of messages that overtake others, and that wait for long

	events []*event
	ticks  int64
	values uint64
	limit  int             // of the semaphore
	inside map[string]bool // the sessions that hold it
	err    error
}

// A machine has a clock of its own.
type machine struct {
	w     *world
	ahead time.Duration
	clock *record.Clock
}

func (m *machine) wall() time.Time {
	return time.UnixMilli(1000).Add(time.Duration(m.w.steps)*stepTime + m.ahead)
}

func (m *machine) boot(w *world, writer int) {
	m.w, m.ahead = w, time.Duration(w.rng.IntN(30))*stepTime
	if w.skewed {
		m.ahead = time.Duration(w.rng.IntN(4)) * maxSkew * 2 / 5
	}
	m.clock = record.NewClock(m.wall, uint64(writer), maxSkew)
}

// redate moves a new version ahead by any amount, if the world has arbitrary dates. The clock stays where it is.
func (m *machine) redate(v record.Version) record.Version {
	if !m.w.anyDates || m.w.rng.IntN(2) == 0 {
		return v
	}
	lead := time.Duration(m.w.rng.IntN(1<<m.w.rng.IntN(12))) * stepTime
	return m.clock.Stamp(record.At(v.Moment().Add(lead)))
}

// play plays one history, and returns an error if clients can tell that they don't talk to Consul.
func play(seed int, without rule, log func(string, ...any)) error {
	w := newWorld(seed)
	w.without, w.log = without, log
	return w.play()
}

func (w *world) play() error {
	rng, most := w.rng, 4+w.rng.IntN(5)
	if w.limit > 0 {
		most = len(sessionIDs)
	}
	if w.leader {
		w.alone(event{kind: acquire, key: lockKey, session: "a"})
	}
	pause := []int{3, 10, 30}[rng.IntN(3)]
	for begun := 0; w.steps < 1500 && (begun < most || len(w.net) > 0); w.step() {
		if begun < most && rng.IntN(pause) == 0 {
			e := w.request(begun)
			w.begin(func(c *client) { c.serve(e) })
			begun++
		}
	}
	w.heal()
	if w.limit > 0 { // its coordination key is written outside of the events
		w.events = slices.DeleteFunc(w.events, func(e *event) bool { return e.key == lockKey })
	}
	return errors.Join(w.err, w.noteEnds(w.events), explain(w.events))
}

func newWorld(seed int) *world {
	rng := rand.New(rand.NewPCG(uint64(seed), 2))
	w := &world{scene: scenes[seed%len(scenes)], rng: rng, sets: [][]int{{0, 1, 2}},
		names: [keys]string{"lock", "k1", "k2", "k3"}, newest: 40 * rng.IntN(3), stalls: 10 * rng.IntN(3)}
	for _, fault := range []*bool{&w.restarts, &w.moves, &w.collects, &w.troubled, &w.skewed, &w.lossy,
		&w.damages, &w.endsSessions} {
		*fault = *fault || rng.IntN(4) == 0
	}
	w.endsSessions = w.endsSessions || w.troubled
	if w.kinds[0] == semaphore {
		w.names[lockKey], w.limit, w.inside = ".lock", 1+rng.IntN(2), map[string]bool{}
	}
	w.sessions = sessions{map[string]bool{}, map[string]bool{}, map[string]bool{}, rng.IntN(2) == 0,
		map[string]int64{}}
	for _, id := range sessionIDs {
		w.alive[id], w.snapshot[id] = true, rng.IntN(2) == 0
	}
	for id := range w.nodes {
		w.nodes[id].id = id
		w.nodes[id].boot(w, 10+id)
	}
	for id := range w.gateways {
		w.gateways[id].boot(w, 1+id)
	}
	return w
}

// request returns the nth request of the scene.
func (w *world) request(n int) event {
	rng := w.rng
	e := event{kind: w.kinds[rng.IntN(len(w.kinds))], session: sessionIDs[rng.IntN(len(sessionIDs))],
		expires: rng.IntN(2) == 0}
	switch {
	case e.kind == semaphore:
		e.key, e.session = 1+n, sessionIDs[n]
	case w.leader:
		e.key, e.session = dataKey, "a"
	case e.kind == fencedPut:
		e.key = dataKey
	default:
		e.key = rng.IntN(w.keys)
	}
	return e
}

// tick returns a time that is later than all before.
func (w *world) tick() int64 {
	w.ticks++
	return w.ticks
}

func (w *world) logf(format string, args ...any) {
	if w.log != nil {
		w.log(format, args...)
	}
}

func (w *world) fail(format string, args ...any) {
	w.err = errors.Join(w.err, fmt.Errorf(format, args...))
}

// step lets one thing happen.
func (w *world) step() {
	w.steps++
	rng := w.rng
	n := &w.nodes[w.sets[len(w.sets)-1][rng.IntN(replicas)]]
	switch x := rng.IntN(400); {
	case x >= 100:
		w.deliverAny()
	case x < 8 && w.restarts:
		w.logf("node %d restarts", n.id)
		n.restart()
	case x >= 8 && x < 16 && w.moves && len(w.sets) < 4:
		w.move()
	case x >= 16 && x < 56:
		n.catchUp()
	case x >= 56 && x < 60:
		w.gateways[rng.IntN(len(w.gateways))].epoch = len(w.sets) - 1
	case x >= 60 && x < 68:
		n.compare(&w.nodes[rng.IntN(len(w.nodes))], rng.IntN(keys))
	case x >= 68 && x < 72 && w.collects: // up to the tombstone of some key of the slot, or to its ballot
		upTo := record.At(n.wall().Add(-time.Duration(rng.IntN(100)) * stepTime))
		if rec := n.records[rng.IntN(2)]; rec.Deleted {
			upTo = record.Later(rec.Version, rec.Ballot)
		}
		w.begin(func(c *client) { c.collect(upTo) })
	case x >= 72 && x < 76 && w.damages && w.allInSync(len(w.sets)-1):
		key := rng.IntN(2)
		w.logf("key %d is damaged on node %d", key, n.id)
		n.sync()
		w.damages, n.damaged[key] = false, true
		w.begin(func(c *client) { c.restore(n, key) })
	case x == 76 && w.lossy && len(w.clients) > 0:
		w.clients[rng.IntN(len(w.clients))].stop() // its gateway dies
	case x >= 77 && x < 80 && w.endsSessions:
		w.endSession(sessionIDs[rng.IntN(len(sessionIDs))])
	case x == 80 && w.troubled:
		w.logf("Consul is restored from a snapshot")
		for _, id := range sessionIDs {
			if !w.snapshot[id] {
				w.endSession(id)
			}
		}
		maps.Copy(w.alive, w.snapshot)
	case x >= 81 && x < 84 && w.without != lookAgain:
		w.unlock()
	}
}

func (w *world) endSession(id string) {
	if w.alive[id] {
		w.logf("session %s ends", id)
		w.alive[id], w.ended[id] = false, true
		if !w.snapshot[id] { // neither a restore nor a server that is behind will show it again
			w.endedAt[id] = w.tick()
		}
		delete(w.inside, id)
		w.unlock()
	}
}

// heal ends all faults, lets the requests end, and reads all keys. None may stay locked by a session
// that has ended.
func (w *world) heal() {
	w.troubled = false
	w.drain()
	for id := range w.nodes {
		if key := slices.Index(w.nodes[id].damaged[:], true); key >= 0 {
			w.begin(func(c *client) { c.restore(&w.nodes[id], key) })
			w.drain()
		}
	}
	for key := range keys {
		if key > max(w.keys-1, dataKey) && w.limit == 0 && !slices.Contains(w.kinds, checkedPut) {
			break
		}
		e := w.alone(event{kind: get, key: key})
		if holder := e.seen[key].session; holder != "" && !w.alive[holder] && w.without != lookAgain {
			w.unlock()
			w.drain()
			e = w.alone(event{kind: get, key: key})
		}
		if holder := e.seen[key].session; e.answered == 0 {
			w.fail("all faults are over, and a read of key %d doesn't end", key)
		} else if holder != "" && !w.alive[holder] {
			w.fail("key %d stays locked by session %s, which has ended", key, holder)
		}
	}
}

// alone serves a request while nothing else happens.
func (w *world) alone(e event) *event {
	at := len(w.events)
	troubled := w.troubled
	w.troubled = false
	w.begin(func(c *client) { c.do(e) })
	w.drain()
	w.troubled = troubled
	return w.events[at]
}

// A message is a request on its way, its reply, or a client's timer.
type message struct {
	from    *client
	round   int
	node    int
	request *request // nil for a timer
	reply   reply
	stalled int // so many more times it stays where it is, when its turn comes
}

func (w *world) deliverAny() {
	rng := w.rng
	if len(w.net) == 0 {
		return
	}
	i := rng.IntN(len(w.net))
	if rng.IntN(100) < w.newest {
		i = len(w.net) - 1 - rng.IntN(min(len(w.net), 3))
	}
	switch m := w.net[i]; {
	case m.stalled > 0:
		m.stalled--
	case rng.IntN(100) < w.stalls:
		m.stalled = rng.IntN(40)
	case w.lossy && rng.IntN(20) == 0 && m.request != nil && w.nodes[m.node].syncing != m:
		if m.reply.status == "" && rng.IntN(2) == 0 { // the client stops waiting, but the request arrives
			late := *m
			late.round = -1
			w.net = append(w.net, &late)
		}
		m.reply = reply{status: silent}
	default:
		w.deliver(i)
	}
}

func (w *world) drain() {
	for len(w.net) > 0 {
		w.steps++
		w.deliver(w.rng.IntN(len(w.net)))
	}
}

// deliver brings a request to its node, or a reply to its client.
func (w *world) deliver(i int) {
	m := w.net[i]
	if q := m.request; q != nil && m.reply.status == "" {
		if w.nodes[m.node].serve(m); w.log != nil {
			held := w.nodes[m.node].records[q.key]
			w.logf("client %d, node %d, epoch %d: %s key %d at %v: %s; holds %d %q at %v, ballot %v",
				m.from.id, m.node, q.epoch, q.op, q.key, record.Later(q.version, q.record.Version),
				m.reply.status, held.Flags, held.Holder(), held.Version, held.Ballot)
		}
		return
	}
	w.net = slices.Delete(w.net, i, i+1)
	if c := m.from; m.round == c.round {
		c.reply = m.reply
		c.resume()
	}
}

// A client is a coroutine that acts through a gateway. Each of its messages gets one reply.
type client struct {
	*gateway
	id     int
	round  int // replies to earlier rounds come too late
	reply  reply
	wait   func(struct{}) bool
	resume func() (struct{}, bool)
	stop   func()
}

// gaveUp is the panic that ends a client whose gateway has died, or answers with an error.
type gaveUp struct{}

func (c *client) giveUp() { panic(gaveUp{}) }

func (w *world) begin(run func(c *client)) {
	c := &client{gateway: &w.gateways[w.rng.IntN(len(w.gateways))], id: len(w.clients)}
	w.clients = append(w.clients, c)
	c.resume, c.stop = iter.Pull(func(wait func(struct{}) bool) {
		defer func() {
			if p := recover(); p != nil && p != (gaveUp{}) {
				panic(p)
			}
		}()
		c.wait = wait
		run(c)
	})
	c.resume()
}

func (c *client) nextRound() {
	if c.round++; c.round > maxRounds {
		c.giveUp()
	}
}

func (c *client) send(q request, to []int) {
	c.nextRound()
	for _, id := range to {
		c.w.net = append(c.w.net, &message{from: c, round: c.round, node: id, request: &q})
	}
}

func (c *client) next() reply {
	if !c.wait(struct{}{}) {
		c.giveUp()
	}
	return c.reply
}

// pause lets others go on for a while.
func (c *client) pause() {
	c.nextRound()
	c.w.net = append(c.w.net, &message{from: c, round: c.round, stalled: c.w.rng.IntN(8)})
	c.next()
}
