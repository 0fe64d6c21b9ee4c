package transactions

import "ringkv/hashring/protocol/record"

// This file is read.go, change.go, write.go and outcome.go of package coordinator.

// found is what a round has heard.
type found struct {
	cell              // the newest record
	epoch     int     // of the round
	answers   int     // replicas that have granted the request
	accepted  int     // of those, the ones that count for the newest record
	listed    int     // and those that count for it in a list
	none      int     // replicas that a list hears nothing from
	collected bool    // the newest record is a watermark
	intent    bool    // some replica doesn't count for what it holds
	doubtful  bool    // some replica may have got the request, or may still get it, and hasn't answered
	moved     bool    // some replica has named a later epoch
	granted   [3]bool // by replica
}

func (f *found) chosen() bool { return f.accepted >= quorum || (f.collected && !f.intent) }

func (f *found) add(r *reply) {
	f.answers++
	f.intent = f.intent || !r.accepted
	if r.raw.version.IsZero() && r.raw.ballot.IsZero() {
		f.none++
	}
	if r.version.After(f.version) {
		f.cell, f.accepted, f.listed, f.collected = r.cell, 0, 0, false
	}
	if r.version == f.version {
		if f.collected = f.collected || r.collected; r.accepted {
			f.accepted++
		}
		if !r.raw.version.IsZero() && !r.raw.ballot.After(r.version) {
			f.listed++
		}
	}
}

func (c *client) epochOf(register int) int { return c.epochs[c.w.slotOf[register]] }

// round sends a request to the replicas that haven't granted it, and listens until a quorum has.
func (c *client) round(q *request, f *found) {
	w := c.w
	if c.rounds--; c.rounds < 0 {
		panic(gaveUp{})
	}
	f.epoch = q.epoch
	var r reply
	for _, to := range w.order() {
		heard := f.answers < quorum
		if f.granted[to] || (!heard && q.op == opRead) {
			continue
		}
		if heard {
			c.step()
		}
		if w.chance(w.losses) || (!heard && w.oneIn(3)) {
			switch f.doubtful = true; {
			case q.op == opRead || w.oneIn(3):
			case w.oneIn(2):
				w.serve(q, to, &r)
			case w.numLate < len(w.late):
				w.late[w.numLate] = message{*q, to}
				w.numLate++
			}
			continue
		}
		switch w.serve(q, to, &r); {
		case !heard:
		case r.status == oldEpoch:
			c.epochs[w.slotOf[q.register]], f.moved = 1, true
		default:
			c.above[q.register] = record.Later(c.above[q.register], r.above)
			if r.status == granted {
				f.granted[to] = true
				f.add(&r)
			}
		}
	}
	c.step()
}

// query returns what a quorum holds.
func (c *client) query(register int) (f found) {
	for f.answers < quorum {
		f = found{}
		c.round(&request{op: opRead, register: register, epoch: c.epochOf(register)}, &f)
	}
	return f
}

// prepare reports whether a quorum has promised a ballot.
func (c *client) prepare(op op, register int, ballot record.Version) (f found, ok bool) {
	c.round(&request{op, register, c.epochOf(register), cell{version: ballot}}, &f)
	return f, f.answers >= quorum
}

// An outcome is what a gateway knows about a record that it has sent.
type outcome int

const (
	done outcome = iota
	noEffect
	inDoubt
)

// send brings a record to a quorum of one epoch.
func (c *client) send(op op, register, epoch int, rec cell) outcome {
	var f found
	for q := (request{op, register, epoch, rec}); ; {
		switch c.round(&q, &f); {
		case f.answers >= quorum:
			return done
		case f.answers == 0 && !f.doubtful:
			return noEffect
		case f.moved || !f.doubtful || c.w.oneIn(2):
			return inDoubt
		}
	}
}

// accept stores a record under a ballot.
func (c *client) accept(register, epoch int, rec cell, ballot record.Version) outcome {
	rec.version, rec.derived = ballot, true
	return c.send(opAccept, register, epoch, rec)
}

// read returns the newest record of a key that a quorum holds at floor or above, and that isn't pending.
func (c *client) read(key int, floor record.Version) cell {
	for {
		f := c.query(key)
		if c.w.without == pendingStops {
			f.pending = 0
		}
		switch early := floor.After(f.version); {
		case f.chosen() && f.pending == 0 && !early:
			return f.cell
		case f.intent || early || f.pending != 0:
			if c.waits() {
				continue
			}
			if f.pending != 0 && c.w.oneIn(2) {
				c.verdict(int(f.pending))
				continue
			}
		case c.send(opAccept, key, f.epoch, f.cell) == done: // read repair
			return f.cell
		}
		return c.change(key, floor, nil)
	}
}

// A changer returns what replaces a record, and false for no change.
type changer func(held cell) (next cell, ok bool)

// change is compare-and-set, and a ballot read if f is nil. It returns the record that a quorum has accepted.
func (c *client) change(register int, floor record.Version, f changer) cell {
	c.above[register] = record.Later(c.above[register], floor)
	for {
		ballot := c.nextVersion(c.above[register])
		found, ok := c.prepare(opPrepare, register, ballot)
		if !ok {
			continue
		}
		held, ok := c.resolve(register, found.cell)
		if !ok {
			continue
		}
		next, changes := cell{}, false
		if f != nil {
			next, changes = f(held)
		}
		if !changes {
			next = held.again()
		}
		next.version = ballot
		switch res := c.accept(register, found.epoch, next, ballot); {
		case res == done, res == inDoubt && changes && register < keys && c.tookEffect(register, next):
			return next
		}
		c.above[register] = record.Later(c.above[register], ballot)
	}
}

// tookEffect finds out what became of a record that is in doubt. If only its lineage would tell, the
// request gives up.
func (c *client) tookEffect(key int, rec cell) bool {
	held := c.change(key, rec.version, nil)
	if held.known() == rec.version && held.exists() == rec.exists() {
		return true
	}
	if !rec.version.After(held.known()) {
		panic(gaveUp{})
	}
	return false
}

// write makes one try of a plain write, and reports whether that took effect.
func (c *client) write(key int, v value, askedFirst bool) bool {
	op := opWrite
	if askedFirst {
		op = opWriteAsked
	}
	rec := cell{version: c.nextVersion(c.above[key]), value: v}
	res := c.send(op, key, c.epochOf(key), rec)
	return res == done || (res == inDoubt && c.tookEffect(key, rec))
}
