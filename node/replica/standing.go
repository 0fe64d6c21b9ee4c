package replica

import (
	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A standing is how this node stood to all slots at one moment. Lists need it, and it's the same for
// most of them: so it is kept until something changes. It is immutable.
type standing struct {
	view   *placement.View // nil while no placement is known
	states [hashring.Slots]*State
	others []wire.SlotHold // slots whose state differs from the placement of view
	epoch  uint64          // latest epoch promised in any slot
}

// standing returns how this node stands to all slots now.
func (r *Replica) standing() *standing {
	view, last := r.View(), r.stood.Load()
	if last != nil && r.stillStands(last, view) {
		return last
	}
	next := &standing{view: view}
	for slot := range next.states {
		s := r.State(slot)
		if next.states[slot] = s; s != nil {
			next.epoch = max(next.epoch, s.Promised.Epoch)
		}
		if r.opt.Only(slot) && (view == nil || !r.asPlaced(s, view.ReplicaSet(slot))) {
			next.others = append(next.others, hold(slot, s))
		}
	}
	r.stood.Store(next)
	return next
}

func (r *Replica) stillStands(last *standing, view *placement.View) bool {
	if last.view != view && (last.view == nil || view == nil ||
		last.view.Document() != view.Document()) {
		return false
	}
	for slot, s := range last.states {
		if r.slots[slot].Load() != s {
			return false
		}
	}
	return true
}

// knows reports whether the placement is the one of that generation.
func (s *standing) knows(generation uint64) bool {
	return s.view != nil && s.view.Generation() == generation
}
