package membership

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"ringkv/hashring/base/humantext"
	"ringkv/hashring/placement"
)

// This file keeps a program with its own cluster. A node belongs to that of the placement on its disk,
// and a gateway to that of the first placement which it sees. Nodes of other clusters aren't members,
// and their placements aren't followed.

// A Conflict is a meeting of two clusters, as an operator is told of it.
type Conflict struct {
	Trouble string
	Do      string
}

// Error implements error.
func (c *Conflict) Error() string { return c.Trouble + ": " + c.Do }

// Cluster returns the ID of this program's cluster, or "" while that has none. known is false while the
// program is in no cluster.
func (s *Source) Cluster() (id string, known bool) {
	// A node of a fixed list has to hear the others before it knows that it needs no ID yet.
	if doc := s.Documents.Snapshot(); doc != nil {
		return doc.Cluster, doc.Cluster != "" || s.consul != nil || s.Members.Snapshot() != nil
	}
	return "", false
}

// RegisteredCluster returns what this program says of its cluster in Consul: see placement.Member. The ID
// is "" for a node that any cluster may take in, and while a placement from 0.4 or earlier has yet to get an ID.
func (s *Source) RegisteredCluster() (id string, nodes int) {
	switch doc := s.Documents.Snapshot(); {
	case doc == nil && s.o.HasData:
		return placement.UnknownCluster, 0
	case doc == nil:
		return "", 0
	case s.Displaced() != nil:
		return doc.ClusterID(), len(doc.Nodes)
	default:
		return doc.Cluster, 0
	}
}

// Displaced returns why this program stays out of the cluster that Consul, or a fixed list, leads to. It
// is nil if that is its own. The program goes on with its own cluster, as far as it reaches that.
func (s *Source) Displaced() *Conflict { return s.displaced.Load() }

// Contested returns why this program must serve no keys: its cluster may not be the one that clients
// mean. That is so if a node without data has founded it, and the old nodes have come back since.
func (s *Source) Contested() *Conflict {
	contested := s.contested.Load()
	if contested == nil {
		return nil
	}
	return cmp.Or(s.Displaced(), contested) // if Consul has the rival's placement, other advice applies
}

// Conflicts returns a channel that holds a wake-up whenever Displaced or Contested has changed.
func (s *Source) Conflicts() <-chan struct{} { return s.conflicts.Subscribe() }

// setConflict stores one of the two, and logs it if it is new.
func (s *Source) setConflict(to *atomic.Pointer[Conflict], c *Conflict) {
	old := to.Swap(c)
	switch {
	case old == c || (old != nil && c != nil && *old == *c):
		return
	case c == nil:
		s.log.Info("the conflict with another cluster is over")
	default:
		s.log.Error("conflict with another cluster: see ringkv status", "trouble", c.Trouble)
	}
	s.conflicts.Publish(c)
}

// contest returns the nodes of a cluster's rivals among the foreign ones, and the conflict with the first
// rival, nil if it has none. A rival has more nodes, or as many and most of them run. Lesser ones are taken
// for strays, which must not stop a cluster.
func (o *Options) contest(doc *placement.Document, foreign []placement.Member) (
	rivals []placement.Member, first *Conflict,
) {
	running, size := map[string][]string{}, map[string]int{}
	for _, m := range foreign {
		if m.Cluster != placement.UnknownCluster && !placement.OfOtherService(m.Cluster, o.Service) {
			running[m.Cluster] = append(running[m.Cluster], m.ID)
			size[m.Cluster] = max(size[m.Cluster], m.ClusterNodes, len(running[m.Cluster]))
		}
	}
	for _, rival := range slices.Sorted(maps.Keys(running)) {
		ids, own := running[rival], len(doc.Nodes)
		if size[rival] > own || (size[rival] == own && 2*len(ids) > own) {
			rivals = append(rivals, ofClusters(foreign, []placement.Member{{Cluster: rival}})...)
			first = cmp.Or(first, &Conflict{
				Trouble: fmt.Sprintf("two clusters use the service %s: %s (%s), and %s (%s)", o.Service,
					doc.ClusterID(), few(idsOf(doc)), rival, few(ids)),
				Do: "stop the nodes of the one that you don't want. " + WayBack(o.Service, rival),
			})
		}
	}
	return rivals, first
}

// WayBack says how to make a cluster the one that Consul leads to.
func WayBack(service, cluster string) string {
	return fmt.Sprintf("To go on with the keys of %s, then run `consul kv delete -http-addr=CONSUL_AGENT %s`, "+
		"with the address of a Consul agent", cluster, Key(service))
}

// displacedBy returns the conflict with the placement in Consul. held is nil for a node that has lost its own.
func (o *Options) displacedBy(stored, held *placement.Document) *Conflict {
	theirs := fmt.Sprintf("%s (%s)", stored.ClusterID(), few(idsOf(stored)))
	if held == nil {
		return &Conflict{"this node has data and no placement.json, and Consul's cluster " + theirs +
			" doesn't know it", "check -service, -nodes and CONSUL_HTTP_ADDR, or start it with an empty -data"}
	}
	belongs := fmt.Sprintf("belongs to the cluster %s, and Consul has the placement of %s", held.ClusterID(), theirs)
	if o.Memory != nil {
		return &Conflict{"this node " + belongs,
			"check -service and CONSUL_HTTP_ADDR, and see ringkv status. To join that cluster, start with an empty -data"}
	}
	return &Conflict{"this gateway " + belongs, "stop the nodes of that cluster, unless it is to replace this one. " +
		WayBack(o.Service, held.ClusterID()) + ". If it is, restart this gateway"}
}

// belongs reports whether a program that holds one placement may go on to another. held may be nil.
func (w *Documents) belongs(stored, held *placement.Document) bool {
	switch {
	case held == nil:
		return !w.o.HasData || stored.Knows(placement.Identity(w.o.ID, w.o.Disk))
	case stored.SameCluster(held):
		return true
	}
	// A gateway goes back from a cluster that was founded by mistake to the one that has contested it.
	rivals := w.rivals.Load()
	hasContested := rivals != nil && stored.Cluster != "" &&
		slices.ContainsFunc(*rivals, func(m placement.Member) bool { return stored.Has(m.ID, m.Disk) })
	return w.o.Memory == nil && hasContested &&
		(!stored.Founded.After(held.Founded) || placement.OfOtherService(held.Cluster, w.o.Service))
}

// judgeContest sets Contested for a new view. It notes the rivals if Consul lists them beside nodes of the
// own cluster. Otherwise the agent may have moved to another Consul.
func (s *Source) judgeContest(doc *placement.Document, members *placement.Snapshot) {
	if s.contested.Load() != nil {
		s.lastContested = time.Now()
	}
	var candidates []placement.Member
	if doc.Provisional(s.o.Service, time.Now()) {
		candidates = members.Foreign
	} else if rivals := s.consul.rivals.Load(); rivals != nil && time.Since(s.lastContested) < rivalsMayPause {
		// A contest doesn't end because nobody has attended to it, but no other cluster begins one.
		candidates = ofClusters(members.Foreign, *rivals)
	}
	rivals, conflict := s.o.contest(doc, candidates)
	s.setConflict(&s.contested, conflict)
	if conflict != nil && slices.ContainsFunc(members.Members,
		func(m placement.Member) bool { return !m.Unlisted && doc.Has(m.ID, m.Disk) }) {
		s.consul.rivals.Store(&rivals)
	}
}

// rivalsMayPause is how long a rival's nodes may be stopped before its contest counts as settled.
const rivalsMayPause = time.Hour

// ofClusters returns the nodes that share their cluster with one of others.
func ofClusters(nodes, others []placement.Member) []placement.Member {
	return slices.DeleteFunc(slices.Clone(nodes), func(m placement.Member) bool {
		return !slices.ContainsFunc(others, func(other placement.Member) bool { return other.Cluster == m.Cluster })
	})
}

// inherit gives d the ID of held, a placement of the same cluster. A placement that 0.4 or earlier wrote has none. If d
// is no later than held, as in an old snapshot of Consul, it neither closes nor opens the cluster.
func inherit(d, held *placement.Document) {
	if d.Generation <= held.Generation {
		d.Closed, d.Opened = held.Closed, held.Opened
	}
	if d.Cluster == "" {
		d.Cluster, d.Founded = held.Cluster, cmp.Or(d.Founded, held.Founded)
	}
}

func idsOf(d *placement.Document) []string {
	ids := make([]string, len(d.Nodes))
	for i, n := range d.Nodes {
		ids[i] = n.ID
	}
	return ids
}

// few lists some ids for people.
func few(ids []string) string { return humantext.FirstFew(ids, 3) }
