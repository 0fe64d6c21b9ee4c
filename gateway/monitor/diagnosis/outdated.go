package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"ringkv/hashring/placement"
)

// This file advises on nodes that have refused their data directory, as after a restore from a snapshot. Such a
// directory may be the last copy, so no advice deletes it.

// isOutdated reports whether a node that doesn't run has refused its data directory.
func (f *Facts) isOutdated(n placement.Node) bool {
	_, refused := f.OutdatedDisks[placement.Identity(n.ID, n.Disk)]
	return refused && !f.Copies.Answered[n.ID] && !f.isReplaced(placement.Identity(n.ID, n.Disk))
}

// adviseOnOutdated returns a Todo for each of these nodes. down has the ids of the other nodes that are down.
func (f *Facts) adviseOnOutdated(nodes []placement.Node, down []string) (todo []Todo) {
	for _, n := range nodes {
		do := fmt.Sprintf("run `consul kv delete -http-addr=CONSUL_AGENT %s` with the address of a Consul agent, delete "+
			"copy.txt in its data directory, and start it. That can lose acknowledged writes",
			f.OutdatedDisks[placement.Identity(n.ID, n.Disk)])
		switch {
		case f.Copies.Silent == 0:
			do = "other nodes have its keys, so move its files away, and start it again. If that was a clone, start " +
				"the original instead. If the other nodes were restored too, serve its old data: " + do
		case len(down) > 0:
			do = "keep its files, and first start " + names(down) + ". If that fails, serve the old data: " + do
		default:
			do = "keep its files, since some keys may have no other copy. To serve the old data, " + do
		}
		todo = append(todo, Todo{n.ID + " refuses to start, since its data directory is outdated", do})
	}
	return todo
}

// WithLostPlacement adds advice to the Unknown status of a cluster whose placement only its nodes remember.
func (s Status) WithLostPlacement(remembered *placement.Document, running []placement.Member) *Status {
	var present, missing []string
	for _, n := range remembered.Nodes {
		if slices.ContainsFunc(running, func(m placement.Member) bool { return m.ID == n.ID && m.Disk == n.Disk }) {
			present = append(present, n.ID)
		} else {
			missing = append(missing, n.ID)
		}
	}
	if len(present) > 0 && len(present) <= len(missing) {
		s.add(fmt.Sprintf("start them with their disks. If those are lost, remove the lost nodes. Preview that with "+
			"`kvnode remove %s` on %s. Confirm it with `kvnode remove -yes -accept-loss %[1]s`. That can lose acknowledged writes",
			strings.Join(missing, " "), present[0]), "no node runs with the data of %s", names(missing))
	}
	if len(present) == 0 && slices.ContainsFunc(running, func(m placement.Member) bool { return m.Cluster != "" }) {
		s.add("start them with their disks. If those are lost, stop all nodes, empty their data directories again, and start "+
			"them: they have seen the old placement, and so form no new cluster. Then run ringkv restore",
			"no node runs with the data of %s", names(missing))
	}
	return &s
}
