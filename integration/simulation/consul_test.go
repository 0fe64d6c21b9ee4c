package simulation

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/membership"
	"ringkv/hashring/placement"
	"ringkv/integration/harness/oracle"
)

// A consul is all of Consul that the programs use: registrations with their checks, one key, and
// sessions. Each program sees it through a client of its own.
type consul struct {
	w    *world
	name string
	rng  *rand.Rand

	mu       sync.Mutex // guards the rest, and the clients
	down     bool
	founding bool // see allowFounding
	life     int  // of its servers: what waits is cut off when that changes
	changes  int  // so many catalogs were published
	now      *catalog
	past     []*catalog // some earlier ones
	clients  []*client
	flapping map[string]bool // nodes whose checks fail every other time
	flip     bool
	parsed   map[string]*placement.Document // by their text

	sessions      oracle.Sessions // all that there ever were
	hidesSessions bool            // the tokens of programs may not read them
}

// A catalog is what Consul holds at one moment. It is immutable.
type catalog struct {
	index      uint64
	services   map[string]membership.Entry // by id of the node, or cloneEntry
	servicesAt uint64                      // index of the last change to them
	value      []byte                      // of the placement's key
	modified   uint64                      // index at which that was written; 0 without a key
	valueAt    uint64                      // index of the last change to the key, or its removal
	sessions   []string                    // IDs of the living sessions
	sessionsAt uint64                      // index of the last change to them
	marks      map[string]storedMark       // by id of the node; replaced, never changed
}

// A part of the catalog has an index of its own. It is the place of its watcher in client.wakes.
type part int

const (
	theServices part = iota
	thePlacement
	theSessions
)

// changedAt returns the index of the last change to a part.
func (c *catalog) changedAt(p part) uint64 {
	return [...]uint64{c.servicesAt, c.valueAt, c.sessionsAt}[p]
}

func newConsul(w *world, name string) *consul {
	return &consul{
		w: w, name: name, rng: w.random(name), flapping: map[string]bool{},
		now:    &catalog{index: 5, servicesAt: 5, valueAt: 5},
		parsed: map[string]*placement.Document{}, sessions: oracle.Sessions{},
	}
}

// changeLocked publishes another catalog.
func (c *consul) changeLocked(f func(next *catalog)) {
	next := *c.now
	next.index++
	next.services = maps.Clone(c.now.services)
	if next.services == nil {
		next.services = map[string]membership.Entry{}
	}
	f(&next)
	c.publishLocked(&next)
}

// publishLocked lets each client see the catalog a while later.
func (c *consul) publishLocked(next *catalog) {
	if c.rng.IntN(4) == 0 {
		c.past = append(c.past, c.now)
	}
	c.noteSessionsLocked(next)
	c.now = next
	c.changes++
	number := c.changes
	for _, client := range c.clients {
		time.AfterFunc(client.lagLocked(), func() { client.see(next, number) })
	}
}

// put writes a placement in place of what was written at modified, as anybody with the right may.
//
// The first cluster's Consul refuses the first placement of a second cluster, except after allowFounding.
// A new node writes one if it finds Consul empty and no other node there.
func (c *consul) put(value []byte, modified uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	d, err := c.parseLocked(value)
	guarded := c == c.w.consul && !c.founding
	if c.now.modified != modified || (guarded && err == nil && d.Generation == 0 && c.w.founded()) {
		return false
	}
	c.changeLocked(func(next *catalog) {
		next.value, next.modified, next.valueAt = value, next.index, next.index
	})
	if err == nil {
		c.w.trace.note(c.name, "placement %d: %s", d.Generation, d.Why)
		if c == c.w.consul {
			c.w.placed(d)
		}
	}
	return true
}

// allowFounding lets a node found a new cluster beside the first one, or no longer. It takes an operator
// to get that node back, and only the power cut has one.
func (c *consul) allowFounding(allowed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.founding = allowed
}

// deletePlacement deletes the placement's key, as an operator may.
func (c *consul) deletePlacement() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changeLocked(func(next *catalog) { next.value, next.modified, next.valueAt = nil, 0, next.index })
}

// stored returns the placement that Consul holds, nil for none, and when it was written.
func (c *consul) stored() (*placement.Document, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now.modified == 0 {
		return nil, 0
	}
	d, err := c.parseLocked(c.now.value)
	if err != nil {
		c.w.fail("Consul holds no placement: %v", err)
	}
	return d, c.now.modified
}

// parseLocked returns the same document for the same text.
func (c *consul) parseLocked(text []byte) (*placement.Document, error) {
	if d := c.parsed[string(text)]; d != nil {
		return d, nil
	}
	d, err := placement.Parse(text)
	if err == nil {
		c.parsed[string(text)] = d
	}
	return d, err
}

// restart brings Consul back as it once was: empty, or some time ago.
func (c *consul) restart(empty bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.life++
	next := &catalog{index: 5, servicesAt: 5, valueAt: 5}
	if !empty && len(c.past) > 0 {
		next = c.past[c.rng.IntN(len(c.past))]
	}
	c.publishLocked(next)
}

// setDown takes all of Consul out of reach, or back.
func (c *consul) setDown(down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down = down
	if down {
		c.life++
	}
}

// checkAll does what the agents do: it asks each registered node whether it is well.
func (c *consul) checkAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down {
		return
	}
	c.flip = !c.flip
	was := c.now.services
	is := maps.Clone(was)
	changed := false
	for _, id := range slices.Sorted(maps.Keys(was)) {
		e := was[id]
		n := c.w.nodeAt(e.Member)
		failing := n.consul() != c || !c.w.passes("consul", e.Member) || n.displaced() || (c.flapping[id] && c.flip)
		if failing != e.Failing {
			e.Failing, changed = failing, true
			is[id] = e
		}
	}
	if changed {
		c.changeLocked(func(next *catalog) { next.services, next.servicesAt = is, next.index })
	}
}

// cloneEntry is the key of a clone in catalog.services: its own agent lists it beside the original.
const cloneEntry = "clone"

// register enters a node as it wants to be known, unless it is already. Its check comes later.
func (c *consul) register(m placement.Member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := m.ID
	if c.w.nodeAt(m) != c.w.node(id) {
		id = cloneEntry
	}
	e, known := c.now.services[id]
	m.Failing = e.Failing
	if known && e.Member == m {
		return
	}
	renamed := e.Member
	renamed.Cluster, renamed.ClusterNodes = m.Cluster, m.ClusterNodes
	m.Failing = m.Failing || !known || renamed != m // until its first check
	c.changeLocked(func(next *catalog) {
		next.services[id] = membership.Entry{Member: m, Created: next.index}
		next.servicesAt = next.index
	})
}

// lists reports whether a node is registered.
func (c *consul) lists(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.now.services[id]
	return known
}

func (c *consul) deregister(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.now.services[id]; known {
		c.changeLocked(func(next *catalog) {
			delete(next.services, id)
			next.servicesAt = next.index
		})
	}
}

// flap lets the check of a node fail every other time, or no more.
func (c *consul) flap(id string, flaps bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.flapping, id)
	if flaps {
		c.flapping[id] = true
	}
}

// run checks the nodes until done is closed.
func (c *consul) run(done <-chan struct{}) {
	for {
		pause := 500*time.Millisecond + time.Duration(c.rng.Int64N(int64(time.Millisecond)))
		select {
		case <-done:
			return
		case <-time.After(pause):
			c.checkAll()
		}
	}
}
