package coordinator

import (
	"time"

	"ringkv/gateway/record"
)

// This file keeps the operations of one coordinator from duelling over a key. Each prepare voids the
// ballots before it, and so does each plain write. With hundreds of clients on one key, no ballot
// would ever reach its accept. So:
//
//   - Ballots of a key take turns, in the order of their arrival.
//   - An operation that changes nothing, such as a failed condition, shares the result of a ballot
//     that began after it did. One ballot answers all of those that wait, and reads don't have to
//     wait for their turn to get it.
//   - Plain writes aren't sent between a prepare and its accept. They don't wait for each other.
//   - A key on which a ballot has lately been in vain is read before the next one. A condition that
//     fails then costs no fsync, and preempts nobody.
//
// The replicas' rules decide as before: the order here only saves work. Ballots of different
// coordinators still meet: see operation.pause and hotkeys.Duel.

// changeInTurn is change for an operation that may not have the key's turn yet. f is nil for a read.
// The outcome of another operation's ballot will do only if that is floor or later.
func (o *operation) changeInTurn(
	f func(held record.Record) *record.Record, floor record.Version,
) (before, after record.Record, err error) {
	isRead := f == nil
	if isRead {
		f = nothing
	}
	// The operation may have the turn already, and be resolving its own accept. Or its caller has the
	// turn of another key, for which the one that has this turn may be waiting.
	if o.lane != nil || o.underIntent {
		return o.change(f, floor)
	}
	o.openGate() // the gate may still be closed after a yielded turn, and the next holder needs it
	l := o.c.lanes.Join(o.key)
	defer o.c.lanes.Leave(o.key, l)
	defer o.endTurn()
	// Who began a ballot at the last moment would leave its outcome unknown, and so would all behind.
	until := time.Now().Add(time.Until(o.deadline) / 2)
	for {
		// The key held that record at some moment of that ballot, and so of this operation. But a
		// watcher must hear it from the nodes that it watches.
		last := l.Last.Load()
		if last.Began.After(o.began) && !floor.After(last.Record.Version) && o.from == nil &&
			(isRead || o.lane != nil && !o.checksOthers()) && f(last.Record) == nil {
			o.above = record.Later(o.above, last.Record.Version)
			return last.Record, last.Record, nil
		}
		if o.lane != nil {
			break
		}
		var news <-chan struct{} // only readers wake after each ballot: there may be thousands of writers
		if isRead && o.from == nil {
			news = last.Replaced
		}
		switch o.acquire(l.Turn, news, until) {
		case answered:
			o.lane = l
		case gaveUp:
			return before, after, o.noTurn()
		}
	}
	o.enter(nil)
	began := time.Now()
	if before, after, err = o.change(f, floor); err == nil {
		l.Publish(after, began)
	}
	return before, after, err
}

// endTurn lets the next operation have the key's turn, if this one has it. It opens the gate in any
// case: an operation that has yielded its turn still closes the gate for its later ballots.
func (o *operation) endTurn() {
	o.openGate()
	if o.lane != nil {
		<-o.lane.Turn
		o.lane = nil
	}
}

// noTurn is the error of an operation that has waited for its turn in vain. Those before it may be
// many, or may wait for nodes that are down.
func (o *operation) noTurn() *Error {
	o.enter(nil)
	o.candidates() // called for the notes that it records
	for _, replica := range o.replicas {
		if o.isUnheard(replica.ID) {
			o.errs.add(nodeDown, replica.ID, "doesn't answer")
		}
	}
	o.contended = true
	e := o.failed("earlier requests for this key took too long")
	if e.Err == ErrOverloaded && o.ctx.Err() == nil {
		o.c.turnWait.Reached()
	}
	return e
}

// closeGate keeps others from sending a prepare or a write of the key, until openGate. It must come
// before the version is made, so that versions leave in their order. If the gate stays closed for
// long, the operation goes on without it.
func (o *operation) closeGate() {
	if o.gated != nil || o.underIntent || !o.c.lanes.Has(o.key) {
		return
	}
	l := o.c.lanes.Join(o.key) // so that the next ballot finds the same gate
	if o.acquire(l.Gate, nil, time.Now().Add(time.Until(o.deadline)/4)) == answered {
		o.gated = l
	} else {
		o.c.lanes.Leave(o.key, l)
	}
}

// openGate does nothing unless this operation has closed the gate.
func (o *operation) openGate() {
	if o.gated != nil {
		<-o.gated.Gate
		o.c.lanes.Leave(o.key, o.gated)
		o.gated = nil
	}
}

// acquire takes a lock of a lane, and then returns answered. It returns again if news is closed
// first, and gaveUp if the time is up or the client has gone.
func (o *operation) acquire(lock chan<- struct{}, news <-chan struct{}, until time.Time) result {
	select {
	case lock <- struct{}{}:
		return answered
	default:
	}
	o.leave()
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case lock <- struct{}{}:
		return answered
	case <-news:
		return again
	case <-timer.C:
	case <-o.ctx.Done():
	}
	return gaveUp
}
