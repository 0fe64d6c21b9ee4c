package offline

import (
	"maps"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// Doubts returns how many slots may lack acknowledged writes, and the nodes whose data would help:
// their directories weren't given, or have lost records. With all nodes but one of each replica
// set, no slot is in doubt.
func (c *Cluster) Doubts() (slots int, nodes []string) {
	absent := map[string]bool{}
	for slot := range hashring.Slots {
		if sets := c.sets(slot); !c.complete(slot, sets) {
			slots++
			for _, set := range sets {
				for _, identity := range c.absent(set) {
					absent[identity] = true
				}
			}
		}
	}
	return slots, slices.Sorted(maps.Keys(absent))
}

// sets returns the replica sets of a slot that the nodes remember, the latest first.
func (c *Cluster) sets(slot int) (sets []*placement.ReplicaSet) {
	for _, n := range c.nodes {
		if s := n.states[slot]; s != nil {
			sets = append(append(sets, s.Promised), s.History...)
			if s.InSync != nil {
				sets = append(sets, s.InSync)
			}
		}
	}
	slices.SortFunc(sets, func(a, b *placement.ReplicaSet) int { return int(b.Epoch) - int(a.Epoch) })
	return sets
}

// complete reports whether everything is here that was acknowledged for a slot. A write is on a
// majority of its epoch's replicas. So a majority of them has to be here, and of all earlier ones,
// back to an epoch in which one of them was in sync: it holds all that is older.
func (c *Cluster) complete(slot int, sets []*placement.ReplicaSet) bool {
	for _, set := range sets {
		if 2*len(c.absent(set)) >= len(set.Nodes) {
			return false
		}
		for _, n := range c.nodes {
			s := n.states[slot]
			if n.intact && s != nil && s.InSync != nil && s.InSync.Epoch >= set.Epoch {
				return true
			}
		}
	}
	return len(sets) > 0
}

// absent returns the replicas whose directories weren't given, or aren't intact.
func (c *Cluster) absent(set *placement.ReplicaSet) []string {
	return slices.DeleteFunc(slices.Clone(set.Nodes), func(identity string) bool {
		return slices.ContainsFunc(c.nodes, func(n *node) bool {
			// With a fixed list of nodes, identities have no disk ID.
			return n.intact && (identity == n.identity() || identity == n.id)
		})
	})
}
