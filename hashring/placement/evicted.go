package placement

import (
	"cmp"
	"iter"
	"slices"
)

// Evicted yields the nodes that were taken out of the placement because they were down, each with
// the last generation in the log that has it. Nodes that have left or were removed by force aren't
// among them.
func (d *Document) Evicted() iter.Seq2[Node, uint64] {
	return func(yield func(Node, uint64) bool) {
		seen := map[string]bool{}
		for _, n := range d.Nodes {
			seen[n.ID] = true
		}
		for _, e := range d.Log { // newest first, so a node's latest disk decides
			for _, n := range e.Nodes {
				if !seen[n.ID] && !d.Departed(Identity(n.ID, n.Disk)) && !yield(n, e.Generation) {
					return
				}
				seen[n.ID] = true
			}
		}
	}
}

// Evicted returns the document's evicted nodes that don't pass their checks again, sorted by id.
// They follow from its log, so a program that starts later finds the same ones.
func (v *View) Evicted() (evicted []Node) {
	for n := range v.tables.doc.Evicted() {
		if m := v.snap.Member(n.ID); m == nil || !m.Passing() {
			evicted = append(evicted, n)
		}
	}
	slices.SortFunc(evicted, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return evicted
}

// EvictedAddr returns the last address of an evicted node. It is empty unless this process has seen the node there.
func (v *View) EvictedAddr(id string) string { return v.evictedAddrs[id] }

func (v *View) keepEvictedAddrs(prev *View) {
	if v.tables == prev.tables {
		v.evictedAddrs = prev.evictedAddrs
		return
	}
	v.evictedAddrs = map[string]string{}
	for n := range v.tables.doc.Evicted() {
		v.evictedAddrs[n.ID] = cmp.Or(prev.peers[n.ID].Addr, prev.evictedAddrs[n.ID])
	}
}
