package membership

import (
	"maps"
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// availability is what the log has last said of nodes and quorums. Only Source.follow uses it.
type availability struct {
	down       map[string]bool // the IDs of the nodes that were last logged as down
	quorumLost bool
}

// logAvailability says which nodes of the placement have gone down or come back, and whether slots have lost or
// regained their quorum. A node that only fails a check in Consul still serves, so it isn't down.
func (s *Source) logAvailability(view *placement.View, members *placement.Snapshot) {
	down := map[string]bool{}
	for _, n := range view.Down() {
		m := members.Member(n.ID)
		if n.ID == s.o.ID || (m != nil && !m.Silent && n.Addr != "") { // a node that starts isn't listed yet
			continue
		}
		if down[n.ID] = true; !s.logged.down[n.ID] {
			s.log.Warn("node is down", "node", n.ID, "addr", n.Addr)
		}
	}
	for _, n := range slices.Concat(view.Nodes(), view.Down()) {
		if s.logged.down[n.ID] && !down[n.ID] {
			s.log.Info("node is back", "node", n.ID, "addr", n.Addr)
		}
	}
	unavailable := slotsWithoutQuorum(view, down)
	switch {
	case unavailable > 0 && !s.logged.quorumLost:
		s.log.Error("quorum lost", "unavailable_slots", unavailable, "down", slices.Sorted(maps.Keys(down)))
	case unavailable == 0 && s.logged.quorumLost:
		s.log.Info("quorum restored")
	}
	s.logged = availability{down, unavailable > 0}
}

func slotsWithoutQuorum(view *placement.View, down map[string]bool) (slots int) {
	for slot := 0; len(down) > 0 && slot < hashring.Slots; slot++ {
		replicas, up := view.Replicas(slot), 0
		for _, r := range replicas {
			if !down[r.ID] {
				up++
			}
		}
		if 2*up <= len(replicas) {
			slots++
		}
	}
	return slots
}
