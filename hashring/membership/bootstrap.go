package membership

import "fmt"

// waitsForPlacement says why there is no placement yet, and what to do. Call it once the members are known.
func (s *Source) waitsForPlacement() string {
	var withData []string
	running, expected := s.Members.Snapshot().Answering(), 0
	for _, m := range running {
		if m.Cluster != "" {
			withData = append(withData, m.ID)
		}
		expected = max(expected, m.BootstrapExpect)
	}
	switch answered := !s.Documents.LastContact().IsZero(); {
	case answered && len(withData) > 0:
		return fmt.Sprintf("Consul has lost the placement of %s, which is restored once most of that cluster's nodes "+
			"run: start them, or `kvnode remove` those whose disks are lost", few(withData))
	case answered && len(running) < expected:
		return fmt.Sprintf("Consul has no placement, and -bootstrap-expect waits for %d nodes, of which %d can be "+
			"reached: start the nodes that have data or, for a new cluster, more empty ones", expected, len(running))
	}
	return "waiting for the first nodes to pass their checks"
}
