package locks

import (
	"math"

	"ringkv/hashring/protocol/lineage"
	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

// This file is node/replica.

type op string

const (
	opRead      op = "read"
	opPrepare   op = "prepare"
	opAccept    op = "accept"
	opWrite     op = "write"
	opWriteBack op = "write back"
	opTrace     op = "trace"
)

type request struct {
	op         op
	key, epoch int
	version    record.Version // the ceiling of a read, the ballot of a prepare, the write to trace
	intent     intent
	record     record.Record
	parent     *lineage.Parent
	askedFirst bool
	restores   bool // the accept changes nothing that clients see
}

type status string

const (
	granted     status = "ok"
	rejected    status = "rejected"
	tooLow      status = "below the ceiling"
	tooFarAhead status = "too far ahead"
	oldEpoch    status = "old epoch"
	silent      status = "no answer"
)

type reply struct {
	status      status
	node, epoch int
	record      record.Record
	accepted    bool
	collected   bool
	above       record.Version // a new version must be above this
	report      *lineage.Report
}

type node struct {
	machine
	id int
	disk
	memory
}

// disk is what a restart leaves.
type disk struct {
	records          [keys]record.Record // each with the ballot that is promised
	damaged          [keys]bool
	epoch, inSync    int
	fence, watermark record.Version
	movedCeiling     record.Version
}

// memory is what a restart takes away.
type memory struct {
	ceiling       record.Version
	noted         [keys]acceptance // what counted as accepted when a ballot came that is no intent
	syncing       *message         // a prepare on its way to the disk, which only reads pass
	fetched       [keys]bool       // in this epoch
	nextWatermark record.Version

	forgotten record.Version  // the newest version at the start
	events    []lineage.Event // not yet in log, which is large and made only if somebody asks
	log       *lineage.Log
}

type acceptance struct {
	version record.Version
	epoch   int // plus 1, so that the zero acceptance matches nothing
}

func (n *node) highestCeiling() record.Version { return record.At(n.wall().Add(maxSkew)) }

func (n *node) raiseCeiling(v record.Version) {
	if !v.IsZero() {
		n.ceiling = record.Later(n.ceiling, record.Version{HLC: v.HLC, Writer: math.MaxUint64})
	}
}

func (n *node) restart() {
	if m := n.syncing; m != nil {
		m.reply = reply{status: silent}
	}
	n.memory = memory{}
	for _, rec := range n.records {
		n.forgotten = record.Later(n.forgotten, rec.Version)
	}
	if n.w.without != ceilingRestarts {
		n.raiseCeiling(record.Later(n.movedCeiling, n.highestCeiling()))
	}
}

// state returns what the node answers about a key, and what it decides by.
func (n *node) state(key int) (reply, replica.KeyState) {
	seen, collected := replica.Seen(n.records[key], n.watermark)
	noted := n.noted[key] == acceptance{seen.Version, n.epoch + 1}
	s := replica.KeyState{Version: seen.Version, Deleted: seen.Deleted, Derived: seen.Derived,
		Ballot: seen.Ballot, Fence: n.fence, Accepted: !seen.Ballot.After(seen.Version) || noted}
	seen.Ballot = record.Version{}
	return reply{status: granted, node: n.id, record: seen, accepted: s.Accepted, collected: collected,
		above: record.Later(s.Version, record.Later(s.Ballot, s.Fence))}, s
}

// serve answers a message, or lets it wait for the disk.
func (n *node) serve(m *message) {
	q := m.request
	if q.op != opRead || q.epoch != n.epoch || n.inSync != n.epoch {
		if n.sync(); m.reply.status != "" {
			return
		}
	}
	if q.parent != nil {
		n.events = append(n.events,
			lineage.Event{Key: q.record.Key, Version: q.record.Version, Parent: q.parent})
	}
	if q.op == opTrace {
		m.reply = reply{status: granted, node: n.id, report: n.report(q)}
		return
	}
	n.epochBegins(q.epoch)
	switch {
	case q.epoch < n.epoch:
		m.reply = reply{status: oldEpoch, node: n.id, epoch: n.epoch}
	case n.damaged[q.key] || !n.fetch(q.key):
		m.reply = reply{status: silent}
	case q.op == opRead && q.version.After(n.highestCeiling()):
		m.reply = reply{status: tooFarAhead}
	case q.op == opRead:
		n.raiseCeiling(q.version)
		m.reply, _ = n.state(q.key)
	case q.op == opPrepare:
		n.prepare(m)
	default:
		m.reply = n.write(q)
	}
}

func (n *node) prepare(m *message) {
	switch r, s := n.state(m.request.key); {
	case !replica.MayPromise(s, m.request.version):
		m.reply = reply{status: rejected, above: r.above}
	case n.underCeiling(m.request):
		m.reply = n.ceilingRefusal()
	default:
		if n.syncing = m; !m.request.intent.locking {
			n.sync()
		}
	}
}

func (n *node) underCeiling(q *request) bool {
	return q.intent.locking && !q.version.After(n.ceiling) && n.w.without != aboveCeiling
}

func (n *node) ceilingRefusal() reply { return reply{status: tooLow, above: n.ceiling} }

// sync makes the promise durable that is on its way to the disk, and answers it.
func (n *node) sync() {
	m := n.syncing
	if m == nil {
		return
	}
	q := m.request
	m.reply, _ = n.state(q.key)
	if q.intent != (intent{}) && n.w.without != intentStops {
		n.noted[q.key] = acceptance{}
	} else if m.reply.accepted {
		n.noted[q.key] = acceptance{m.reply.record.Version, n.epoch + 1}
	}
	n.records[q.key].Ballot, n.syncing = q.version, nil
	n.clock.Observe(q.version)
	if n.underCeiling(q) && n.w.without != afterSync {
		m.reply = n.ceilingRefusal()
	}
}

func (n *node) write(q *request) reply {
	r, s := n.state(q.key)
	rec := q.record
	write := replica.Write{Version: rec.Version, Deleted: rec.Deleted, AskedFirst: q.askedFirst}
	switch replica.Decide(s, write) {
	case replica.Reject:
		return reply{status: rejected, node: n.id, above: r.above}
	case replica.Accept:
		n.store(q.key, rec)
	}
	return reply{status: granted, node: n.id}
}

// store puts a newer record in the place of the one that is there. The promise stays.
func (n *node) store(key int, rec record.Record) {
	rec.Ballot = n.records[key].Ballot
	n.records[key], n.noted[key] = rec, acceptance{}
	n.clock.Observe(rec.Version)
	if rec.Derived {
		n.events = append(n.events, lineage.Event{Key: rec.Key, Version: rec.Version, Stored: true,
			Accepted: !rec.Ballot.After(rec.Version), Epoch: uint64(n.epoch)})
	}
}

func (n *node) report(q *request) *lineage.Report {
	if n.log == nil {
		n.log = lineage.NewLog(n.forgotten)
	}
	for _, e := range n.events {
		n.log.Add(e)
	}
	n.events = n.events[:0]
	r := &lineage.Report{Floor: record.Later(n.records[q.key].Version, n.records[q.key].Ballot)}
	r.Links, r.Complete = n.log.Since(n.w.names[q.key], q.version, uint64(q.epoch))
	r.Complete = r.Complete && !n.damaged[q.key] && n.epoch == q.epoch && q.version.After(n.fence)
	return r
}
