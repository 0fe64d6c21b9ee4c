package moves

import (
	"slices"

	"ringkv/hashring/protocol/record"
	"ringkv/node/replica"
)

type store string

const (
	consul store = "Consul"
	ringkv store = "ringkv"
)

func (s store) other() store {
	if s == consul {
		return ringkv
	}
	return consul
}

type step string

const (
	copying  step = "copy"
	draining step = "drain"  // new writes wait
	closed   step = "closed" // all answers wait
)

// The table says which store owns the folder.
type table struct {
	owner store
	turn  int // counts the switches
	mover int // the id of the mover that has claimed the move, 0 for none
	step  step
}

// withoutMove returns the table after a cancellation.
func (t table) withoutMove() table { return table{owner: t.owner, turn: t.turn} }

// An entry is a key as clients see it. An absent key is the zero entry.
type entry struct {
	value string
	index int // unique over both stores
}

// A moverKey is the key in Consul that fences movers.
type moverKey struct {
	mover int
	doubt keySet // keys of ringkv to which a mover's write may still be on its way
	index int    // 0 if the key is absent
}

type keySet [maxKeys]bool

// A register is a key in ringkv.
type register struct {
	entry
	version, promised record.Version
}

func (r *register) state() replica.KeyState {
	return replica.KeyState{Version: r.version, Deleted: r.value == "", Accepted: true, Ballot: r.promised}
}

// highest returns the version that a new write or ballot has to exceed.
func (r *register) highest() record.Version { return record.Later(r.version, r.promised) }

func (w *world) entriesIn(s store) (entries [maxKeys]entry) {
	if s == consul {
		return w.consul
	}
	for key, r := range w.ringkv {
		entries[key] = r.entry
	}
	return entries
}

func (w *world) newEntry(value string) entry {
	if value == "" {
		return entry{}
	}
	return entry{value, w.unique()}
}

// setInConsul stores a value, or deletes the key if it is empty, and returns the key's index. Consul keeps
// the index if a write changes nothing.
func (w *world) setInConsul(key int, value string) int {
	if w.consul[key].value != value {
		w.consul[key] = w.newEntry(value)
		w.lastIndex = w.consul[key].index
		if value == "" && w.tracks {
			w.lastIndex = w.unique()
		}
		w.logf("Consul: key %d is %v", key, w.consul[key])
	}
	return w.consul[key].index
}

// setMoverKey is setInConsul for the mover key.
func (w *world) setMoverKey(mover int, doubt keySet) int {
	if k := w.moverKey; k.index == 0 || k.mover != mover || k.doubt != doubt {
		w.moverKey = moverKey{mover, doubt, w.unique()}
		w.logf("Consul: the mover key is %+v", w.moverKey)
	}
	return w.moverKey.index
}

// readTable takes a step of its own, as every access to shared state does.
func (a *actor) readTable() table {
	a.pause()
	return a.w.table
}

// changeTable replaces the table by f of it in one step, unless f refuses.
func (a *actor) changeTable(f func(table) (next table, ok bool)) outcome {
	w := a.w
	return a.send(func() bool {
		next, ok := f(w.table)
		if ok {
			w.logf("the table is %+v", next)
			if w.table = next; next.turn == len(w.turns) {
				w.turns = append(w.turns, next)
				w.checkWhole()
			}
		}
		return ok
	})
}

// prepare has ringkv promise a ballot for a key, and returns what the key holds. The first try knows only
// the actor's clock.
func (a *actor) prepare(key int) (ballot record.Version, held entry) {
	r := &a.w.ringkv[key]
	for ballot = a.stamp(record.Version{}); ; ballot = a.stamp(r.highest()) {
		if a.pause(); replica.MayPromise(r.state(), ballot) {
			a.w.logf("ringkv: key %d promises ballot %d to actor %d", key, ballot.HLC, a.id)
			r.promised = ballot
			return ballot, r.entry
		}
	}
}

// accept sends a plain write or the accept of a ballot to ringkv.
func (a *actor) accept(key int, version record.Version, e entry) outcome {
	w, r := a.w, &a.w.ringkv[key]
	return a.send(func() bool {
		write := replica.Write{Version: version, Deleted: e.value == ""}
		if replica.Decide(r.state(), write) != replica.Accept {
			return false
		}
		w.logf("ringkv: key %d is %v at version %d, by actor %d", key, e, version.HLC, a.id)
		if slices.Contains(w.expired, e) { // a ballot stores the value again, with its old expiry time
			e = entry{}
		} else if hasTTL(e.value) && r.entry != e {
			w.expireLater(key, e)
		}
		r.entry, r.version, w.feed = e, version, append(w.feed, key)
		if w.without != nodesFreeAnyCopy || !a.isMover {
			w.startNode(key)
		}
		return true
	})
}

// change replaces a key in ringkv by f of it, as Coordinator.Change does. It prepares a new ballot, and
// calls f again, as long as the accept is refused.
func (a *actor) change(key int, f func(held entry) entry) outcome {
	for {
		ballot, held := a.prepare(key)
		if result := a.accept(key, ballot, f(held)); result != refused {
			return result
		}
	}
}
