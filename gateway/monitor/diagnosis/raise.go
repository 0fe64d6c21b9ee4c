package diagnosis

import (
	"fmt"
	"slices"

	"ringkv/hashring/placement"
)

// adviseOnRaise says what a raise of the number of replicas waits for, if a node of the placement asks for one. The
// controller goes by the same rules.
func (f *Facts) adviseOnRaise(s *Status) {
	doc := f.View.Document()
	var asking, others, down []string
	var numbers []int
	for _, m := range f.View.Members() {
		switch {
		case !doc.Has(m.ID, m.Disk):
		case m.Replicas > doc.Replicas:
			asking, numbers = append(asking, m.ID), append(numbers, m.Replicas)
		default:
			others = append(others, m.ID)
		}
	}
	if len(asking) == 0 {
		return
	}
	for _, n := range f.View.Down() {
		down = append(down, n.ID)
	}
	asked, before := slices.Min(numbers), len(s.Todo)
	waits := func(do, what string, args ...any) {
		s.add(do, "the raise from %d to %d replicas waits for %s", doc.Replicas, asked, fmt.Sprintf(what, args...))
	}
	giveUp := fmt.Sprintf(". To keep %s, restart %s with -replicas %d", copies(doc.Replicas), names(asking), doc.Replicas)
	if asked > len(doc.Nodes) { // restarting the other nodes wouldn't help, and the number may be a typo
		waits("add nodes with -replicas "+fmt.Sprint(asked)+giveUp, "more nodes: the cluster has %d", len(doc.Nodes))
		return
	}
	if len(others) > 0 {
		waits(fmt.Sprintf("restart one node at a time with -replicas %d%s", asked, giveUp),
			"%s, whose -replicas is still %d", names(others), doc.Replicas)
	}
	if len(down) > 0 {
		waits("start or replace each node that is down", "%s to pass the health checks", names(down))
	}
	if lacking := doc.RaiseShortfalls(asked, f.rooms()); len(lacking) > 0 {
		waits(f.roomAdvice(lacking[0].ID, lacking[0].ID)+giveUp, "room: %s", lacks(lacking))
	}
	if lacking := doc.RaiseShortfalls(asked, placement.MemoryForMoves(f.memories())); len(lacking) > 0 {
		waits(f.memoryAdvice(lacking[0].ID)+giveUp, "memory: %s", lacks(lacking))
	}
	if len(s.Todo) == before {
		waits("wait. If that lasts, see \"waiting\" in the nodes' /status", "%s", s.unfinishedMove())
	}
}

// unfinishedMove names the nodes that are still busy with the last change of the placement.
func (s *Status) unfinishedMove() string {
	if s.Move != nil {
		return names(s.Move.Waiting) + " to finish the rebalance"
	}
	var copying []string
	for _, n := range s.Nodes {
		if n.Report != nil && n.Copying {
			copying = append(copying, n.ID)
		}
	}
	if len(copying) > 0 {
		return names(copying) + " to backfill history"
	}
	return "the controller"
}
