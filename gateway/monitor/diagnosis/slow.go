package diagnosis

import (
	"slices"

	"ringkv/gateway/monitor/slowness"
)

// addSlow adds each slow component with a Todo, and a note in the row of a node. That doesn't change the Level, since a
// slow node still holds its copies. Call it after addNodes.
func (f *Facts) addSlow(s *Status) {
	s.Slow = []slowness.Finding{}
	for _, found := range slowness.Merge(f.Slow) {
		row := slices.IndexFunc(s.Nodes, func(n Node) bool { return found.Kind == slowness.Node && n.ID == found.Name })
		hasLeft := found.Kind == slowness.Node && row < 0
		if hasLeft || (found.Kind == slowness.Consul && f.Trouble != nil) { // that trouble has its own line
			continue
		}
		s.Slow = append(s.Slow, found)
		note, trouble, do := found.Words()
		if row >= 0 && s.Nodes[row].Reason == "" {
			s.Nodes[row].Reason = note
		}
		// The fault may also be on the way between the component and those that have seen it.
		if found.Cause == slowness.Network || found.Cause == slowness.Unknown {
			trouble += " (seen by " + names(found.SeenBy) + ")"
		}
		s.Todo = append(s.Todo, Todo{printable(trouble), do})
	}
}

// namesSlowDisk reports whether addSlow has named the disk of a node.
func (s *Status) namesSlowDisk(id string) bool {
	return slices.ContainsFunc(s.Slow, func(f slowness.Finding) bool { return f.Name == id && f.Cause == slowness.Disk })
}
