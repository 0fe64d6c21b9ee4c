package listmerge

import (
	"slices"
	"sync"
	"sync/atomic"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// Layouts keeps the slots of each node of the latest placement, so that no request has to go through all slots. The zero
// value is ready, and is safe for concurrent use.
type Layouts struct{ latest atomic.Pointer[layout] }

// A layout is what follows from one placement document. Its functions compute their results once.
type layout struct {
	doc *placement.Document
	// generations has the present generation, and then those of the document's log.
	generations []generation
	ever        func() *holdings // the present and former replicas
}

// A generation is the nodes of one placement.
type generation struct {
	identities []string // in the order of the placement
	replicas   int      // the size of each replica set
	holders    func() *holdings
}

// holdings are nodes with their slots.
type holdings struct {
	identities []string
	slots      map[string]*hashring.SlotSet
}

func (ls *Layouts) of(view *placement.View) *layout {
	doc := view.Document()
	last := ls.latest.Load()
	if last != nil && last.doc == doc {
		return last
	}
	l := &layout{doc: doc, ever: holdersOf(view.History)}
	present := placement.Entry{Generation: doc.Generation, Replicas: doc.Replicas, Nodes: doc.Nodes}
	for _, e := range append([]placement.Entry{present}, doc.Log...) {
		g := generation{replicas: min(e.Replicas, len(e.Nodes))}
		for _, n := range e.Nodes {
			g.identities = append(g.identities, placement.Identity(n.ID, n.Disk))
		}
		g.holders = holdersOf(func(slot int) []*placement.ReplicaSet {
			history := view.History(slot)
			for i, set := range slices.Backward(history) {
				if set.Epoch <= e.Generation {
					return history[i : i+1]
				}
			}
			return nil
		})
		l.generations = append(l.generations, g)
	}
	ls.latest.Store(l)
	return l
}

// holdersOf returns a function that finds the nodes of each slot's sets at its first call.
func holdersOf(sets func(slot int) []*placement.ReplicaSet) func() *holdings {
	return sync.OnceValue(func() *holdings {
		h := &holdings{slots: map[string]*hashring.SlotSet{}}
		for slot := range hashring.Slots {
			for _, set := range sets(slot) {
				for _, identity := range set.Nodes {
					if h.slots[identity] == nil {
						h.identities, h.slots[identity] = append(h.identities, identity), new(hashring.SlotSet)
					}
					h.slots[identity].Add(slot)
				}
			}
		}
		return h
	})
}

// layout returns the layout of s.View.
func (s *Survey) layout() *layout {
	if s.placed == nil || s.placed.doc != s.View.Document() {
		s.placed = s.layouts.of(s.View)
	}
	return s.placed
}

// Identities returns the identities of the placement's nodes, in its order. The result is shared: read only.
func (s *Survey) Identities() []string { return s.layout().generations[0].identities }

// Covers reports whether some nodes include a quorum of every replica set that was in force in the
// view's placement, or in an earlier one back to that generation.
func (s *Survey) Covers(since uint64, has func(identity string) bool) bool {
	all := s.generationsSince(since)
	return all != nil && !slices.ContainsFunc(all, func(g generation) bool {
		return !s.haveOfEachSlot(g, s.quorum(g.replicas), has)
	})
}

// CoversByCount is Covers without a look at the slots: each placement lacks no more nodes than any
// replica set can spare. known is false if the view doesn't have all of these placements.
func (s *Survey) CoversByCount(since uint64, has func(identity string) bool) (enough, known bool) {
	all := s.generationsSince(since)
	return all != nil && !slices.ContainsFunc(all, func(g generation) bool {
		return !g.canSpareOthers(s.quorum(g.replicas), has)
	}), all != nil
}

// Touches reports whether some nodes include a replica of every slot, in the view's placement.
func (s *Survey) Touches(has func(identity string) bool) bool {
	return s.haveOfEachSlot(s.layout().generations[0], 1, has)
}

// generationsSince returns the view's generation and all earlier ones back to oldest, or nil if the view lacks one.
func (s *Survey) generationsSince(oldest uint64) []generation {
	doc := s.View.Document()
	if doc.Generation < oldest || doc.Generation-oldest > uint64(len(doc.Log)) {
		return nil
	}
	for i, earlier := range doc.Log[:doc.Generation-oldest] { // the latest comes first
		if earlier.Generation != doc.Generation-1-uint64(i) { // the log has a gap
			return nil
		}
	}
	return s.layout().generations[:1+doc.Generation-oldest]
}

// canSpareOthers reports whether some nodes must include need replicas of every slot, since so few others exist.
func (g generation) canSpareOthers(need int, has func(identity string) bool) bool {
	spare := g.replicas - need
	for i := 0; i < len(g.identities) && spare >= 0; i++ {
		if !has(g.identities[i]) {
			spare--
		}
	}
	return spare >= 0
}

// haveOfEachSlot reports whether some nodes include need replicas of every slot.
func (s *Survey) haveOfEachSlot(g generation, need int, has func(identity string) bool) bool {
	if g.canSpareOthers(need, has) {
		return true
	}
	counts, holders := make(slotCount, need), g.holders() // the missing nodes may share no slot, as in one zone
	for _, identity := range holders.identities {
		if has(identity) {
			counts.add(holders.slots[identity])
		}
	}
	for slot := range counts.full().Missing(0) {
		if s.only(slot) {
			return false
		}
	}
	return true
}
