package replica

import (
	"slices"
	"time"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A Term is the history that a node has of a slot from consecutive epochs as its replica. An ended term stands in for
// replicas that are new or dead: see asof.Answer.Former.
type Term struct {
	Epoch     uint64         `json:"epoch"`                        // the last one in which the node was in sync
	Since     time.Time      `json:"since"`                        // State.KnownSince; zero if it never was
	Made      time.Time      `json:"made,omitzero"`                // see Copied
	Inherited record.Version `json:"inherited_watermark,omitzero"` // see State
}

// term returns the last term in which this node was in sync. s may be nil.
func (s *State) term() Term {
	if s == nil || s.InSync == nil {
		return Term{}
	}
	return Term{s.InSync.Epoch, s.KnownSince(), s.Copied.Made, s.Inherited}
}

// doubtfulUpTo returns the version up to which records may have been deleted before from, without this node's knowledge.
func (t Term) doubtfulUpTo(from record.Version) record.Version {
	if t.Since.After(from.Moment()) {
		return t.Inherited
	}
	return record.Version{}
}

// mayBeOutdated reports whether a line claims to be a key's record at from, and is doubtful.
func (t Term) mayBeOutdated(l asof.Line, from record.Version) bool {
	return !t.Inherited.IsZero() && !l.Version.After(from) && !l.Version.After(t.doubtfulUpTo(from))
}

// KeepsHistory reports whether a slot has moved away from this node, and its new replicas may need the history here.
func (r *Replica) KeepsHistory(slot int) bool {
	view := r.View()
	return view != nil && !view.ReplicaSet(slot).Has(r.self) && !r.store.Stats().PastSince.IsZero() &&
		r.keepsTerm(view, slot, r.State(slot))
}

func (r *Replica) keepsTerm(view *placement.View, slot int, s *State) bool {
	_, kept := r.endedTerm(view, slot, s)
	return kept
}

// hasEndedTerm reports whether this former replica of a slot has promised to accept no more writes in it.
func (r *Replica) hasEndedTerm(view *placement.View, slot int, s *State) bool {
	_, end := endedEpochs(view, slot, r.self)
	return s.Promised.Epoch >= end && !s.Promised.Has(r.self)
}

// endedTerm returns this node's last ended term in a slot, and whether it still has all that it stored then.
func (r *Replica) endedTerm(view *placement.View, slot int, s *State) (_ Term, kept bool) {
	first, end := endedEpochs(view, slot, r.self)
	if s == nil || first == end || view.Document().IsLost(r.self) {
		return Term{}, false
	}
	for _, t := range []Term{s.term(), s.Earlier} {
		if !t.Since.IsZero() && first <= t.Epoch && t.Epoch < end {
			return t, true
		}
	}
	// A term that has ended during the handoff still has writes. But records of an older term may be outdated.
	isOlder := func(set *placement.ReplicaSet) bool { return set.Epoch < first }
	wasDropped := s.Founded && !slices.ContainsFunc(s.History, isOlder) // a drop restarts History
	return Term{}, s.InSync == nil && !wasDropped &&
		!slices.ContainsFunc(s.History, func(set *placement.ReplicaSet) bool { return isOlder(set) && set.Has(r.self) })
}

// endedEpochs returns the first epoch of a node's last ended term in a slot, and the epoch that ended it. They are equal
// if there is no such term.
func endedEpochs(view *placement.View, slot int, identity string) (first, end uint64) {
	next := view.ReplicaSet(slot)
	for _, set := range slices.Backward(view.EarlierSets(slot)) {
		switch {
		case end > 0 && !set.Has(identity):
			return first, end
		case end > 0:
			first = set.Epoch
		case set.Has(identity) && !next.Has(identity):
			first, end = set.Epoch, next.Epoch
		}
		next = set
	}
	return first, end
}
