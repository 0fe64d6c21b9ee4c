package historyquery

import (
	"maps"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file tells whether history seems shorter than it is, because a node is slow, down or catching up:
//
//	A  covers six days      B  covers five days      C  doesn't answer
//
// A quorum covers five days now, and may cover six once C answers. Such a history is called partial.

// startJitter is by how much the coverage of nodes differs although they have started together.
const startJitter = time.Second

// coverageOf returns the coverage of the query's slots, and what it would be if the missing answers covered everything.
func coverageOf(u *asof.Union) (from, best record.Version) {
	slotOfKey := hashring.SlotOf(u.Query.Key)
	for slot := range hashring.Slots {
		if u.Query.Slots.Has(slot) && (u.Query.Key == "" || slot == slotOfKey) {
			ofSlot, bestOfSlot, _ := u.KnownOf(slot)
			from, best = record.Later(from, ofSlot), record.Later(best, bestOfSlot)
		}
	}
	return from, best
}

// tooOld returns the error of a round whose quorum doesn't cover the query.
func (r *round) tooOld() error {
	from, _ := r.Known()
	if from == asof.Never {
		return &asof.TooOld{}
	}
	return &asof.TooOld{Since: from.Moment(), Partial: r.isPartial()}
}

// isPartial reports whether the missing answers could extend the coverage. That matters even if they can't cover the
// query, since its error names the earliest time that can be read.
func (r *round) isPartial() bool {
	if len(r.notes) == 0 && len(r.pending) == 0 {
		return false
	}
	mayAnswer := map[string]bool{}
	for _, m := range r.nodes {
		mayAnswer[placement.Identity(m.ID, m.Disk)] = true
	}
	for _, n := range r.view.Down() {
		mayAnswer[placement.Identity(n.ID, n.Disk)] = true
	}
	u := r.Union
	u.Answers = maps.Clone(u.Answers)
	gone := &asof.Answer{Same: true} // a former replica that has left has no history
	for slot := range hashring.Slots {
		for _, set := range r.view.EarlierSets(slot) {
			for _, identity := range set.Nodes {
				if !mayAnswer[identity] {
					u.Answers[identity] = gone
				}
			}
		}
	}
	from, best := coverageOf(&u)
	mayCoverQuery := !r.Query.To.IsZero() && !best.After(r.Query.From)
	return mayCoverQuery || from.Moment().Sub(best.Moment()) > startJitter
}
