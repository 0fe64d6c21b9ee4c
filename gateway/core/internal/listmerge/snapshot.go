package listmerge

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

// This file evaluates the answers to wire.TakeSnapshot. A node that reports no change in a slot has had the same records
// there from its previous answer until this one, and so when the round began. If such nodes cover all slots, their
// snapshots are what one round of a list would have found at that moment.

// A Mark is a node's answer in an earlier round.
type Mark struct {
	answer *Answer
	view   *placement.View
}

// Cursor returns the position in the node's change feed that came with the answer. It is zero for the zero Mark.
func (m Mark) Cursor() wire.Cursor {
	if m.answer == nil {
		return wire.Cursor{}
	}
	return m.answer.Cursor
}

// Marks has the latest Mark of each node, by id.
type Marks map[string]Mark

// Note takes in the answers of a round.
func (ms Marks) Note(s *Round) {
	for _, a := range s.answers {
		ms[placement.NodeID(a.Node)] = Mark{a, s.View}
	}
}

// Unchanged returns a Round in which no node counts for the slots that have changed there since its Mark. It returns nil unless
// that still covers all slots.
func (s *Round) Unchanged(since Marks) *Round {
	u := s.layouts.NewRound(s.View, s.quorum, s.only)
	u.Prefix, u.Later = s.Prefix, s.Later
	inUse := s.slotsInUse()
	for _, a := range s.answers {
		if mark := since[placement.NodeID(a.Node)]; a.Snapshot != nil && mark.answer != nil {
			s.addMovedSlots(a, mark, &inUse)
			u.Add(s.withoutChangedSlots(a))
		}
	}
	if u.HasQuorum() || u.IsCovered() {
		return u
	}
	return nil
}

// slotsInUse returns the slots in which some snapshot may have a record.
func (s *Round) slotsInUse() (inUse hashring.SlotSet) {
	for _, a := range s.answers {
		if a.Snapshot != nil {
			inUse.AddAll(&a.Snapshot.Occupied)
			inUse.AddAll(&a.Snapshot.Unsettled)
		}
	}
	return inUse
}

// addMovedSlots counts a slot as changed if the node's part in it has. Its old copy of a write may then have begun to count for
// a quorum, and no feed names that.
func (s *Round) addMovedSlots(a *Answer, before Mark, inUse *hashring.SlotSet) {
	if s.View.Document() == before.view.Document() && a.Same == before.answer.Same && slices.Equal(a.Holds, before.answer.Holds) {
		return
	}
	for slot := range inUse.All() {
		was, _ := before.answer.hold(slot, before.view.ReplicaSet(slot))
		is, _ := a.hold(slot, s.View.ReplicaSet(slot))
		was.Slot, is.Slot = slot, slot
		if was != is {
			a.Snapshot.Changed.Add(slot)
		}
	}
}

// withoutChangedSlots returns a copy of an answer whose changed slots prove nothing, like those that have moved meanwhile.
func (s *Round) withoutChangedSlots(a *Answer) *wire.SlotReport {
	report, changed := new(*a.SlotReport), &a.Snapshot.Changed
	report.Holds = slices.DeleteFunc(slices.Clone(a.Holds), func(h wire.SlotHold) bool {
		return h.Slot >= hashring.Slots || changed.Has(h.Slot)
	})
	for slot := range changed.All() {
		if h, holds := a.hold(slot, s.View.ReplicaSet(slot)); holds {
			report.Holds = append(report.Holds, wire.SlotHold{Slot: slot, Promised: h.Promised, Since: math.MaxUint64})
		}
	}
	return report
}

// A Source is what the snapshot of one node is good for.
type Source struct {
	Node string // the node's placement.Identity
	// Agreed has the slots in which a quorum has the same records as this node, and none that is unsettled.
	Agreed hashring.SlotSet
	// Merged has the slots without such a quorum in which this node counts. Each key there is either disputed, or has the
	// newest version that these nodes have.
	Merged hashring.SlotSet
}

// Sources returns a Source for each answer of an Unchanged round. No Source has a slot without records.
func (s *Round) Sources() []Source {
	sources := make([]Source, len(s.answers))
	indexes := make(map[string]int, len(s.answers))
	for i, a := range s.answers {
		sources[i].Node, indexes[a.Node] = a.Node, i
	}
	inUse := s.slotsInUse()
	var votes []vote
	for slot := range inUse.All() {
		if !s.only(slot) {
			continue
		}
		set := s.Acting(slot)
		if set == nil {
			for i, a := range s.answers {
				if _, holds := a.hold(slot, s.View.ReplicaSet(slot)); holds && !a.Snapshot.Changed.Has(slot) {
					sources[i].Merged.Add(slot)
				}
			}
			continue
		}
		votes = votes[:0]
		for _, identity := range set.Nodes {
			if s.InSync(identity, slot, set) {
				i := indexes[identity]
				report := s.answers[i].Snapshot
				votes = append(votes, vote{&sources[i], report.Digest(slot), !report.Unsettled.Has(slot)})
			}
		}
		assign(slot, votes, s.quorum(len(set.Nodes)))
	}
	return sources
}

// A vote is what one replica that is in sync has of a slot.
type vote struct {
	source    *Source
	digest    uint64
	isSettled bool
}

func (v vote) agreesWith(other vote) bool {
	return v.isSettled && other.isSettled && v.digest == other.digest
}

// assign adds a slot to the sources of some or all votes.
func assign(slot int, votes []vote, quorum int) {
	for _, candidate := range votes {
		agreeing := 0
		for _, v := range votes {
			if v.agreesWith(candidate) {
				agreeing++
			}
		}
		if agreeing < quorum {
			continue
		}
		for _, v := range votes {
			if v.agreesWith(candidate) && v.digest != 0 {
				v.source.Agreed.Add(slot)
			}
		}
		return
	}
	for _, v := range votes {
		v.source.Merged.Add(slot)
	}
}

// SetPages replaces the records of all answers for the next call of Keys. pages has the answers to wire.CompareSnapshot, by
// the node's identity. Other nodes get no records.
func (s *Round) SetPages(pages map[string]*wire.SlotReport) {
	for _, a := range s.answers {
		page := cmp.Or(pages[a.Node], new(wire.SlotReport))
		a.Records, a.More = page.Records, page.More
	}
}

// Floor returns the version that the read of a disputed key has to reach: the highest version or ballot in the pages. Otherwise
// a write on one node could take effect later, without a change on the nodes that have answered. ok is false if damage hides
// that version from too many nodes.
func (s *Round) Floor(key string) (floor record.Version, ok bool) {
	var damaged []string
	for _, a := range s.answers {
		i, found := slices.BinarySearchFunc(a.Records, key, func(rec record.Record, key string) int {
			return strings.Compare(rec.Key, key)
		})
		switch {
		case !found:
		case a.Records[i].Ballot == unusable:
			damaged = append(damaged, a.Node)
		default:
			floor = record.Later(floor, record.Later(a.Records[i].Version, a.Records[i].Ballot))
		}
	}
	if len(damaged) == 0 {
		return floor, true
	}
	slot := hashring.SlotOf(key)
	set := s.Acting(slot)
	counts := func(identity string) bool {
		a := s.Parts[identity]
		isUsable := a != nil && !a.Snapshot.Changed.Has(slot) && !slices.Contains(damaged, identity)
		return isUsable && (set == nil || s.InSync(identity, slot, set))
	}
	if set == nil {
		return floor, s.Spans(slot, counts)
	}
	return floor, count(set, counts) >= s.quorum(len(set.Nodes))
}
