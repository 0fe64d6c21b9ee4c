package moves

import (
	"strconv"

	"ringkv/integration/harness/oracle"
)

// client makes a few requests, one after the other. Each may go through another gateway.
func (a *actor) client() {
	rng := a.w.rng
	for range requests {
		a.sleep(rng.IntN(a.w.duration / requests))
		a.setClock()
		key := rng.IntN(a.w.keys)
		switch kind := a.w.kinds[rng.IntN(len(a.w.kinds))]; {
		case kind == oracle.Get:
			a.get(key)
		case kind == oracle.Put && a.w.together:
			a.writeBoth(kind, a.w.newValue())
		case a.w.together:
			a.writeBoth(kind, "")
		case kind == oracle.Put && a.w.ttls && rng.IntN(2) == 0:
			a.write(kind, key, a.w.newValue()+"~")
		case kind == oracle.Put:
			a.write(kind, key, a.w.newValue())
		case kind == oracle.Delete:
			a.write(kind, key, "")
		default:
			seen := a.get(key)
			a.sleep(rng.IntN(20))
			if seen.index < 0 {
				continue
			} else if a.w.locks && holderOf(seen.value) == "" {
				a.acquire(key, seen)
			} else { // this releases a lock
				a.compareAndSet(key, seen, a.w.newValue())
			}
		}
	}
}

// awaitTable reads the table until the move doesn't hold the request. A gateway that has waited for too
// long cancels the move.
func (a *actor) awaitTable(isNewWrite bool) table {
	for {
		t := a.readOrLeaseTable()
		if t.step != closed && (t.step != draining || !isNewWrite) {
			return t
		}
		if a.sleep(a.w.rng.IntN(10)); a.w.rng.IntN(20) == 0 {
			a.changeTable(func(now table) (table, bool) { return now.withoutMove(), now.mover == t.mover })
		}
	}
}

// confirm reads the table after a store has answered. ok says that the store still owns the folder.
func (a *actor) confirm(routedBy table, holds rule) (now table, ok bool) {
	if a.w.without == holds {
		now = a.readTable()
	} else {
		now = a.awaitTable(false)
	}
	if a.w.without == compareTurn {
		return now, now.owner == routedBy.owner
	}
	return now, now.turn == routedBy.turn
}

// get routes by a cached table of any age.
func (a *actor) get(key int) entry {
	w := a.w
	op := w.history.Begin(a.id, oracle.Get, strconv.Itoa(key), "")
	t := w.turns[w.rng.IntN(len(w.turns))]
	if w.without == confirmRead {
		t = a.awaitTable(false)
	}
	for {
		a.pause()
		e, ok := w.entriesIn(t.owner)[key], true
		if w.without != confirmRead {
			routedBy := t
			t, ok = a.confirmJournaled(t, closedHoldsReads, only(key), 0, w.shownIndex(e))
			if !ok && t.turn == routedBy.turn && w.tracks { // the journal has failed
				op.End(oracle.Failed, oracle.Answer{})
				return entry{index: -1}
			}
		}
		if ok {
			w.logf("actor %d reads key %d: %v", a.id, key, e)
			if end, found := w.freeing[e.value]; found {
				end.End(oracle.OK, oracle.Answer{Found: true})
			}
			op.End(oracle.OK, oracle.Answer{Value: e.value, Found: e.value != ""})
			return e
		}
	}
}

// route sends a write to the folder's owner, and reports whether the client may be given the answer.
func (a *actor) route(keys keySet, send func(to store) outcome) bool {
	t := a.awaitTable(true)
	result, enteredFor := a.sendJournaled(t, keys, send)
	if result == unknown {
		return false
	}
	if a.w.without == confirmWrite {
		return true
	}
	_, ok := a.confirmJournaled(t, closedHoldsWrites, keys, enteredFor, 0)
	return ok
}

// write puts or deletes a key.
func (a *actor) write(kind oracle.Kind, key int, value string) {
	w := a.w
	op := w.history.Begin(a.id, kind, strconv.Itoa(key), value)
	if a.route(only(key), func(to store) outcome {
		if to == consul && hasTTL(value) {
			return unknown // Consul has no TTLs
		} else if to == consul {
			return a.send(func() bool { w.setInConsul(key, value); return true })
		}
		for {
			a.pause()
			if result := a.accept(key, a.stamp(w.ringkv[key].highest()), w.newEntry(value)); result != refused {
				return result
			}
		}
	}) {
		w.logf("actor %d has written key %d: %q", a.id, key, value)
		op.End(oracle.OK, oracle.Answer{})
	}
}

// compareAndSet writes a key if it still has the index that the client has seen.
func (a *actor) compareAndSet(key int, seen entry, value string) {
	w, matched := a.w, false
	op := w.history.BeginCas(a.id, strconv.Itoa(key), value, seen.value, seen.value == "")
	if !a.route(only(key), func(to store) outcome {
		if to == consul {
			return a.send(func() bool {
				if w.isOrphan(value) {
					return false
				}
				if matched = w.consul[key].index == seen.index; matched {
					w.setInConsul(key, value)
				}
				return true
			})
		}
		return a.change(key, func(held entry) entry {
			if matched = held.index == seen.index; matched {
				return w.newEntry(value)
			}
			return held
		})
	}) {
		return
	}
	w.logf("actor %d has tried to replace %v in key %d by %q: %t", a.id, seen, key, value, matched)
	if !matched && (seen.index != 0 || w.isOrphan(value)) { // a switch changes indexes, so this says nothing about the value
		op.End(oracle.Failed, oracle.Answer{})
		return
	}
	op.End(oracle.OK, oracle.Answer{Found: matched})
}
