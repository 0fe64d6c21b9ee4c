package wire

import (
	"bytes"
	"time"
)

// This file records how punctual each node is, for package slowness, which draws the conclusions. The timeout loop does
// the work, so a request costs nothing more. Pings and pongs carry that package's notes, which mean nothing here.

const (
	// outageAfter is how long a node has to leave a ping unanswered, and send nothing else, to count as out.
	outageAfter = time.Second
	// bulkBytes is the traffic between two calls of Observe from which a late response may just have queued behind it.
	bulkBytes = 1 << 20
	// routeDrift is how far each call of Observe accepts a longer round trip as the node's distance. At one call a
	// second, that is 72 ms in an hour.
	routeDrift = 20 * time.Microsecond
	maxNote    = 1 << 10 // bytes; a longer note is dropped
)

// An Observation is how a node has responded since the last call of Pool.Observe.
type Observation struct {
	// LatePing says that a pong took 50 ms longer than the node's distance explains. A pong waits for no disk.
	LatePing bool
	// LateRequest says the same of a read or a plain write of one key.
	LateRequest bool
	// Outage says that the connection broke, or that the node fell silent for a second. An outage is reported once,
	// however long it lasts, and nothing is late meanwhile. A graceful shutdown is no outage.
	Outage bool
	// Note is what the node's last pong carried: see ServerOptions.Note. It is nil if no pong came.
	Note []byte
	// Distance is the shortest round trip that the node has had in about the last hour.
	Distance time.Duration
}

// punctuality is what a peer gathers for Observe. Unlike health, it outlasts connections.
type punctuality struct {
	Observation
	up bool // the node has responded since its last outage
}

// A pingPlan has the arguments of the last call of Observe.
type pingPlan struct {
	every time.Duration
	note  []byte
}

// Observe returns an Observation of each node that the pool knows, by ID. Call it once a second. From now on, each
// connected node is pinged at least every pingEvery, and the pings carry note, which must not be changed afterwards.
func (p *Pool) Observe(pingEvery time.Duration, note []byte) map[string]Observation {
	p.pings.Store(&pingPlan{pingEvery, note})
	peers := *p.peers.Load()
	traffic := map[string]int64{}
	for l, n := range peers {
		traffic[l.node] += n.traffic.Swap(0)
	}
	all := map[string]Observation{}
	for l, n := range peers {
		if l.large {
			continue
		}
		o := n.takeObservation()
		if traffic[l.node] >= bulkBytes {
			o.LatePing, o.LateRequest = false, false
		}
		all[l.node] = o
	}
	return all
}

func (n *peer) takeObservation() Observation {
	n.mu.Lock()
	defer n.mu.Unlock()
	o, trip := n.punctuality.Observation, time.Duration(n.roundTrip.Load())
	if o.Distance == 0 || trip < o.Distance+routeDrift {
		o.Distance = trip
	} else {
		o.Distance += routeDrift
	}
	n.punctuality.Observation = Observation{Distance: o.Distance}
	return o
}

// observeLocked records one tick of the timeout loop. ping and request are the ages of the unanswered ping and of the
// oldest request for a key, and heard says that bytes have come since the last tick.
func (n *peer) observeLocked(ping, request time.Duration, heard bool) {
	p := &n.punctuality
	switch {
	case n.why != nil:
	case min(ping, n.unheard) >= outageAfter+p.Distance:
		n.noteOutageLocked()
	case !p.up:
		p.up = heard
	case p.Distance > 0: // until then, a far node would look late
		limit := silentAfter + p.Distance + p.Distance/4
		p.LatePing = p.LatePing || ping >= limit
		p.LateRequest = p.LateRequest || request >= limit
	}
}

// noteOutageLocked notes that the node has stopped responding, unless it has said that it shuts down.
func (n *peer) noteOutageLocked() {
	p := &n.punctuality
	p.Outage = p.Outage || (p.up && !n.leaving)
	p.up = false
}

// isPingPlanned reports whether Observe wants a ping, so long after the last one.
func (n *peer) isPingPlanned(since time.Duration) bool {
	plan := n.pool.pings.Load()
	return plan != nil && !n.large && since >= plan.every
}

// pingNote returns what the next ping carries.
func (n *peer) pingNote() []byte {
	if plan := n.pool.pings.Load(); plan != nil {
		return plan.note
	}
	return nil
}

// idleInterval returns how long the timeout loop may sleep while no request is pending.
func (p *Pool) idleInterval() time.Duration {
	if plan := p.pings.Load(); plan != nil {
		return min(checkIdleEvery, plan.every)
	}
	return checkIdleEvery
}

// keepNoteLocked keeps a copy of what a pong has carried.
func (n *peer) keepNoteLocked(note []byte) {
	if len(note) <= maxNote {
		n.punctuality.Note = bytes.Clone(note)
	}
}

// pong answers a ping that has carried note.
func (c *serverConn) pong(note []byte) {
	var reply []byte
	if exchange := c.server.opts.Note; exchange != nil && len(note) <= maxNote {
		reply = exchange(note)
	}
	c.signal(kindPong, reply...)
}
