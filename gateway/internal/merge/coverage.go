package merge

import (
	"slices"
	"strconv"
	"sync"

	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// This file works out, slot by slot, what the nodes' answers to a list are worth: whether they name every
// key, and whose records count towards a quorum.
//
// Usually each slot is in sync on the replicas that the placement names. Then a key is settled if a
// quorum of them holds the same version. While a slot moves, there are two more cases:
//
//	epoch 3: A B C     epoch 4: A D E     D and E have yet to copy what A, B and C hold
//
// If A and B haven't heard of epoch 4, nobody acts in it yet. What A and B agree on is settled, as
// before.
//
// Once A has promised epoch 4, the answers first have to name all keys. A and B are a majority of
// epoch 3, and A and D are one of epoch 4. So whatever was acknowledged is on one of these three. A
// key is settled if quorums of both epochs hold the same version, and otherwise has to be read.

// A Survey is the answers of some nodes to one request.
type Survey struct {
	View  *placement.View
	Parts map[string]*Answer            // the answers, by the node's placement.Identity
	Later map[int]*placement.ReplicaSet // replica sets that the view doesn't know yet, by slot

	quorum func(replicas int) int
	only   func(slot int) bool

	answers []*Answer // the same answers, in order of arrival
	// plain says that every node that has answered holds what the placement says, so that all records
	// count, whatever the slot. It is valid after HasQuorum or UncoveredSlots.
	plain bool

	// These are indexed by slot. They are nil until UncoveredSlots has run.
	acting []*placement.ReplicaSet // set for slots that act in another epoch than the view's
	moving []bool                  // slots that no single replica set speaks for

	members map[*placement.ReplicaSet][]*Answer // during UncoveredSlots: the answers of each set's nodes
}

// An Answer is what one node says.
type Answer struct {
	*wire.SlotReport
	places []uint16 // index in Holds plus one, by slot; built on first use
}

// Add adds what one node says.
func (s *Survey) Add(report *wire.SlotReport) {
	a := &Answer{SlotReport: report}
	s.Parts[report.Node], s.answers = a, append(s.answers, a)
}

// IsCopying reports whether a node says that it has yet to copy a slot of which it is a replica.
func (s *Survey) IsCopying(report *wire.SlotReport) bool {
	return slices.ContainsFunc(report.Holds, func(h wire.SlotHold) bool {
		return !h.Whole && h.Slot < hashring.Slots && s.View.ReplicaSet(h.Slot).Has(report.Node)
	})
}

// HasQuorum reports whether each slot must have a quorum, without a look at the slots. Say slots have
// three replicas, and a quorum is two. Then one node may be missing, if all others hold what the
// placement says. If so, it discards what UncoveredSlots found before the last answers came.
func (s *Survey) HasQuorum() bool {
	nodes, well := s.View.Document().Nodes, 0
	for _, n := range nodes {
		p := s.Parts[placement.Identity(n.ID, n.Disk)]
		if p != nil && p.Same && len(p.Holds) == 0 {
			well++
		}
	}
	if len(nodes)-well > s.Spare() {
		return false
	}
	s.acting, s.moving, s.plain = nil, nil, well == len(s.Parts)
	return true
}

// Spare returns how many nodes may be missing.
func (s *Survey) Spare() int {
	n := len(s.View.Replicas(0))
	return n - s.quorum(n)
}

// UncoveredSlots returns the slots of which too little is known. It fills s.acting and s.moving.
func (s *Survey) UncoveredSlots() (open []int) {
	s.acting, s.moving = make([]*placement.ReplicaSet, hashring.Slots), make([]bool, hashring.Slots)
	s.plain, s.members = false, map[*placement.ReplicaSet][]*Answer{}
	for slot := range hashring.Slots {
		if !s.only(slot) {
			continue
		}
		set := s.View.ReplicaSet(slot)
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
func (s *Survey) sets(slot int) []*placement.ReplicaSet {
	known := s.View.History(slot)
	if later := s.Later[slot]; later != nil {
		known = append(known, later)
	}
	return known
}

// IsBehind reports whether a node acts in a later epoch of the slot than the view knows, and nobody
// has said yet which nodes that has.
func (s *Survey) IsBehind(slot int) bool {
	set := s.View.ReplicaSet(slot)
	for _, a := range s.answers {
		if h, ok := a.hold(slot, set, false); ok && h.Promised > set.Epoch {
			return s.Later[slot] == nil
		}
	}
	return false
}

// acts reports whether a quorum of a slot's replica set has answered, holds all of the slot, and
// has promised no later epoch.
func (s *Survey) acts(slot int, set *placement.ReplicaSet) bool {
	members, known := s.members[set]
	if !known {
		for _, identity := range set.Nodes {
			if a := s.Parts[identity]; a != nil {
				members = append(members, a)
			}
		}
		s.members[set] = members
	}
	placed, missing := s.View.ReplicaSet(slot), s.quorum(len(set.Nodes))
	for _, a := range members {
		if h, ok := a.hold(slot, placed, set == placed); ok && isInSync(h, set) {
			missing--
		}
	}
	return missing <= 0
}

func isInSync(h wire.SlotHold, set *placement.ReplicaSet) bool {
	return h.Whole && h.Promised == set.Epoch && h.Since == set.Epoch
}

// InSync reports whether a replica has answered, holds all of its slot, and acts in that epoch.
func (s *Survey) InSync(identity string, slot int, set *placement.ReplicaSet) bool {
	h, ok := s.Hold(identity, slot, s.View.ReplicaSet(slot))
	return ok && isInSync(h, set)
}

// Hold returns what a node has reported of a slot. ok is false if it hasn't answered, or isn't one
// of the slot's replicas and holds nothing of it.
func (s *Survey) Hold(identity string, slot int, set *placement.ReplicaSet) (h wire.SlotHold, ok bool) {
	if a := s.Parts[identity]; a != nil {
		return a.hold(slot, set, false)
	}
	return h, false
}

// hold is Survey.Hold for this node. member says that it is known to be one of the set, which saves comparing names.
func (a *Answer) hold(slot int, set *placement.ReplicaSet, member bool) (h wire.SlotHold, ok bool) {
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
	case a.Same && (member || set.Has(a.Node)):
		return wire.SlotHold{Promised: set.Epoch, Since: set.Epoch, Whole: true}, true
	}
	return h, false
}

// named reports whether the answers name each key of the slot that was acknowledged. That takes
// answers from a majority of the latest epoch in which one of the nodes was in sync, and from a
// majority of each epoch after it.
func (s *Survey) named(slot int, set *placement.ReplicaSet) bool {
	base, ok := s.Base(slot, set)
	if !ok {
		return false
	}
	history := s.View.History(slot)
	for i, past := range history {
		if i+1 < len(history) && history[i+1].Epoch <= base {
			continue // this replica set ended before the base epoch
		}
		told := 0
		for _, identity := range past.Nodes {
			if h, ok := s.Hold(identity, slot, set); ok && h.Since <= past.Epoch {
				told++
			}
		}
		if told < majority(len(past.Nodes)) {
			return false
		}
	}
	return true
}

// Base returns the latest epoch in which one of the nodes was in sync in a slot. ok is false if none
// ever was, or if one has promised a later epoch than that of set.
func (s *Survey) Base(slot int, set *placement.ReplicaSet) (epoch uint64, ok bool) {
	for _, a := range s.answers {
		h, holds := a.hold(slot, set, false)
		if holds && h.Promised > set.Epoch { // the node knows a later placement
			return 0, false
		}
		if holds && h.Whole {
			epoch, ok = max(epoch, h.Since), true
		}
	}
	return epoch, ok
}

// Replicas returns all present and former replicas of these slots that can be asked.
func (s *Survey) Replicas(slots []int) (nodes []placement.Replica) {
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
	return slices.DeleteFunc(s.View.Locate(all),
		func(n placement.Replica) bool { return n.Addr == "" })
}

// Generation returns the oldest placement whose replica sets may still acknowledge writes, as far
// as the answers tell.
func (s *Survey) Generation() uint64 {
	oldest := s.View.Generation()
	for slot, acting := range s.acting {
		var epoch uint64
		switch {
		case acting != nil:
			epoch = acting.Epoch
		case s.moving[slot]:
			epoch, _ = s.Base(slot, s.View.ReplicaSet(slot))
		default:
			continue
		}
		for _, set := range s.View.History(slot) {
			if set.Epoch > epoch {
				oldest = min(oldest, set.Epoch-1)
			}
		}
	}
	return oldest
}

// Acting returns the replica set whose nodes in sync speak for a slot, nil if the slot is moving.
func (s *Survey) Acting(slot int) *placement.ReplicaSet {
	switch {
	case s.moving != nil && s.moving[slot]:
		return nil
	case s.acting != nil && s.acting[slot] != nil:
		return s.acting[slot]
	}
	return s.View.ReplicaSet(slot)
}

// Spans reports whether some nodes include a quorum of every replica set that may have acted in a
// moving slot. No write can have been acknowledged without one of them, and every read will ask one.
func (s *Survey) Spans(slot int, has func(identity string) bool) bool {
	base, ok := s.Base(slot, s.View.ReplicaSet(slot))
	for _, set := range slices.Backward(s.View.History(slot)) {
		if ok = ok && count(set, has) >= s.quorum(len(set.Nodes)); !ok || set.Epoch <= base {
			return ok
		}
	}
	return false // the placement's log doesn't reach back to the base epoch
}

// Answered reports whether a node has answered.
func (s *Survey) Answered(identity string) bool { return s.Parts[identity] != nil }

// count returns for how many nodes of a replica set has is true.
func count(set *placement.ReplicaSet, has func(identity string) bool) (n int) {
	for _, identity := range set.Nodes {
		if has(identity) {
			n++
		}
	}
	return n
}

func majority(n int) int { return n/2 + 1 }

// Covers reports whether some nodes include a quorum of every replica set that was in force in the
// view's placement, or in an earlier one back to that generation.
func (s *Survey) Covers(generation uint64, has func(identity string) bool) bool {
	if enough, known := s.CoversByCount(generation, has); enough || !known {
		return enough
	}
	for slot := range hashring.Slots { // the missing nodes may share no slot, as in one zone
		if !s.only(slot) {
			continue
		}
		for _, set := range slices.Backward(s.View.History(slot)) {
			if count(set, has) < s.quorum(len(set.Nodes)) {
				return false
			}
			if set.Epoch <= generation {
				break
			}
		}
	}
	return true
}

// CoversByCount is Covers without a look at the slots: each placement lacks no more nodes than any
// replica set can spare. known is false if the view doesn't have all of these placements.
func (s *Survey) CoversByCount(generation uint64, has func(identity string) bool) (enough, known bool) {
	doc := s.View.Document()
	if doc.Generation < generation || doc.Generation-generation > uint64(len(doc.Log)) {
		return false, false
	}
	spares := func(nodes []placement.Node, replicas int) bool {
		n := min(replicas, len(nodes))
		spare := n - s.quorum(n)
		for _, node := range nodes {
			if !has(placement.Identity(node.ID, node.Disk)) {
				spare--
			}
		}
		return spare >= 0
	}
	enough = spares(doc.Nodes, doc.Replicas)
	for i, earlier := range doc.Log[:doc.Generation-generation] { // the latest comes first
		if earlier.Generation != doc.Generation-1-uint64(i) { // the log has a gap
			return false, false
		}
		enough = enough && spares(earlier.Nodes, earlier.Replicas)
	}
	return enough, true
}

// SomeKey returns a key of the slot.
func SomeKey(slot int) string { return someKeys()[slot] }

var someKeys = sync.OnceValue(func() *[hashring.Slots]string {
	keys := new([hashring.Slots]string)
	for i, left := 0, hashring.Slots; left > 0; i++ {
		key := strconv.Itoa(i)
		if slot := hashring.SlotOf(key); keys[slot] == "" {
			keys[slot], left = key, left-1
		}
	}
	return keys
})
