package coordinator

import (
	"slices"

	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// A listRound is one round of a list: what each node has reported for one range of keys. It works
// out which keys a quorum has settled, and which have to be read one by one.
//
// Usually each slot is in sync on the replicas that the placement names. Then a key is settled if a
// quorum of them holds the same version. While a slot moves, there are two more cases:
//
//	epoch 3: A B C     epoch 4: A D E     D and E have yet to copy what A, B and C hold
//
// If A and B haven't heard of epoch 4, nobody acts in it yet. What A and B agree on is settled, as
// before.
//
// Once A has promised epoch 4, each key of the slot has to be read. The round only has to know all
// their names. A and B are a majority of epoch 3, and A and D are one of epoch 4. So whatever was
// acknowledged is on one of these three, and their answers are enough.
type listRound struct {
	view *placement.View
	c    *Coordinator

	prefix, separator string                 // set if nodes may skip subfolders
	cached            func(key string) Entry // see FollowOptions; may be nil
	changes           bool                   // the answers come from change feeds

	parts   map[string]*answer            // the answers, by the node's placement.Identity
	answers []*answer                     // the same answers, in order of arrival
	plain   bool                          // every answering node holds exactly what the placement says
	later   map[int]*placement.ReplicaSet // replica sets that the view doesn't know yet: see learn

	// These are indexed by slot. They are nil until judge has run.
	acting []*placement.ReplicaSet // set for slots that act in another epoch than the view's
	moving []bool                  // slots in which each key has to be read

	skipped []string // keys behind which nodes may have left out the rest of a subfolder
}

func newListRound(view *placement.View, c *Coordinator) *listRound {
	return &listRound{view: view, c: c, parts: map[string]*answer{},
		later: map[int]*placement.ReplicaSet{}}
}

// An answer is what one node says.
type answer struct {
	*wire.SlotReport
	places []uint16 // index in Holds plus one, by slot; built on first use
}

// add adds what one node says.
func (s *listRound) add(report *wire.SlotReport) {
	a := &answer{SlotReport: report}
	s.parts[report.Node], s.answers = a, append(s.answers, a)
}

// quick reports whether each slot must have a quorum, without a look at the slots. Say slots have
// three replicas, and a quorum is two. Then one node may be missing, if all others hold what the
// placement says. What judge found before the last answers came doesn't count any more.
func (s *listRound) quick() bool {
	nodes, well := s.view.Document().Nodes, 0
	for _, n := range nodes {
		p := s.parts[placement.Identity(n.ID, n.Disk)]
		if p != nil && p.Same && len(p.Holds) == 0 {
			well++
		}
	}
	if len(nodes)-well > s.spare() {
		return false
	}
	s.acting, s.moving, s.plain = nil, nil, well == len(s.parts)
	return true
}

// spare returns how many nodes may be missing.
func (s *listRound) spare() int {
	n := len(s.view.Replicas(0))
	return n - s.c.quorum(n)
}

// judge returns the slots of which too little is known. It fills s.acting and s.moving.
func (s *listRound) judge() (open []int) {
	s.acting, s.moving = make([]*placement.ReplicaSet, hashring.Slots), make([]bool, hashring.Slots)
	s.plain = false
	for slot := range hashring.Slots {
		if !s.c.opt.Only(slot) {
			continue
		}
		set := s.view.ReplicaSet(slot)
		if s.acts(slot, set) {
			continue
		}
		for _, known := range s.sets(slot) {
			if s.acts(slot, known) {
				s.acting[slot] = known
			}
		}
		if s.acting[slot] != nil {
			continue
		}
		if s.moving[slot] = true; !s.named(slot, set) {
			open = append(open, slot)
		}
	}
	return open
}

// sets returns the replica sets that a slot is known to have had, the latest last.
func (s *listRound) sets(slot int) []*placement.ReplicaSet {
	known := s.view.History(slot)
	if later := s.later[slot]; later != nil {
		known = append(known, later)
	}
	return known
}

// isBehind reports whether a node acts in a later epoch of the slot than the view knows, and nobody
// has said yet which nodes that has.
func (s *listRound) isBehind(slot int) bool {
	set := s.view.ReplicaSet(slot)
	for _, a := range s.answers {
		if h, ok := a.hold(slot, set); ok && h.Promised > set.Epoch {
			return s.later[slot] == nil
		}
	}
	return false
}

// acts reports whether a quorum of a slot's replica set has answered, holds all of the slot, and
// has promised no later epoch.
func (s *listRound) acts(slot int, set *placement.ReplicaSet) bool {
	inSync := 0
	for _, identity := range set.Nodes {
		if s.inSync(identity, slot, set) {
			inSync++
		}
	}
	return inSync >= s.c.quorum(len(set.Nodes))
}

// inSync reports whether a replica has answered, holds all of its slot, and acts in that epoch.
func (s *listRound) inSync(identity string, slot int, set *placement.ReplicaSet) bool {
	h, ok := s.hold(identity, slot, s.view.ReplicaSet(slot))
	return ok && h.Whole && h.Promised == set.Epoch && h.Since == set.Epoch
}

// hold returns what a node has reported of a slot. ok is false if it hasn't answered, or isn't one
// of the slot's replicas and holds nothing of it.
func (s *listRound) hold(identity string, slot int, set *placement.ReplicaSet) (
	h wire.SlotHold, ok bool,
) {
	if a := s.parts[identity]; a != nil {
		return a.hold(slot, set)
	}
	return h, false
}

func (a *answer) hold(slot int, set *placement.ReplicaSet) (h wire.SlotHold, ok bool) {
	if a.places == nil && len(a.Holds) > 0 {
		a.places = make([]uint16, hashring.Slots)
		for i, h := range a.Holds {
			if h.Slot < hashring.Slots {
				a.places[h.Slot] = uint16(i + 1)
			}
		}
	}
	switch {
	case a.places != nil && a.places[slot] > 0:
		return a.Holds[a.places[slot]-1], true
	case a.Same && set.Has(a.Node):
		return wire.SlotHold{Promised: set.Epoch, Since: set.Epoch, Whole: true}, true
	}
	return h, false
}

// named reports whether the answers name each key of the slot that was acknowledged. That takes
// answers from a majority of the latest epoch in which one of the nodes was in sync, and from a
// majority of each epoch after it.
func (s *listRound) named(slot int, set *placement.ReplicaSet) bool {
	base, ok := s.base(slot, set)
	if !ok {
		return false
	}
	history := s.view.History(slot)
	for i, past := range history {
		if i+1 < len(history) && history[i+1].Epoch <= base {
			continue // this replica set ended before the base epoch
		}
		told := 0
		for _, identity := range past.Nodes {
			if h, ok := s.hold(identity, slot, set); ok && h.Since <= past.Epoch {
				told++
			}
		}
		if told < majority(len(past.Nodes)) {
			return false
		}
	}
	return true
}

// base returns the latest epoch in which one of the nodes was in sync in a slot. ok is false if none
// ever was, or if one has promised a later epoch than that of set.
func (s *listRound) base(slot int, set *placement.ReplicaSet) (epoch uint64, ok bool) {
	for _, a := range s.answers {
		h, holds := a.hold(slot, set)
		if holds && h.Promised > set.Epoch { // the node knows a later placement
			return 0, false
		}
		if holds && h.Whole {
			epoch, ok = max(epoch, h.Since), true
		}
	}
	return epoch, ok
}

// replicas returns all present and former replicas of these slots that can be asked.
func (s *listRound) replicas(slots []int) (nodes []placement.Replica) {
	all := new(placement.ReplicaSet)
	for _, slot := range slots {
		for _, set := range s.sets(slot) {
			for _, identity := range set.Nodes {
				if !all.Has(identity) {
					all.Nodes = append(all.Nodes, identity)
				}
			}
		}
	}
	return slices.DeleteFunc(s.view.Locate(all),
		func(n placement.Replica) bool { return n.Addr == "" })
}
