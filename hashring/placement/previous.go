package placement

import (
	"slices"
)

// maxEarlierSets bounds the work of a history query. Planned changes wait for backfills, so few of them overlap.
const maxEarlierSets = 8

// EarlierSets returns the last few replica sets that slot had before its present one, newest last. It goes back only as
// far as the log has no gap. It is shared: read only.
func (v *View) EarlierSets(slot int) []*ReplicaSet {
	sets := v.tables.history[slot]
	sets = sets[max(0, len(sets)-1-maxEarlierSets) : len(sets)-1]
	for len(sets) > 0 && sets[0].Epoch < v.tables.afterGap {
		sets = sets[1:]
	}
	return slices.Clip(sets)
}

// PreviousSet returns the last of EarlierSets, nil if there is none.
func (v *View) PreviousSet(slot int) *ReplicaSet {
	if sets := v.EarlierSets(slot); len(sets) > 0 {
		return sets[len(sets)-1]
	}
	return nil
}

// HistoryKeepers returns the identities of the nodes that slot has moved away from. They keep its history until
// the new replicas have backfilled, since any other replica may die before that.
func (v *View) HistoryKeepers(slot int) (keepers []string) {
	for _, set := range v.EarlierSets(slot) {
		for _, identity := range set.Nodes {
			if !v.ReplicaSet(slot).Has(identity) && !v.tables.doc.IsLost(identity) && !slices.Contains(keepers, identity) {
				keepers = append(keepers, identity)
			}
		}
	}
	return keepers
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
