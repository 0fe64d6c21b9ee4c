package transactions

import "ringkv/hashring/protocol/record"

// This file is transaction.go and decision.go of package coordinator.

// A try is one try of a transaction. Others may use changed and values only after they have read a
// decision that says committed, since these stand for its value.
type try struct {
	id, ballot record.Version
	decision   int // the register
	changed    keySet
	values     [keys]value
}

// members is what a try knows about its keys.
type members struct {
	promised keySet
	epochs   [keys]int
	old      [keys]cell
}

// decided is the value of each decision that says committed.
const decided value = 1

func (t *try) newRecord(key int) cell {
	return cell{version: t.id, value: t.values[key], derived: true, ordered: true}
}

func (c *client) newTry(written keySet) *try {
	w := c.w
	if w.numTries == maxTries {
		panic(gaveUp{})
	}
	var above record.Version
	for key := range keys {
		if written.has(key) {
			above = record.Later(above, c.above[key])
		}
	}
	t := &w.tries[w.numTries]
	*t = try{id: c.nextVersion(above), decision: keys + w.numTries}
	if t.ballot = record.BallotOf(t.id); w.without == adjacentBallot {
		c.clock += 20
		t.id.HLC = c.clock
	}
	w.numTries++
	w.create(t.decision)
	return t
}

// transact makes one try, and reports whether it took effect. If not, it never will. plan has the new
// values. decide runs under the intents, and returns false to roll back.
func (c *client) transact(call *call, written keySet, plan func(t *try),
	decide func(t *try, old *[keys]cell) bool) bool {
	w, t := c.w, c.newTry(written)
	plan(t)
	var m members
	accept := func(key int, rec cell, version record.Version) bool {
		return !m.promised.has(key) || c.accept(key, m.epochs[key], rec, version) == done
	}
	acceptOld := func(key int) bool {
		old := m.old[key]
		if t.changed.has(key) {
			old.pending, old.ordered = int8(t.decision), true
			return accept(key, old, t.ballot) || w.without == decisionFollows
		}
		return w.without == unchangedAccepted || accept(key, old, t.ballot)
	}
	ok := c.each(written, false, func(key int) bool {
		return c.putIntent(t, &m, key) && (w.without != intentsFirst || acceptOld(key))
	})
	if !ok || !decide(t, &m.old) {
		c.each(written, true, func(key int) bool { return accept(key, m.old[key], t.ballot) })
		return false
	}
	ok = w.without == intentsFirst || c.each(written, false, acceptOld)
	if ok && t.changed == 0 {
		return true
	}
	if !ok || !c.commit(t) {
		c.each(written, true, func(key int) bool {
			old := m.old[key]
			if old.ordered = true; old.origin.IsZero() {
				old.origin = t.ballot
			}
			return accept(key, old, t.id)
		})
		return false
	}
	w.reach(commits)
	call.end = w.now // the earliest time at which a gateway answers
	stored := c.each(t.changed, true, func(key int) bool {
		if w.without == valuesAtCommitVersion {
			return accept(key, t.newRecord(key).again(), c.nextVersion(t.id))
		}
		return accept(key, t.newRecord(key), t.id)
	})
	if !stored {
		w.reach(newValueRefused)
	}
	if stored || w.without == discardLast {
		c.accept(t.decision, c.epochOf(t.decision), cell{origin: t.id}, c.nextVersion(t.id))
	}
	return true
}

// each calls do for some keys, and reports whether it succeeded for all. After a failure it may skip the
// rest, unless all is set.
func (c *client) each(set keySet, all bool, do func(key int) bool) bool {
	ok := true
	for _, key := range c.w.order() {
		if set.has(key) && (ok || all || c.w.oneIn(2)) {
			ok = do(key) && ok
		}
	}
	return ok
}

// putIntent prepares a key, and finds out what it holds.
func (c *client) putIntent(t *try, m *members, key int) bool {
	f, ok := c.prepare(opIntent, key, t.ballot)
	if !ok {
		return false
	}
	old, ok := c.resolve(key, f.cell)
	if !ok {
		return false
	}
	m.promised, m.epochs[key], m.old[key] = m.promised|1<<key, f.epoch, old.again()
	return t.id.HLC > old.version.HLC
}

// commit writes the decision. It returns false if the transaction has aborted.
func (c *client) commit(t *try) bool {
	w, decision := c.w, cell{value: decided, ordered: true}
	res := c.accept(t.decision, c.epochOf(t.decision), decision, t.id)
	if res != done && w.without == decisionAtCommitVersion {
		decision.origin = t.id
		res = c.accept(t.decision, c.epochOf(t.decision), decision, c.nextVersion(c.above[t.decision]))
	}
	if res != inDoubt || w.without == doubtTakesBallot {
		return res == done
	}
	w.reach(ownerInDoubt)
	switch c.settleDecision(t) {
	case record.Aborted:
		return false
	case record.Forgotten:
		if w.reach(ownerFindsForgotten); w.without == forgottenIsNotAborted {
			return false
		} else if w.without != forgottenIsNotCommitted {
			panic(gaveUp{})
		}
	default:
		w.reach(ownerFindsCommitted)
	}
	return true
}

// settleDecision aborts a transaction unless it has committed, and returns the final verdict.
func (c *client) settleDecision(t *try) record.Verdict {
	after := c.change(t.decision, t.id, func(held cell) (cell, bool) {
		if record.VerdictOf(t.id, held.record()) != record.Undecided {
			return cell{}, false
		}
		c.w.reach(abortedByOthers)
		return cell{origin: t.ballot}, true
	})
	return record.VerdictOf(t.id, after.record())
}

// verdict is Coordinator.Outcome.
func (c *client) verdict(decision int) record.Verdict {
	w, t := c.w, &c.w.tries[decision-keys]
	for {
		if f := c.query(decision); f.chosen() || w.without == verdictOfQuorum {
			if verdict := record.VerdictOf(t.id, f.record()); verdict != record.Undecided {
				return verdict
			}
		}
		if c.waits() {
			continue
		}
		if w.without == abortTakesBallot {
			return record.Aborted
		}
		return c.settleDecision(t)
	}
}

// resolve returns what a record that a ballot has found stands for, or false if the key has to be
// prepared again.
func (c *client) resolve(key int, rec cell) (_ cell, ok bool) {
	if rec.pending == 0 {
		return rec, true
	}
	w, t := c.w, &c.w.tries[rec.pending-keys]
	var changes map[string]record.Record
	if c.forgotten[key] == t.id {
		w.reach(pendingOutlastsDecision)
	} else {
		switch c.verdict(t.decision) {
		case record.Committed:
			w.reach(foundCommitted)
			changes = w.changes
			changes[""] = t.newRecord(key).record()
		case record.Aborted:
			w.reach(foundAborted)
		default:
			// No history needs this second prepare: whoever has finished the transaction has stored a
			// record above this ballot, which therefore fails. The code has it, so the model does.
			w.reach(foundDeleted)
			c.forgotten[key] = t.id
			return rec, false
		}
	}
	next := rec.record().Resolved(changes)
	return cell{version: next.Version, origin: next.Origin, value: value(next.Flags), derived: true,
		ordered: true}, true
}

// finish is Coordinator.Finish.
func (c *client) finish(t *try) {
	if c.verdict(t.decision) != record.Committed {
		return
	}
	c.w.reach(nodeFinishes)
	c.each(t.changed, true, func(key int) bool {
		// The accept has no prepare, and may be in a later epoch than the transaction's.
		isStored := c.w.oneIn(2) && c.accept(key, c.epochOf(key), t.newRecord(key), t.id) == done
		if !isStored && c.w.without != finishSettles {
			c.read(key, t.id)
		}
		return true
	})
	c.query(t.decision)
	c.accept(t.decision, c.epochOf(t.decision), cell{origin: t.id}, c.nextVersion(record.Later(t.id, c.above[t.decision])))
}
