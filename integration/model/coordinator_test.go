package model

import (
	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
)

type kind string

const (
	read      kind = "read"
	write     kind = "write"
	writeBack kind = "write back"
	prepare   kind = "prepare"
	accept    kind = "accept"
	trace     kind = "trace"     // asks for a lineage.Report
	handOver  kind = "hand over" // one node asks another, to catch up

	volatilePrepare kind = "volatile prepare" // the first round of a batch
)

type request struct {
	kind       kind
	epoch      int
	value      value           // of prepare and trace, only the version
	parent     *lineage.Parent // of accept
	askedFirst bool
	again      bool // the value was there before: clients can't tell whether it is stored again
}

type status string

const (
	ok       status = "ok"
	rejected status = "rejected"
	oldEpoch status = "old epoch"
	slow     status = "slow" // no answer: those that are missing take long
)

type reply struct {
	status    status
	epoch     int // of oldEpoch: what the node has promised
	value     value
	accepted  bool // the value counts as accepted; of a rejected write: it did before
	neverHeld bool // of a rejected write: it was never held, and never will be
	collected bool
	above     record.Version  // a new version must be above this
	disk      disk            // of handOver
	report    *lineage.Report // of trace
}

// A gateway stamps versions with a clock of its own.
type gateway struct {
	id, epoch int
	clock     uint64
}

// An operation is what a gateway does for one request of a client. It runs as a coroutine: wait
// lets the world go on until there is a reply, and returns false when time is up.
type operation struct {
	*gateway
	w     *world
	wait  func() bool
	reply message

	epoch int
	round int      // counts the requests: replies to an earlier one come too late
	sent  *request // the latest
	heard set      // nodes that have answered it
	open  int      // copies of the present value that may be stored, or may be yet

	chosen value // what the latest ballot has committed

	inBatch bool // the next ballot begins with a volatile prepare
	isDead  bool // the gateway has died: it sends and hears nothing more
}

type result int

const (
	unknown   result = iota
	committed        // a majority has accepted it
	unseen           // no client has seen the value, or ever will
	preempted        // something newer is in the way
)

func (o *operation) replicas() set { return o.w.sets[o.epoch] }

// version returns a new version above another.
func (o *operation) version(above record.Version) record.Version {
	o.clock = max(o.clock, above.HLC) + 1
	if !o.w.collisions {
		o.clock += uint64(o.w.rng.IntN(3))
	}
	return record.Version{HLC: o.clock, Writer: uint64(o.id)}
}

// redate moves a new version ahead by any amount, if the world has arbitrary dates. The gateway's clock stays where it
// is, so its next version may be lower. Each such version has a Writer of its own, as if from another clock.
func (o *operation) redate(v record.Version) record.Version {
	if !o.w.anyDates || o.w.rng.IntN(2) == 0 {
		return v
	}
	o.w.redated++
	return record.Version{HLC: v.HLC + o.w.rng.Uint64N(1<<o.w.rng.IntN(12)), Writer: v.Writer + o.w.redated<<8}
}

// send sends a request to all replicas.
func (o *operation) send(q request) { o.sendIn(o.epoch, q) }

func (o *operation) sendIn(epoch int, q request) {
	q.epoch = epoch
	o.sent, o.heard, o.round = &q, 0, o.round+1
	if o.w.crashes && (q.kind == write || q.kind == accept) && o.w.rng.IntN(3) == 0 {
		o.sendTo(o.w.rng.IntN(len(o.w.nodes)))
		o.isDead = true
	}
	for id := range o.w.nodes {
		o.sendTo(id)
	}
}

func (o *operation) sendTo(id int) {
	if o.w.sets[o.sent.epoch].has(id) && !o.heard.has(id) && !o.isDead {
		o.open++
		m := message{op: o, round: o.round, node: id, request: o.sent}
		o.w.net = append(o.w.net, m)
	}
}

// next returns the first answer of another replica, or says that they are slow.
func (o *operation) next() (r reply, inTime bool) {
	for !o.isDead && o.wait() {
		r = o.reply.reply
		if r.status == slow {
			return r, true
		}
		if r.status != ok {
			o.open--
			o.clock = max(o.clock, r.above.HLC)
		}
		if !o.heard.has(o.reply.node) {
			o.heard |= 1 << o.reply.node
			return r, true
		}
	}
	return r, false
}

// found is what several replicas hold.
type found struct {
	value     value // the newest
	accepted  int   // so many have accepted it
	copied    bool  // others hold it as a copy
	collected bool
	blocked   bool // some replica's value, of whatever version, is a copy below a ballot
	above     record.Version
	values    []value // of all that have answered
}

// ask asks a majority what they hold, or to promise a ballot too. preempted: ask again. A volatile prepare waits for
// all replicas, unless they are slow.
func (o *operation) ask(q request) (f found, r result) {
	o.send(q)
	awaitsAll := func() bool { return q.kind == volatilePrepare && o.heard != o.replicas() }
	for answers, refused := 0, 0; answers < o.replicas().majority() || awaitsAll(); {
		r, inTime := o.next()
		f.above = later(f.above, r.above)
		switch {
		case !inTime:
			return f, unknown
		case r.status == oldEpoch:
			o.epoch = r.epoch
			return f, preempted
		case r.status == slow && answers >= o.replicas().majority():
			return f, committed
		case r.status == slow:
			return f, preempted
		case r.status == rejected:
			if refused++; refused > o.replicas().size()-o.replicas().majority() {
				return f, preempted
			}
			continue
		case r.value.version.After(f.value.version):
			f = found{value: r.value, above: f.above, values: f.values, blocked: f.blocked}
		}
		answers++
		f.values = append(f.values, r.value)
		f.blocked = f.blocked || !r.accepted
		if r.value.version == f.value.version {
			f.collected = f.collected || r.collected
			f.copied = f.copied || !r.accepted
			if r.accepted {
				f.accepted++
			}
		}
	}
	return f, committed
}

// get reads k.
func (o *operation) get() (value, result) {
	for try := 0; ; try++ {
		f, r := o.ask(request{kind: read})
		switch {
		case r == unknown:
			return value{}, unknown
		case r == preempted:
			continue
		case f.accepted >= o.replicas().majority(), f.collected && (!f.blocked || o.w.without == ballotOutlasts):
			return f.value, committed
		case f.copied || f.collected || try > 1:
			return o.change(same)
		}
		r = o.store(request{kind: writeBack, value: f.value, again: true})
		if r != preempted || o.w.without == readAccepted {
			return f.value, r
		}
	}
}

// put writes k, or deletes it if text is empty. askFirst asks which versions there are first.
func (o *operation) put(text string, askFirst bool) result {
	for {
		var f found
		if askFirst {
			var r result
			if f, r = o.ask(request{kind: read}); r == unknown {
				return unknown
			} else if r == preempted {
				continue
			}
		}
		v := value{version: o.redate(o.version(f.above)), text: text}
		q := request{kind: write, value: v, askedFirst: askFirst || o.w.without == askedFirst}
		if r := o.store(q); r != unseen || o.givesUp() {
			return r
		}
		askFirst = true
	}
}

// change puts f(k) in the place of k and returns what was there, as CASPaxos does it.
// A majority promises a ballot first: nothing older can be accepted behind its back.
func (o *operation) change(f func(found value) value) (value, result) {
	var above record.Version
	for {
		ballot := o.redate(o.version(above))
		before, isRead, r := o.firstRound(ballot, f)
		if isRead {
			return before.value, committed
		}
		above = later(above, before.above)
		if r == unknown {
			return value{}, unknown
		} else if r == preempted {
			continue
		}
		if o.w.collisions && inCollision(before.values, o.replicas().majority()) {
			before.value.origin = before.value.version.Reindexed()
		}
		next := f(before.value)
		again := next.text == before.value.text
		if o.w.collisions && ballot.HLC <= before.value.known().HLC {
			above = later(above, before.value.known())
			continue
		}
		if again && o.w.without == acceptMismatch {
			return before.value, committed
		}
		next.version, next.origin, next.derived, next.marked = ballot, record.Version{}, true, false
		if again {
			next.origin = before.value.known()
		}
		r = o.store(request{kind: accept, value: next, again: again, parent: before.value.asParent()})
		if r == committed {
			o.chosen = next
		}
		if r == committed || r == unknown || (r == unseen && !again && o.givesUp()) {
			return before.value, r
		}
	}
}

// firstRound prepares a ballot. Only the first ballot of an operation can be part of a batch.
func (o *operation) firstRound(ballot record.Version, f func(value) value) (before found, isRead bool, r result) {
	if o.inBatch {
		o.inBatch = false
		return o.beginBatch(ballot, f)
	}
	before, r = o.ask(request{kind: prepare, value: value{version: ballot}})
	return before, false, r
}

// givesUp says whether an unseen write ends as "not committed", instead of being tried again.
func (o *operation) givesUp() bool { return o.w.rng.IntN(3) == 0 }

func same(found value) value { return found }

// store sends a value until a majority of one epoch has accepted it, or never will.
func (o *operation) store(q request) result {
	o.open = 0
	for {
		elsewhere := o.open // copies in earlier epochs
		o.send(q)
		q.epoch = o.epoch
		accepted, refused, neverHeld, moved := 0, 0, 0, false
		all, majority := o.replicas().size(), o.replicas().majority()
		for !moved {
			switch lost := refused > all-majority; {
			case accepted >= majority:
				return committed
			case q.kind == write && elsewhere == 0 && neverHeld > all-majority:
				return unseen
			case lost && q.again:
				return preempted
			case lost && q.kind == write && o.w.without == keepVersion:
				return unseen
			case lost && o.heard.size() == all && o.open == 0:
				return unseen
			case lost && o.heard.size() == all:
				return o.resolve(q)
			}
			r, inTime := o.next()
			switch {
			case !inTime:
				return unknown
			case r.status == slow && q.again:
				return preempted
			case r.status == slow && refused > 0 && (q.kind == accept || refused > all-majority):
				return o.resolve(q)
			case r.status == slow:
			case r.status == ok:
				accepted++
			case r.status == oldEpoch && q.kind != accept: // a ballot counts in its own epoch only
				o.epoch, moved = r.epoch, true
			case r.status == rejected && q.kind == write && r.accepted:
				o.open++
				accepted++
			default:
				refused++
				if r.neverHeld {
					neverHeld++
				}
			}
		}
	}
}
