package placement

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"
)

// This file says which cluster a document or a node belongs to. Generations and epochs count within one
// cluster, so those of another one must never be compared with them.
//
// A cluster's ID is Document.Cluster. Documents that 0.4 or earlier wrote have none.
// They are told apart by their logs, in which the random IDs of disks stand.

// UnknownCluster is the cluster of a node that has data, and has lost its copy of the placement.
const UnknownCluster = "unknown"

// provisionalFor is how long a new cluster may turn out to have been founded by mistake, while the nodes
// of the real one were still down.
const provisionalFor = time.Hour

// NewClusterID returns an ID for the cluster that has these first nodes, such as
// ringkv-node:3fa9c1d2e4b5a697. service is the nodes' service in Consul, or empty if that isn't known.
func NewClusterID(service string, nodes []Node) string {
	sum := fnv.New64a()
	for _, n := range nodes {
		_, _ = fmt.Fprintln(sum, Identity(n.ID, n.Disk)) // a hash takes everything
	}
	return strings.TrimPrefix(fmt.Sprintf("%.128s:%016x", service, sum.Sum64()), ":")
}

// OfOtherService reports whether a cluster's ID says that it was made under another -service.
func OfOtherService(cluster, service string) bool {
	i := strings.LastIndex(cluster, ":")
	return i > 0 && cluster[:i] != fmt.Sprintf("%.128s", service)
}

// ClusterID returns the ID of d's cluster, or one that stands in for it while d has none.
func (d *Document) ClusterID() string {
	return cmp.Or(d.Cluster, NewClusterID("", d.generations()[0].Nodes))
}

// SameCluster reports whether d and o are placements of one cluster.
func (d *Document) SameCluster(o *Document) bool {
	if d.Cluster != "" && d.Cluster == o.Cluster {
		return true
	}
	if d.Cluster != "" && o.Cluster != "" && d.Nodes[0].Disk == "" { // a fixed list names no disks
		return false
	}
	// A shared generation also decides between two IDs: an upgrade may have given both to one cluster.
	ours, theirs := d.generations(), o.generations()
	for _, e := range ours {
		if slices.ContainsFunc(theirs, func(other Entry) bool { return sameEntry(e, other) }) {
			return true
		}
	}
	if (d.Cluster != "" && o.Cluster != "") || (ours[0].Generation == 0 && theirs[0].Generation == 0) {
		return false
	}
	if ours[0].Generation < theirs[0].Generation {
		d, o = o, d
	}
	// The log of d begins later. A node that joined it since proves nothing: a log from 0.4 or earlier
	// may have nodes of any cluster.
	return slices.ContainsFunc(d.generations()[0].Nodes,
		func(n Node) bool { return o.Knows(Identity(n.ID, n.Disk)) }) ||
		slices.ContainsFunc(slices.Concat(d.Lost, d.Left), o.Knows)
}

// Knows reports whether the node of this identity is or was part of the cluster, as far as d tells.
func (d *Document) Knows(identity string) bool {
	return d.Departed(identity) || slices.Contains(d.Identities(NodeID(identity)), identity)
}

// Excludes reports whether m says that it belongs to another cluster. d may be nil, and then excludes
// nobody.
func (d *Document) Excludes(m Member) bool {
	return d != nil && m.Cluster != "" && m.Cluster != d.Cluster && !d.Knows(Identity(m.ID, m.Disk))
}

// Provisional reports whether d may have taken the place of the real cluster's placement in Consul: its
// cluster is new or has fewer nodes than copies, or comes from another -service, or 0.4 or earlier
// wrote it.
func (d *Document) Provisional(service string, now time.Time) bool {
	return d.Cluster == "" || OfOtherService(d.Cluster, service) || len(d.Nodes) < d.Replicas ||
		now.Sub(d.Founded) < provisionalFor
}

// Foreign returns the running nodes that belong to other clusters. It is shared: read only.
func (v *View) Foreign() []Member { return v.snap.Foreign }

// IsOwnConsul reports whether a Consul that lists these running nodes is the cluster's own. It is if they
// are a majority of the placement. While many nodes are down, two will do, if fewer others may be running
// elsewhere: those that answer without being listed, and those that this program has never heard of.
func (v *View) IsOwnConsul(listed []Member) bool {
	doc, in, out := v.Document(), 0, 0
	for _, n := range doc.Nodes {
		if slices.ContainsFunc(listed, func(m Member) bool { return m.ID == n.ID && m.Disk == n.Disk }) {
			in++
		} else if m := v.snap.Member(n.ID); v.peers[n.ID].Addr == "" || (m != nil && m.Disk == n.Disk && !m.Silent) {
			out++
		}
	}
	return 2*in > len(doc.Nodes) || (in >= 2 && in > out)
}
