package placement

import (
	"cmp"
	"slices"
)

// PreviousSet returns the replica set that slot had just before its present one. It returns nil if the log doesn't
// reach back that far, or has a gap there. The set is shared: read only.
func (v *View) PreviousSet(slot int) *ReplicaSet {
	sets := v.tables.history[slot]
	if len(sets) < 2 {
		return nil
	}
	_, logged := slices.BinarySearchFunc(v.tables.gens, sets[len(sets)-1].Epoch-1,
		func(e Entry, generation uint64) int { return cmp.Compare(e.Generation, generation) })
	if !logged {
		return nil
	}
	return sets[len(sets)-2]
}

// HistoryKeepers returns the identities of the nodes that slot has moved away from. They keep its history until
// the new replicas have backfilled, since any other replica may die before that.
func (v *View) HistoryKeepers(slot int) []string {
	previous := v.PreviousSet(slot)
	if previous == nil {
		return nil
	}
	former := slices.DeleteFunc(slices.Clone(previous.Nodes), v.ReplicaSet(slot).Has)
	return slices.DeleteFunc(former, v.tables.doc.IsLost)
}

// FormerMembers returns the members that pass, and were part of an earlier generation but not of this one, such as a
// node that is leaving. It leaves out those that were removed by force.
func (v *View) FormerMembers() []Member {
	doc := v.tables.doc
	return v.members(func(m *Member) bool {
		identity := Identity(m.ID, m.Disk)
		return m.Passing() && !doc.Has(m.ID, m.Disk) && !doc.IsLost(identity) &&
			slices.Contains(doc.Identities(m.ID), identity)
	})
}
