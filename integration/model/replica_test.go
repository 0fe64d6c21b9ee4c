package model

import (
	"math/bits"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

// A set holds small numbers: nodes, or epochs.
type set uint16

func (s set) has(i int) bool { return s>>i&1 == 1 }
func (s set) size() int      { return bits.OnesCount16(uint16(s)) }
func (s set) majority() int  { return s.size()/2 + 1 }

// A value is what a node holds of k.
type value struct {
	version record.Version
	origin  record.Version // by which clients know it, if it was stored again
	text    string         // empty for a tombstone
	derived bool           // its writer had looked at the one before
	marked  bool           // a copy that has replaced another value with its index
}

// known is the version by which clients know the value.
func (v value) known() record.Version {
	if v.origin.IsZero() {
		return v.version
	}
	return v.origin
}

const none = -1 // no epoch

// reservedSteps is how far an accept reserves ballots: some later ones are below that, and some above.
const reservedSteps = 4

// A node holds k, and promises about its slot.
type node struct {
	id       int
	up, lost bool
	disk
	memory
}

// disk is what a restart leaves.
type disk struct {
	epoch     int // promised: the node refuses requests of earlier ones
	inSync    int // the latest epoch in which the node had everything
	history   set // the epochs promised since then
	value     value
	ballot    record.Version // promised: the node refuses everything below
	reserved  record.Version // promises up to here are made in memory only
	fence     record.Version // the node refuses everything up to here
	watermark record.Version // up to here, "absent" means "deleted"
	horizon   record.Version // no volatile promise is above it
	unsynced  value          // its fsync has failed, so the node sees it only after a restart; only scripts set it
}

var empty = disk{epoch: none, inSync: none}

// memory is what a restart takes away.
type memory struct {
	answers       map[int]disk // what other nodes have handed over in this epoch
	caughtUp      bool         // they were enough
	nextWatermark record.Version
	acceptedIn    int      // the epoch in which this node accepted the value; none for a copy
	held          []tenure // the latest versions held, without a gap
	since         record.Version
	trail
	promises
}

// A tenure is a version that a node held.
type tenure struct {
	version    record.Version
	acceptedIn int
}

func later(a, b record.Version) record.Version {
	if b.After(a) {
		return b
	}
	return a
}

// seen returns the value as the node answers it. collected: all replicas know that k was deleted.
func (d *disk) seen() (v value, collected bool) {
	if d.value.text != "" || d.value.version.After(d.watermark) || d.watermark.IsZero() {
		return d.value, false
	}
	return value{version: d.watermark}, true
}

// serve answers a request. ready is false while the request has to wait.
func (n *node) serve(q *request, w *world) (r reply, ready bool) {
	if q.kind == trace {
		return reply{status: ok, report: n.report(q, w)}, true
	}
	if q.parent != nil { // whatever becomes of the accept
		n.note(lineage.Event{Version: q.value.version, Parent: q.parent})
	}
	if q.epoch < n.epoch {
		return reply{status: oldEpoch, epoch: n.epoch}, true
	}
	if q.epoch > n.epoch {
		n.promise(q.epoch, w)
	}
	if q.kind == handOver {
		return reply{status: ok, disk: n.disk}, true
	}
	if n.inSync != n.epoch && !n.caughtUp && w.without != catchUp {
		return reply{}, false
	}
	held, collected := n.seen()
	accepted := !n.ballot.After(held.version) || n.acceptedIn == n.epoch ||
		w.without == copiesUnproven
	key := n.withPromises(replica.KeyState{
		Version: held.version, Deleted: held.text == "", Accepted: accepted, Derived: held.derived,
		Ballot: n.ballot, Fence: n.fence,
	}, q, w)
	r = reply{status: ok, value: held, accepted: accepted, collected: collected}
	r.above = later(later(held.version, key.Ballot), key.Fence)
	switch q.kind {
	case read:
		w.checkGaps(r, n.epoch)
		return r, true
	case volatilePrepare:
		r.status = n.promiseInMemory(key, q.value.version, w)
		return r, true
	case prepare:
		if !replica.MayPromise(key, q.value.version) {
			r.status = rejected
			return r, true
		}
		if w.without == fallbackIsStored && n.entry == q.value.version {
			return r, true
		}
		n.ballot = q.value.version
		n.takeOver(n.ballot, w)
		if accepted {
			n.acceptedIn = n.epoch // whoever has the ballot knows of it
		}
		return r, true
	}
	if (w.without == sameIndexRefused || w.older.has(n.id)) && key.Version.After(q.value.version) {
		key.Version.HLC++ // so Decide sees a later value that has another index
	}
	verdict := replica.Decide(key, replica.Write{
		Version: q.value.version, Deleted: q.value.text == "", AskedFirst: q.askedFirst,
		Collides: w.collisions && q.kind != accept && (q.value.collides(held.version) || q.value.marked),
	})
	switch verdict {
	case replica.Accept:
		n.takeOver(q.value.version, w)
		n.dropBallot(q.value, w)
		n.store(q.value, n.epoch, w)
		if q.kind == accept && held.derived && q.value.text != "" {
			n.reserved = record.Version{HLC: q.value.version.HLC + reservedSteps}
		}
	case replica.Reject:
		r.status = rejected
		r.accepted, r.neverHeld = n.everHeld(q.value.version, w)
	}
	return r, true
}

// everHeld says whether the node held a version that it refuses now. "Never" must stay true, and
// nothing that was decided with this node may rest on the version.
func (n *node) everHeld(v record.Version, w *world) (accepted, never bool) {
	for _, t := range n.held {
		if t.version == v {
			return t.acceptedIn == n.epoch, false
		}
	}
	known := (len(n.held) > 0 && v.After(n.since)) || w.without == restartsForget
	isBelowFloor := !v.After(n.floor) && w.without != floorHides
	promised := (later(n.ballot, n.entry).After(v) && w.without != ballotsHide) || isBelowFloor
	return false, known && !promised && n.value.version.After(v) && v.After(n.fence)
}

// store puts a newer value in the place of the one that is there.
func (n *node) store(v value, acceptedIn int, w *world) {
	if v.derived {
		n.note(lineage.Event{Version: v.version, Stored: true, Epoch: uint64(n.epoch),
			Accepted: !n.ballot.After(v.version) || w.without == linksUnproven})
	}
	switch {
	case len(n.held) == 0:
		before, _ := n.seen()
		n.since = before.version
	case len(n.held) == 3:
		n.since, n.held = n.held[0].version, n.held[1:]
	}
	n.held = append(n.held, tenure{v.version, acceptedIn})
	n.value, n.acceptedIn, n.reserved = v, acceptedIn, record.Version{}
}

// merge copies another node's value if it is newer.
func (n *node) merge(other value, w *world) {
	own, _ := n.seen()
	newer := other.version.After(own.version)
	collided := (newer && (other.marked || other.collides(own.version))) ||
		(n.inSync != n.epoch && ((other.marked && other.version == own.version) || own.collides(other.version)))
	if newer {
		n.store(other, none, w)
	}
	if collided && w.collisions {
		n.value.marked, n.acceptedIn = true, none
		n.ballot = later(n.ballot, n.value.version.Reindexed())
	}
}

// promise makes the node refuse everything of earlier epochs.
func (n *node) promise(epoch int, w *world) {
	if w.without != epochFences {
		n.fence = later(n.fence, n.highest)
	}
	n.epoch, n.history = epoch, n.history|1<<epoch
	n.caughtUp, n.answers = false, nil
}

// catchUp ends the handoff of k if the node has heard enough. The base is the latest epoch in which
// anybody heard was in sync. A majority of its replicas must have answered, and of those of every
// epoch promised since. All who answered refuse earlier epochs: nothing can be added there.
func (n *node) catchUp(w *world) {
	heard, history, base := set(1<<n.id), n.history, n.inSync
	for id, other := range n.answers {
		heard |= 1 << id
		history |= other.history
		base = max(base, other.inSync)
	}
	if base == none && w.without != foundersOnly {
		return
	}
	for epoch := max(base, 0); epoch < n.epoch; epoch++ {
		need := w.sets[epoch].majority()
		if w.without == hearMajorities {
			need = 1
		}
		if (epoch == base || history.has(epoch)) && (heard&w.sets[epoch]).size() < need {
			return
		}
	}
	own := n.disk
	for id := range w.nodes { // in a fixed order, so that a seed plays the same history each time
		other := n.answers[id]
		v, _ := other.seen()
		n.ballot = later(n.ballot, other.ballot)
		n.merge(v, w)
		n.fence = later(n.fence, other.fence)
		n.nextWatermark = later(n.nextWatermark, other.watermark)
	}
	if w.batches {
		n.markStray(own, base, w)
	}
	n.caughtUp = true
}

// settle ends the handoff of the slot: the node has caught up on all its keys.
func (n *node) settle() {
	if !n.caughtUp || n.inSync == n.epoch {
		return
	}
	n.inSync, n.history = n.epoch, 1<<n.epoch
	n.collected(n.nextWatermark)
}

// collected removes a tombstone up to the watermark: without it, k counts as deleted too.
func (n *node) collected(watermark record.Version) {
	n.watermark = later(n.watermark, watermark)
	if n.value.text == "" && !n.value.version.After(n.watermark) {
		n.value, n.held = value{}, nil
	}
}

// restart takes away what is in memory.
func (n *node) restart(w *world) {
	n.up, n.memory = true, memory{acceptedIn: none}
	if n.unsynced.version.After(n.value.version) {
		n.value = n.unsynced
	}
	n.unsynced = value{}
	n.assumePromises(w)
	if w.without != logRestarts {
		n.forgotten = n.value.version
	}
	switch {
	case w.without == ballotsOnDisk, w.without == reservedCounts && n.reserved.After(n.ballot):
		n.ballot = record.Version{}
	default:
		n.ballot = later(n.ballot, n.reserved)
	}
}

// leave gives up the slot of a node that is no replica any more.
func (n *node) leave(w *world) {
	if n.epoch == none || n.inSync == none || w.sets[n.epoch].has(n.id) {
		return
	}
	for id, other := range w.nodes {
		if w.sets[n.epoch].has(id) && other.inSync < n.epoch && w.without != leaveLast {
			return
		}
	}
	n.disk = disk{epoch: n.epoch, inSync: none, history: 1 << n.epoch, fence: n.fence, horizon: n.horizon}
	n.memory = memory{acceptedIn: none, trail: n.trail, promises: n.promises}
}
