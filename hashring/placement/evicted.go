package placement

import (
	"cmp"
	"slices"
)

// Evicted returns the nodes that were taken out of the placement because they were down, and that
// don't pass their checks again, sorted by id. Nodes that have left or were given up aren't among
// them. They follow from the document's log, so a program that starts later finds the same ones.
func (v *View) Evicted() (evicted []Node) {
	doc, seen := v.tables.doc, map[string]bool{}
	for _, e := range doc.Log { // newest first, so a node's latest disk decides
		for _, n := range e.Nodes {
			if _, placed := v.peers[n.ID]; placed || seen[n.ID] {
				continue
			}
			seen[n.ID] = true
			if m := v.snap.Member(n.ID); (m == nil || !m.Passing()) &&
				!doc.Departed(Identity(n.ID, n.Disk)) {
				evicted = append(evicted, n)
			}
		}
	}
	slices.SortFunc(evicted, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return evicted
}
