package canary

import "ringkv/gateway/formats/rollout"

// This file says when the reads of a machine show that its clients have the change, and still run. It does no I/O.

// A phase says how far a rollout has come for one machine. Its reads in the three phases show which clients it has, that
// those have got the change, and that they have survived it.
type phase int

const (
	listed phase = iota
	reached
	held
)

var phaseNames = [...]string{"listed", "reached", "held"}

// reads are what a machine has asked for in one phase. A watch is a blocking query or a stream. In the phase held, it
// counts only once it has stayed open for a while, since a client that crashes at each start reads, too.
type reads struct {
	Any           bool           `json:"any,omitzero"`     // there was a request for some key of the folder
	Watches       bool           `json:"watches,omitzero"` // there was a watch of some key of the folder
	Keys          rollout.KeySet `json:"keys,omitempty"`   // the planned keys whose values it has asked for
	WatchedAlone  rollout.KeySet `json:"alone,omitempty"`
	WatchedInList rollout.KeySet `json:"in_list,omitempty"`
}

func (r reads) union(o reads) reads {
	return reads{r.Any || o.Any, r.Watches || o.Watches, r.Keys.Union(o.Keys), r.WatchedAlone.Union(o.WatchedAlone),
		r.WatchedInList.Union(o.WatchedInList)}
}

func (r reads) watched() int { return r.WatchedAlone.Len() + r.WatchedInList.Len() }

func (r reads) contains(o reads) bool {
	both := r.union(o)
	return both.Any == r.Any && both.Watches == r.Watches && both.Keys.Len() == r.Keys.Len() && both.watched() == r.watched()
}

// evidence is the reads of one machine, by phase.
type evidence [len(phaseNames)]reads

const noKey = -1

// lacks reports whether some client of an earlier phase has yet to read in this one. key is the position of a planned
// key that it owes, or noKey. A client may stop asking for a key that the plan deletes.
func (e *evidence) lacks(p phase, deleted rollout.KeySet) (key int, lacks bool) {
	now, before := e[p], reads{}
	for _, earlier := range e[:p] {
		before = before.union(earlier)
	}
	// A client that watches also reads at its start, or after a change. Only one that polls has to do so again.
	mayPoll := !before.Watches || (p == held && before.watched() == 0)
	for i := range 8 * len(before.Keys) {
		polled := mayPoll && e[listed].Keys.Has(i) && (!before.Watches || e[reached].Keys.Has(i))
		if (before.WatchedInList.Has(i) && !now.WatchedInList.Has(i)) ||
			(!deleted.Has(i) && ((before.WatchedAlone.Has(i) && !now.WatchedAlone.Has(i)) || (polled && !now.Keys.Has(i)))) {
			return i, true
		}
	}
	return noKey, !now.Any || (before.Watches && !now.Watches)
}

// keys returns the planned keys that the machine reads: with the change, unless it has yet to be reached.
func (e *evidence) keys(p phase) rollout.KeySet {
	if p == listed {
		return e[listed].Keys.Union(nil) // never nil, for JSON
	}
	return e[reached].Keys.Union(e[held].Keys)
}
