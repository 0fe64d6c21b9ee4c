package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"ringkv/hashring/placement"
)

// This file keeps the controller to its own cluster and its own Consul, and writes the cluster's ID
// into the placement.

// checkHome returns why this node must not write to the Consul that it has read.
func (s *state) checkHome(self string) error {
	home := cmp.Or(s.own, s.stored)
	switch {
	case s.own != nil && s.stored != nil && !s.own.SameCluster(s.stored):
		return refuse("Consul holds the placement of the cluster %s, and this node belongs to %s: see "+
			"ringkv status", s.stored.ClusterID(), s.own.ClusterID())
	case s.own == nil && s.stored != nil && s.hasData && !s.stored.Knows(self):
		return refuse("this node has data that Consul's cluster %s doesn't know of", s.stored.ClusterID())
	case home == nil:
		return nil
	}
	var unlisted []string
	answering := 0
	for _, c := range s.present {
		if home.Has(c.ID, c.Disk) {
			if answering++; c.Unlisted {
				unlisted = append(unlisted, c.ID)
			}
		}
	}
	if answering > 0 && 2*len(unlisted) >= answering { // two Consuls would give one generation twice
		return later("this node's Consul doesn't list %s, which run: if that lasts, check that all agents "+
			"belong to one Consul", names(unlisted))
	}
	return nil
}

// separate takes the nodes that remember another cluster's placement out of the answers.
func (s *state) separate() {
	home := cmp.Or(s.own, s.stored)
	if home == nil { // a new node restores the placement that most nodes are of
		most := 0
		for _, c := range s.present {
			if d := s.remembered[c.ID]; d != nil && s.following(d) > most {
				home, most = d, s.following(d)
			}
		}
	}
	s.foreign = map[string]string{}
	for id, d := range s.remembered {
		if d != nil && !d.SameCluster(home) {
			s.foreign[id] = d.ClusterID()
			delete(s.remembered, id)
			delete(s.progress, id)
		}
	}
}

// following returns how many nodes remember a placement of d's cluster.
func (s *state) following(d *placement.Document) int {
	return s.remembering(func(r *placement.Document) bool { return r.SameCluster(d) })
}

// rival returns why the placement d, which Consul has lost, mustn't be written again: another cluster has
// as good a claim to the key. It is empty if none has. The cluster with more running nodes wins, but one
// that was founded under another -service yields to any that was founded under this one.
func (s *state) rival(d *placement.Document) string {
	clusters := map[string][]string{}
	for _, m := range s.strangers {
		clusters[m.Cluster] = append(clusters[m.Cluster], m.ID)
	}
	for _, id := range slices.Sorted(maps.Keys(s.foreign)) {
		clusters[s.foreign[id]] = append(clusters[s.foreign[id]], id)
	}
	astray, running := placement.OfOtherService(d.Cluster, s.service), len(d.Nodes)-len(s.missing(d))
	for _, cluster := range slices.Sorted(maps.Keys(clusters)) {
		ids := clusters[cluster]
		if !placement.OfOtherService(cluster, s.service) && (astray || len(ids) >= running) {
			return fmt.Sprintf("nodes of the cluster %s run under the same -service: stop %s, or those of %s",
				cluster, names(ids), d.ClusterID())
		}
	}
	return ""
}

// described returns d with the cluster's ID and the nodes' wire version, or d itself if it has them.
// Neither places any data, so they need no new generation.
func (s *state) described(d *placement.Document) *placement.Document {
	if d == nil || s.service == "" {
		return d
	}
	next := *d
	known := []*placement.Document{s.stored, d, s.own}
	for _, c := range s.present {
		known = append(known, s.remembered[c.ID])
	}
	if i := slices.IndexFunc(known, func(k *placement.Document) bool { return k != nil && k.Cluster != "" }); i >= 0 {
		next.Cluster, next.Founded = known[i].Cluster, known[i].Founded
	} else {
		next.Cluster = placement.NewClusterID(s.service, d.Nodes)
	}
	wires := make([]int, len(d.Nodes))
	for i, n := range d.Nodes {
		wires[i] = cmp.Or(s.wires[placement.Identity(n.ID, n.Disk)], d.Wire)
	}
	if next.Wire = slices.Min(wires); next.Cluster == d.Cluster && next.Wire == d.Wire {
		return d
	}
	return &next
}
