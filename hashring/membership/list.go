package membership

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// listService stands for the service in the ID of a cluster without Consul.
const listService = "nodes"

// FromList follows a list of nodes given by hand, each host:port and each once. The placement never
// changes: all nodes are alike, and it names no disks. It only gets its cluster's ID, once all nodes
// have answered.
func FromList(list []string, o Options) (*Source, error) {
	entries := make([]placement.Node, len(list))
	for i, id := range list {
		entries[i] = placement.Node{ID: id, Weight: 1}
	}
	doc, err := placement.First(entries, o.Replicas, "fixed list of nodes")
	if err != nil {
		return nil, err
	}
	unproven, err := recall(doc, o)
	if err != nil {
		return nil, err
	}
	documents := new(poll.Latest[placement.Document])
	documents.Publish(doc)
	nodes := listNodes(list, nil, o.Log)
	s := newSource(&nodes.Latest, documents, o)
	l := &fixedList{Source: s, nodes: nodes, unproven: unproven, told: map[string]told{}}
	nodes.probe, nodes.lag, nodes.probed = newHTTPProbe(l.hear), o.Lag, l.identify
	s.Outage = func() time.Time { return time.Time{} }
	s.Problem = func() error { return nil }
	s.Trouble = s.Problem
	s.parts = append(s.parts, func(ctx context.Context) error {
		poll.Every(ctx, probeEvery, nil, func(ctx context.Context) {
			nodes.probeSuspects(ctx)
			nodes.Touch()
		})
		return nil
	})
	return s, nil
}

// recall gives the placement of a list the cluster that a node remembers, and reports whether the node is
// unproven: see fixedList.
func recall(doc *placement.Document, o Options) (unproven bool, err error) {
	if o.Memory == nil {
		return false, nil
	}
	last, err := o.Memory.Load()
	switch {
	case err != nil:
		return false, fmt.Errorf("read this node's copy of the placement: %w; remove it from the data "+
			"directory", err)
	case last == nil && o.HasData:
		return true, nil
	case last == nil: // whatever data the node gets from now on is that of this list
		return false, o.Memory.Save(doc)
	case !slices.Equal(last.Nodes, doc.Nodes):
		return false, fmt.Errorf("the data directory belongs to the cluster %s of the nodes %s, and -nodes names "+
			"others: start with the same -nodes as before, or with an empty -data. To move keys to other "+
			"nodes, use ringkv export and import", last.ClusterID(), few(idsOf(last)))
	default:
		doc.Cluster, doc.Wire = last.Cluster, last.Wire
	}
	return false, nil
}

// A fixedList finds the ID of a cluster without Consul. That is a hash of the disks of all nodes when they
// first meet, so each program computes the same. Later programs take it from the nodes.
type fixedList struct {
	*Source
	nodes *Nodes
	// unproven says that the local node has data, and no record of its cluster: a directory from 0.4 or earlier
	// has none. It takes only an ID that was computed from its own disk.
	unproven bool

	mu   sync.Mutex      // guards told
	told map[string]told // what each node last said of itself, by node id
}

// hear notes what a node says of itself, and fails its probe if it is of another cluster.
func (l *fixedList) hear(m placement.Member, t told) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.told[m.ID] = t
	return l.foreign(m.ID, t)
}

func (l *fixedList) foreign(id string, t told) error {
	if own, _ := l.Cluster(); own != "" && t.cluster != "" && t.cluster != own {
		return fmt.Errorf("%s belongs to the cluster %s, not %s", id, t.cluster, own)
	}
	return nil
}

// identify draws the conclusions from a round of probes, before its members are published.
func (l *fixedList) identify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	doc := *l.Documents.Snapshot()
	clusters, disks, wire := map[string][]string{}, []placement.Node{}, 0
	for _, n := range doc.Nodes {
		t := l.told[n.ID]
		if t.cluster != "" && t.cluster != placement.UnknownCluster {
			clusters[t.cluster] = append(clusters[t.cluster], n.ID)
		}
		if t.disk != "" { // a node names none with -store memory, or before it has answered
			disks = append(disks, placement.Node{ID: n.ID, Disk: t.disk})
		}
		if t.wire != 0 && (wire == 0 || t.wire < wire) {
			wire = t.wire
		}
	}
	agreed, all := "", len(disks) == len(doc.Nodes)
	if all && len(clusters) == 0 {
		agreed = placement.NewClusterID(listService, disks)
	}
	for cluster, ids := range clusters {
		if 2*len(ids) > len(doc.Nodes) || (all && len(clusters) == 1) {
			agreed = cluster
		}
	}
	proven := !l.unproven || (all && agreed == placement.NewClusterID(listService, disks))
	switch nameless := doc.Cluster == "" || doc.Cluster == placement.UnknownCluster; {
	case nameless && agreed != "" && proven:
		doc.Cluster, doc.Wire = agreed, wire
		l.adopt(&doc)
	case doc.Cluster == "" && !proven && len(clusters) > 0:
		doc.Cluster = placement.UnknownCluster
		l.Documents.Publish(&doc)
	}
	var displaced, contested *Conflict
	if doc.Cluster == "" && len(clusters) > 1 {
		contested = &Conflict{fmt.Sprintf("the -nodes belong to several clusters: %s",
			few(slices.Sorted(maps.Keys(clusters)))), "start all nodes, each with its own -data"}
	} else if agreed != "" && doc.Cluster != "" && agreed != doc.Cluster {
		displaced = &Conflict{fmt.Sprintf("this node or gateway belongs to the cluster %s, and most of its -nodes to %s",
			doc.Cluster, agreed), "restart it, and a node with the right -data or an empty one"}
	}
	l.setConflict(&l.displaced, displaced)
	l.setConflict(&l.contested, contested)
	var foreign []placement.Member
	for _, n := range doc.Nodes {
		t := l.told[n.ID]
		m := l.nodes.describe(n.ID, t)
		if l.foreign(n.ID, t) != nil {
			foreign = append(foreign, m)
		}
	}
	l.nodes.setForeign(foreign)
}

// adopt publishes the placement that has got its ID. Without room on the disk, the next round tries again.
func (l *fixedList) adopt(doc *placement.Document) {
	if l.o.Memory != nil {
		if err := l.o.Memory.Save(doc); err != nil {
			l.log.Error("can't save the cluster's ID on disk; trying again", "error", err)
			return
		}
	}
	l.unproven = false
	l.Documents.Publish(doc)
}
