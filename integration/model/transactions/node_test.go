package transactions

import (
	"fmt"

	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

// This file is node/replica, node/handoff and node/repair.

// A cell is a record.Record without pointers, which is cheaper to copy.
type cell struct {
	version, origin  record.Version
	value            value // zero for a tombstone
	pending          int8  // the register of the decision, zero for none
	derived, ordered bool
}

func (c cell) exists() bool { return c.value != 0 }

func (c cell) known() record.Version {
	if c.origin.IsZero() {
		return c.version
	}
	return c.origin
}

// again returns the record that stores c again: clients go on knowing it by the same version.
func (c cell) again() cell {
	c.origin = c.known()
	return c
}

func (c cell) record() record.Record {
	return record.Record{Version: c.version, Origin: c.origin, Deleted: !c.exists(), Flags: uint64(c.value)}
}

func (c cell) String() string {
	text := fmt.Sprintf("%d@%s", c.value, short(c.version))
	if !c.origin.IsZero() {
		text += " origin " + short(c.origin)
	}
	if c.pending != 0 {
		text += " pending on " + nameOf(int(c.pending))
	}
	return text
}

func short(v record.Version) string { return fmt.Sprintf("%d.%d", v.HLC, v.Writer) }

func nameOf(register int) string {
	if register < keys {
		return string(rune('a' + register))
	}
	return fmt.Sprint("decision ", register-keys)
}

// stored is what one replica has of a register.
type stored struct {
	cell
	ballot  record.Version
	since   int  // when the record was stored
	noted   bool // the record counted as accepted when a ballot came that is no intent
	fetched bool // from the earlier epoch
}

// A slot moves once at most, so it has two replica sets.
const epochs = 2

type slot struct {
	epoch     int
	replicas  [epochs][replicas]slotState
	stays     [replicas]bool // the replica is in both sets, and keeps its records
	watermark record.Version // the highest of any replica
}

type slotState struct {
	fence, watermark record.Version
	sealed           bool // it has promised the next epoch
	inSync           bool // of the second set only
}

type op int8

const (
	opRead op = iota
	opPrepare
	opIntent
	opAccept // also read repair
	opWrite
	opWriteAsked // a plain write whose gateway has asked a quorum first
)

var opNames = [...]string{"read", "prepare", "intent", "accept", "write", "write, having asked"}

type request struct {
	op              op
	register, epoch int
	cell            // of a prepare, only the version
}

type message struct {
	request
	to int
}

type status int8

const (
	granted status = iota
	rejected
	oldEpoch
)

var statusNames = [...]string{"ok", "rejected", "old epoch"}

type reply struct {
	cell
	status              status
	accepted, collected bool
	above               record.Version
	raw                 *stored // for a list, which gets records as they are stored
}

// create makes an empty register in a random slot.
func (w *world) create(register int) {
	w.stores[register], w.slotOf[register] = [epochs][replicas]stored{}, w.intN(slots)
}

// seen is replica.Seen.
func seen(s *stored, watermark record.Version) (_ cell, collected bool) {
	if !watermark.IsZero() {
		if rec, collected := replica.Seen(s.record(), watermark); collected {
			return cell{version: rec.Version}, true
		}
	}
	return s.cell, false
}

func (w *world) serve(q *request, to int, r *reply) {
	w.now++
	state := &w.slots[w.slotOf[q.register]].replicas[q.epoch][to]
	if r.status = oldEpoch; !state.sealed {
		if q.epoch > 0 {
			w.fetch(q.register, to)
		}
		w.answer(q, &w.stores[q.register][q.epoch][to], state, r)
	}
	if w.log != nil {
		w.log("%4d     %s, replica %d.%d: %s %v: %s, had %v, accepted %v", w.now, nameOf(q.register), q.epoch,
			to, opNames[q.op], q.cell, statusNames[r.status], r.cell, r.accepted)
	}
}

func (w *world) answer(q *request, s *stored, state *slotState, r *reply) {
	r.cell, r.collected = seen(s, state.watermark)
	r.status, r.raw = granted, s
	r.accepted = !s.ballot.After(r.version) || (s.noted && !r.collected)
	r.above = record.Later(r.version, record.Later(s.ballot, state.fence))
	if q.op == opRead {
		return
	}
	key := replica.KeyState{Version: r.version, Deleted: !r.exists(), Accepted: r.accepted,
		Derived: r.derived, Ballot: s.ballot, Fence: state.fence}
	if q.op == opPrepare || q.op == opIntent {
		if !replica.MayPromise(key, q.version) {
			r.status = rejected
			return
		}
		s.ballot, s.noted = q.version, r.accepted && (q.op == opPrepare || w.without == intentStops)
		return
	}
	if q.pending != 0 && q.pending != s.pending && w.without != watermarkIsNoRecord {
		key.Accepted = false
	}
	switch replica.Decide(key, replica.Write{Version: q.version, Deleted: !q.exists(),
		AskedFirst: q.op == opWriteAsked}) {
	case replica.Reject:
		r.status = rejected
	case replica.Accept:
		if q.op != opAccept && s.pending != 0 {
			w.reach(putReplacesPending)
		}
		s.cell, s.noted, s.since = q.cell, false, w.now
	}
}

// merge copies another replica's record, if it is newer.
func (w *world) merge(s *stored, state *slotState, rec cell) {
	if own, _ := seen(s, state.watermark); rec.version.After(own.version) {
		s.cell, s.noted, s.since = rec, false, w.now
	}
}

// restart takes away what a replica of each slot has only in memory.
func (w *world) restart(i int) {
	for register := range keys + w.numTries {
		w.stores[register][0][i].noted, w.stores[register][1][i].noted = false, false
	}
}

// compare is anti-entropy for one register.
func (w *world) compare(register int) {
	s, order := &w.slots[w.slotOf[register]], w.order()
	if to, from := order[0], order[1]; s.inSync() {
		copies := &w.stores[register][s.epoch]
		rec, _ := seen(&copies[from], s.replicas[s.epoch][from].watermark)
		w.merge(&copies[to], &s.replicas[s.epoch][to], rec)
		if w.log != nil {
			w.log("%4d     %s, replica %d.%d: anti-entropy: %v", w.now, nameOf(register), s.epoch, to, rec)
		}
	}
}

func (s *slot) inSync() bool {
	set := &s.replicas[1]
	return s.epoch == 0 || (set[0].inSync && set[1].inSync && set[2].inSync)
}

// move gives a slot its second replica set, or brings one replica of that in sync.
func (w *world) move(number int) {
	if s := &w.slots[number]; s.epoch == 0 {
		s.epoch, s.stays = 1, [replicas]bool{w.oneIn(2), w.oneIn(2)}
	} else {
		w.catchUp(number, w.intN(replicas))
	}
}

// sources seals a majority of the first replica set for a replica of the second, and takes their fences.
func (w *world) sources(s *slot, to int) (from [replicas]bool) {
	order := w.order()
	from[order[0]], from[order[1]] = true, true
	from[to] = from[to] || s.stays[to]
	for i := range replicas {
		if from[i] {
			s.replicas[0][i].sealed = true
			s.replicas[1][to].fence = record.Later(s.replicas[1][to].fence, s.replicas[0][i].fence)
		}
	}
	return from
}

// fetch gets one register from a majority of the earlier replicas, unless the replica has it.
func (w *world) fetch(register, to int) {
	s, own := &w.slots[w.slotOf[register]], &w.stores[register][1][to]
	if own.fetched || s.replicas[1][to].inSync {
		return
	}
	for i, asked := range w.sources(s, to) {
		if other := &w.stores[register][0][i]; asked {
			rec, _ := seen(other, s.replicas[0][i].watermark)
			w.merge(own, &s.replicas[1][to], rec)
			own.ballot = record.Later(own.ballot, other.ballot)
		}
	}
	if own.fetched = true; own.pending != 0 {
		w.reach(pendingMoved)
	} else if register >= keys && own.exists() {
		w.reach(decisionMoved)
	}
}

func (w *world) catchUp(number, to int) {
	s := &w.slots[number]
	if s.replicas[1][to].inSync {
		return
	}
	var watermark record.Version
	for i, asked := range w.sources(s, to) {
		if asked {
			watermark = record.Later(watermark, s.replicas[0][i].watermark)
		}
	}
	for register := range keys + w.numTries {
		if w.slotOf[register] == number {
			w.fetch(register, to)
		}
	}
	s.replicas[1][to].inSync = true
	w.forget(number, 1, to, watermark)
}

// forget raises a replica's GC watermark, and keeps only the ballots of the tombstones up to it.
func (w *world) forget(number, epoch, i int, watermark record.Version) {
	slot := &w.slots[number]
	state := &slot.replicas[epoch][i]
	state.watermark = record.Later(state.watermark, watermark)
	slot.watermark = record.Later(slot.watermark, watermark)
	for register := range keys + w.numTries {
		s := &w.stores[register][epoch][i]
		if w.slotOf[register] != number || s.exists() || s.version.IsZero() || s.version.After(watermark) {
			continue
		}
		if register < keys {
			w.collectedSince = max(w.collectedSince, s.since)
			w.reach(keyCollected)
		} else {
			w.reach(decisionCollected)
		}
		s.cell, s.noted = cell{}, false
	}
	if w.log != nil {
		w.log("%4d     slot %d, replica %d.%d: watermark %s", w.now, number, epoch, i, short(watermark))
	}
}

// collect removes the tombstones of a slot up to one of them: all replicas are fenced, get the newest
// records, and forget.
func (c *client) collect() {
	w := c.w
	number, upTo := w.someTombstone()
	if upTo.IsZero() {
		return
	}
	s := &w.slots[number]
	epoch := s.epoch
	for i := 0; epoch > 0 && i < replicas; i++ {
		w.catchUp(number, i)
	}
	each := func(do func(i int, state *slotState) bool) bool {
		for _, i := range w.order() {
			if c.step(); s.replicas[epoch][i].sealed || !do(i, &s.replicas[epoch][i]) {
				return false
			}
		}
		return true
	}
	noPending := func(i int, _ *slotState) bool {
		for key := range keys {
			rec := &w.stores[key][epoch][i]
			if w.slotOf[key] == number && rec.pending != 0 && !rec.exists() && !rec.version.After(upTo) {
				w.reach(collectionStopped)
				return w.without == collectionStops
			}
		}
		return true
	}
	if w.without == stopsAfterFence && !each(noPending) {
		return
	}
	var newest [registers]cell
	_ = each(func(i int, state *slotState) bool {
		state.fence = record.Later(state.fence, upTo)
		for register := range keys + w.numTries {
			rec := w.stores[register][epoch][i].cell
			if w.slotOf[register] == number && rec.version.After(newest[register].version) {
				newest[register] = rec
			}
		}
		return w.without == stopsAfterFence || noPending(i, state)
	}) && each(func(i int, state *slotState) bool {
		for register := range keys + w.numTries {
			w.merge(&w.stores[register][epoch][i], state, newest[register])
		}
		return true
	}) && each(func(i int, _ *slotState) bool {
		w.forget(number, epoch, i, upTo)
		return true
	})
}

// someTombstone returns the slot and the version of a tombstone that a replica has, zero if it finds none.
func (w *world) someTombstone() (slot int, version record.Version) {
	n, i := keys+w.numTries, w.intN(replicas)
	for first, j := w.intN(n), 0; j < n; j++ {
		register := (first + j) % n
		slot = w.slotOf[register]
		s := &w.stores[register][w.slots[slot].epoch][i]
		if !s.exists() && !s.version.IsZero() {
			if s.ordered && w.oneIn(2) {
				return slot, record.Later(s.version, s.ballot)
			}
			return slot, s.version
		}
	}
	return 0, record.Version{}
}
