package moves

import "ringkv/hashring/protocol/record"

// A mover moves the folder once. Its id is that of its actor.
type mover struct {
	*actor
	to    store
	fence int // the index of the mover key after this mover's last write of it

	cursor  int    // a release's position in ringkv's change feed
	held    keySet // the keys that had a holder when a pass last saw them
	early   keySet // the changes before the folder was closed, if pollWhenClosed is left out
	isFinal bool   // the folder is closed
	copies  int    // the number of keys that the last pass has written
}

// move is the whole protocol. A failure of any step ends it, and the folder stays where it is.
func (a *actor) move() {
	w := a.w
	a.isMover = true
	m := &mover{actor: a, to: a.readTable().owner.other()}
	w.logf("actor %d is a mover to %s", m.id, m.to)
	w.firstIndex[m.id] = w.lastIndex
	hasClaim := m.claim()
	claimed := w.now
	if hasClaim && m.takeFence() && m.copyWhileOpen() && m.outlastLeases(claimed) && m.enter(draining) && m.enter(closed) &&
		(w.without == copyAgain || m.copyWhileClosed()) && m.switchOwner() {
		if w.without == keepMoverKey {
			m.send(func() bool {
				if w.moverKey.index == m.fence {
					w.moverKey = moverKey{}
				}
				return true
			})
		}
		return
	}
	m.changeTable(func(t table) (table, bool) { return t.withoutMove(), t.mover == m.id })
}

// claim takes over the move from whoever has it.
func (m *mover) claim() bool {
	return m.changeTable(func(t table) (table, bool) {
		t.mover, t.step = m.id, copying
		return t, t.owner != m.to || m.w.without == claimChecksOwner
	}) == done
}

func (m *mover) ownsMove() bool { return m.readTable().mover == m.id }

func (m *mover) enter(s step) bool {
	return m.changeTable(func(t table) (table, bool) {
		return table{t.owner, t.turn, m.id, s},
			t.mover == m.id || (m.w.without == stepsAreConditional && t.owner != m.to)
	}) == done
}

func (m *mover) switchOwner() bool {
	return m.changeTable(func(t table) (table, bool) {
		return table{owner: m.to, turn: t.turn + 1},
			t.mover == m.id || (m.w.without == switchIsConditional && t.owner != m.to)
	}) == done
}

// takeFence makes sure that no write of an earlier mover takes effect from now on: in ringkv by a higher
// ballot, and in Consul by a new index of the mover key.
func (m *mover) takeFence() bool {
	w := m.w
	for {
		if w.without == checkAfterMoverKey && !m.ownsMove() {
			return false
		}
		m.pause()
		found := w.moverKey
		if w.without != checkAfterMoverKey && !m.ownsMove() {
			return false
		}
		for key, inDoubt := range found.doubt {
			if inDoubt && w.without != settleDoubt && m.change(key, unchanged) != done {
				return false
			}
		}
		m.fence = found.index
		if result := m.writeMoverKey(keySet{}, fenceIsConditional); !m.retries(result) {
			return result == done
		}
	}
}

func unchanged(held entry) entry { return held }

// writeMoverKey compare-and-sets the mover key on m.fence, and makes the new index the fence.
func (m *mover) writeMoverKey(doubt keySet, conditional rule) outcome {
	w, id, fence, index := m.w, m.id, m.fence, 0
	if w.without == moverKeyHasID {
		id = 0
	}
	result := m.send(func() bool {
		if w.moverKey.index != fence && w.without != conditional {
			return false
		}
		index = w.setMoverKey(id, doubt)
		return true
	})
	if m.fence = index; w.without == fenceFromAnswer {
		m.pause()
		m.fence = w.moverKey.index
	}
	return result
}

// A difference is a key whose value in the target has to be replaced.
type difference struct {
	key   int
	value string
	found entry // in the target
}

// copy reads some keys in both stores, and writes those that differ by value. Lists are not snapshots.
func (m *mover) copy(keys keySet) bool {
	w := m.w
	var differences []difference
	for key := range w.keys {
		if !keys[key] {
			continue
		}
		listed := map[store]entry{}
		first := []store{consul, ringkv}[w.rng.IntN(2)]
		for _, s := range []store{first, first.other()} {
			m.pause()
			listed[s] = w.entriesIn(s)[key]
		}
		value, target := listed[m.to.other()].value, listed[m.to].value
		m.held[key] = holderOf(value) != "" || holderOf(target) != ""
		if hasTTL(value) && w.without != refuseTTL {
			return false
		}
		if w.tracks && !m.isFinal && holderOf(value) != "" {
			continue // only the final pass writes held locks
		}
		if w.without == copyHolder {
			value = withHolder(value, "")
		}
		if value != target && (w.without != compareHolder || withHolder(value, "") != withHolder(target, "")) {
			differences = append(differences, difference{key, value, listed[m.to]})
		}
	}
	m.copies = len(differences)
	complete := true
	for len(differences) > 0 && (complete || (w.without == noteAfterSuccess && m.to == ringkv)) {
		batch := differences[:1+w.rng.IntN(len(differences))]
		differences = differences[len(batch):]
		if m.to == ringkv {
			complete = m.writeToRingkv(batch) && complete
		} else {
			complete = m.writeToConsul(batch)
		}
	}
	return complete
}

// writeToRingkv notes the batch's keys as in doubt, and writes each by a ballot. If the table still names
// this mover after the prepare, the next mover finds the note, and has to exceed the ballot to settle it.
func (m *mover) writeToRingkv(batch []difference) bool {
	w := m.w
	var doubt keySet
	for _, d := range batch {
		doubt[d.key] = true
	}
	stamped := m.stamp(record.Version{})
	if m.writeMoverKey(doubt, noteIsConditional) != done {
		return false
	}
	for _, d := range batch {
		if w.without == writeByBallot {
			if !m.ownsMove() || m.accept(d.key, stamped, w.newEntry(d.value)) != done {
				return false
			}
		} else if !m.writeByBallot(d) {
			return false
		}
	}
	return true
}

// writeByBallot writes one key. Each try has a new ballot and a new check of the table, so it may follow
// one whose outcome is unknown.
func (m *mover) writeByBallot(d difference) bool {
	w := m.w
	for try := 0; ; try++ {
		if w.without == checkAfterPrepare && !m.ownsMove() {
			return false
		}
		ballot, held := m.prepare(d.key)
		skip := w.without == checkAfterPrepare || (w.without == checkEachBallot && try > 0)
		if !skip && !m.ownsMove() {
			m.accept(d.key, ballot, held) // as Coordinator.Change does if there is no change
			return false
		}
		if result := m.accept(d.key, ballot, w.newEntry(d.value)); !m.retries(result) {
			return result == done
		}
	}
}

// retries says whether a write for which that is safe is tried again.
func (m *mover) retries(result outcome) bool {
	return result == refused || (result == unknown && m.w.rng.IntN(3) == 0)
}

// writeToConsul writes the batch in one fenced transaction. A value that is too large for that gets a
// placeholder there, and follows by a PUT that is conditional on the placeholder's index. That PUT needs no
// fence: the next mover finds that the placeholder differs, and replaces it.
func (m *mover) writeToConsul(batch []difference) bool {
	w, fence := m.w, m.fence
	var indexes [maxKeys]int
	transaction := func() bool {
		if w.moverKey.index != fence && w.without != fencedTransactions {
			return false
		}
		for _, d := range batch {
			if w.isOrphan(d.value) && w.without != consulChecksHolder {
				return false
			}
		}
		for _, d := range batch {
			switch {
			case !w.isLarge(d.value):
				w.setInConsul(d.key, d.value)
			case w.without == placeholderFirst:
				indexes[d.key] = d.found.index
			case w.without == placeholderIsHeld:
				indexes[d.key] = w.setInConsul(d.key, w.newPlaceholder())
			default:
				indexes[d.key] = w.setInConsul(d.key, withHolder(w.newPlaceholder(), holderOf(d.value)))
			}
		}
		return true
	}
	result := m.send(transaction)
	if result == unknown && w.without == unknownEndsMove {
		result = m.send(transaction)
	}
	for _, d := range batch {
		if result != done || !w.isLarge(d.value) {
			continue
		}
		index := indexes[d.key]
		result = m.send(func() bool {
			if w.consul[d.key].index != index && w.without != largeIsConditional {
				return false
			}
			w.setInConsul(d.key, withHolder(d.value, holderOf(w.consul[d.key].value))) // a PUT keeps the holder
			return true
		})
	}
	return result == done
}
