package membership

import (
	"fmt"
	"slices"

	"ringkv/hashring/placement"
)

// waitsForPlacement says why there is no placement yet, and what to do. Call it once the members are known.
func (s *Source) waitsForPlacement() string {
	if why := s.nodes.sharedID(s.o.Service); why != "" {
		return why
	}
	var withData, unreached []string
	members := s.Members.Snapshot()
	for _, m := range members.Members {
		if m.CheckUnanswered {
			unreached = append(unreached, m.ID+" at "+m.Addr)
		}
	}
	running, expected := members.Answering(), 0
	for _, m := range running {
		if m.Cluster != "" {
			withData = append(withData, m.ID)
		}
		expected = max(expected, m.BootstrapExpect)
	}
	switch answered := !s.Documents.LastContact().IsZero(); {
	case answered && len(withData) > 0 && !slices.ContainsFunc(running, isUnanswered):
		return fmt.Sprintf("Consul has lost the placement of %s, which is restored once most of that cluster's nodes "+
			"run: start them, or `kvnode remove` those whose disks are lost. If all disks were lost, stop the nodes, and "+
			"empty their data directories again", few(withData))
	case len(unreached) > 0:
		return fmt.Sprintf("Consul's health check can't reach %s: %s", few(unreached), placement.CheckAdvice)
	case answered && len(running) < expected:
		return fmt.Sprintf("Consul has no placement, and -bootstrap-expect waits for %d nodes, of which %d can be "+
			"reached: start the nodes that have data or, for a new cluster, more empty ones. A cluster of one node "+
			"needs -replicas 1", expected, len(running))
	}
	return "waiting for the first nodes to pass their checks"
}

func isUnanswered(m placement.Member) bool { return m.CheckUnanswered }

// sharedID names two disks that pass their checks under one ID, as when two installations start at once. It is empty if
// there are none. n may be nil.
func (n *Nodes) sharedID(service string) string {
	if n == nil {
		return ""
	}
	first := map[string]Entry{}
	for _, e := range n.entries() {
		if other, seen := first[e.ID]; e.Failing {
			continue
		} else if seen && other.Disk != e.Disk && other.Addr != e.Addr {
			return fmt.Sprintf("two nodes have the ID %s in the service %s, at %s and at %s: give each installation its "+
				"own -service", e.ID, service, other.Addr, e.Addr)
		}
		first[e.ID] = e
	}
	return ""
}
