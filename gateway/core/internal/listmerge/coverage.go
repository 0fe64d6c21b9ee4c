package listmerge

import (
	"slices"
	"strconv"
	"sync"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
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

	// elsewhere has the slots for which the view's replica set doesn't speak, once UncoveredSlots has run. A slot has
	// the set that does, or nil if it is moving.
	elsewhere map[int]*placement.ReplicaSet
	open      int // the slot at which IsCovered goes on

	layouts *Layouts
	placed  *layout
	totals  totals
}

// totals sum up the first answers of a Survey. Each answer is added once, and only if the slots have to be looked at.
type totals struct {
	answers  int
	inSync   slotCount        // each slot's replicas that are in sync as the view says, up to a quorum
	reported map[int]reported // what the answers' Holds say of each slot
}

// reported sums up the wire.SlotHolds of one slot.
type reported struct {
	promised uint64 // the latest epoch that a node has promised
	base     uint64 // the latest epoch in which a node was in sync
	whole    bool   // some node was in sync
}

// An Answer is what one node says. Its Holds are sorted by slot.
type Answer struct{ *wire.SlotReport }

// Add adds what one node says.
func (s *Survey) Add(report *wire.SlotReport) {
	bySlot := func(a, b wire.SlotHold) int { return a.Slot - b.Slot }
	if !slices.IsSortedFunc(report.Holds, bySlot) {
		report = new(*report)
		report.Holds = slices.SortedFunc(slices.Values(report.Holds), bySlot)
	}
	if earlier := s.Parts[report.Node]; earlier != nil { // a node must not count twice
		earlier.SlotReport, s.totals = report, totals{}
		return
	}
	a := &Answer{report}
	s.Parts[report.Node], s.answers = a, append(s.answers, a)
}

// MoveTo judges the answers by a later placement than that of the request, to which their Same refers.
func (s *Survey) MoveTo(later *placement.View) {
	s.View, s.totals = later, totals{}
	for _, a := range s.answers {
		a.Same = false
	}
}

// sumUp returns the totals of all answers.
func (s *Survey) sumUp() *totals {
	t, present := &s.totals, &s.layout().generations[0]
	if t.inSync == nil {
		t.inSync, t.reported = make(slotCount, s.quorum(present.replicas)), map[int]reported{}
	}
	for ; t.answers < len(s.answers); t.answers++ {
		a := s.answers[t.answers]
		var inSync hashring.SlotSet
		placed := present.holders().slots[a.Node]
		if a.Same && placed != nil {
			inSync = *placed
		}
		for _, h := range a.Holds {
			if h.Slot >= hashring.Slots {
				break
			}
			inSync.Remove(h.Slot)
			if placed != nil && placed.Has(h.Slot) && isInSync(h, s.View.ReplicaSet(h.Slot)) {
				inSync.Add(h.Slot)
			}
			if h.Promised > 0 || h.Whole {
				t.reported[h.Slot] = t.reported[h.Slot].with(h)
			}
		}
		t.inSync.add(&inSync)
	}
	return t
}

func (r reported) with(h wire.SlotHold) reported {
	r.promised = max(r.promised, h.Promised)
	if h.Whole {
		r.base, r.whole = max(r.base, h.Since), true
	}
	return r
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
	nodes, well := s.Identities(), 0
	if len(nodes)-len(s.Parts) > s.Spare() {
		return false
	}
	for _, identity := range nodes {
		p := s.Parts[identity]
		if p != nil && p.Same && len(p.Holds) == 0 {
			well++
		}
	}
	if len(nodes)-well > s.Spare() {
		return false
	}
	s.elsewhere, s.plain = nil, well == len(s.Parts)
	return true
}

// Spare returns how many nodes may be missing.
func (s *Survey) Spare() int {
	n := len(s.View.Replicas(0))
	return n - s.quorum(n)
}

// UncoveredSlots returns the slots of which too little is known. It fills s.elsewhere.
func (s *Survey) UncoveredSlots() (open []int) {
	s.plain, s.elsewhere = false, map[int]*placement.ReplicaSet{}
	for slot := range s.sumUp().inSync.full().Missing(0) {
		if !s.only(slot) {
			continue
		}
		acting, covered := s.judge(slot)
		if s.elsewhere[slot] = acting; !covered {
			open = append(open, slot)
		}
	}
	return open
}

// IsCovered reports whether UncoveredSlots returns none, and has called it if so. It may be called after each answer,
// since it stops at the first uncovered slot, and begins there the next time.
func (s *Survey) IsCovered() bool {
	for s.open = range s.sumUp().inSync.full().Missing(s.open) {
		if s.isOpen(s.open) {
			return false
		}
	}
	open := s.UncoveredSlots() // a late answer may name a later epoch of a slot that seemed covered
	if len(open) > 0 {
		s.open = open[0]
	}
	return len(open) == 0
}

// judge looks at a slot for which the view's replica set doesn't speak. It returns the set that does, if any.
func (s *Survey) judge(slot int) (acting *placement.ReplicaSet, covered bool) {
	for _, known := range slices.Backward(s.sets(slot)) {
		if known != s.View.ReplicaSet(slot) && s.acts(slot, known) {
			return known, true
		}
	}
	return nil, s.named(slot, s.View.ReplicaSet(slot))
}

// isOpen is judge for a slot that may not count.
func (s *Survey) isOpen(slot int) bool {
	if !s.only(slot) {
		return false
	}
	_, covered := s.judge(slot)
	return !covered
}

// Unasked returns the present and former replicas of uncovered slots that can be asked, and whose IDs asked lacks.
func (s *Survey) Unasked(asked map[string]bool) (nodes []placement.Replica) {
	if len(s.Later) > 0 { // the layout doesn't know those sets
		return slices.DeleteFunc(s.Replicas(s.UncoveredSlots()), func(n placement.Replica) bool { return asked[n.ID] })
	}
	ever := s.layout().ever()
	for _, identity := range ever.identities {
		if asked[placement.NodeID(identity)] {
			continue
		}
		for _, n := range s.locate([]string{identity}) {
			for slot := range s.sumUp().inSync.full().Missing(0) {
				if ever.slots[identity].Has(slot) && s.isOpen(slot) {
					nodes = append(nodes, n)
					break
				}
			}
		}
	}
	return nodes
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
	return s.sumUp().reported[slot].promised > s.View.ReplicaSet(slot).Epoch && s.Later[slot] == nil
}

// acts reports whether a quorum of a slot's replica set has answered, holds all of the slot, and
// has promised no later epoch.
func (s *Survey) acts(slot int, set *placement.ReplicaSet) bool {
	return count(set, func(identity string) bool { return s.InSync(identity, slot, set) }) >= s.quorum(len(set.Nodes))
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
		return a.hold(slot, set)
	}
	return h, false
}

// hold is Survey.Hold for this node.
func (a *Answer) hold(slot int, set *placement.ReplicaSet) (h wire.SlotHold, ok bool) {
	i, found := slices.BinarySearchFunc(a.Holds, slot, func(h wire.SlotHold, slot int) int { return h.Slot - slot })
	switch {
	case found:
		return a.Holds[i], true
	case a.Same && set.Has(a.Node):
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
	r := s.sumUp().reported[slot]
	if r.promised > set.Epoch { // a node knows a later placement
		return 0, false
	}
	for _, identity := range set.Nodes { // a replica that is as placed doesn't report the slot
		if h, holds := s.Hold(identity, slot, set); holds {
			r = r.with(h)
		}
	}
	return r.base, r.whole
}

// Replicas returns all present and former replicas of these slots that can be asked.
func (s *Survey) Replicas(slots []int) []placement.Replica {
	var identities []string
	found := map[string]bool{}
	for _, slot := range slots {
		for _, set := range s.sets(slot) {
			for _, identity := range set.Nodes {
				if !found[identity] {
					identities, found[identity] = append(identities, identity), true
				}
			}
		}
	}
	return s.locate(identities)
}

// locate returns those of some nodes that can be asked.
func (s *Survey) locate(identities []string) []placement.Replica {
	return slices.DeleteFunc(s.View.Locate(&placement.ReplicaSet{Nodes: identities}),
		func(n placement.Replica) bool { return n.Addr == "" })
}

// Generation returns the oldest placement whose replica sets may still acknowledge writes, as far
// as the answers tell.
func (s *Survey) Generation() uint64 {
	oldest := s.View.Generation()
	for slot, acting := range s.elsewhere {
		var epoch uint64
		if acting != nil {
			epoch = acting.Epoch
		} else {
			epoch, _ = s.Base(slot, s.View.ReplicaSet(slot))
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
	if acting, found := s.elsewhere[slot]; found {
		return acting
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
