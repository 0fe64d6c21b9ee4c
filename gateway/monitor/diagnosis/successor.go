package diagnosis

import "maps"

// This file recognizes a node that has lost its disk, and has come back at the same address under a new ID.

// successorOf returns the id of the node that runs at the last address of a node that doesn't answer, or "".
func (f *Facts) successorOf(id string) string {
	addr := f.lastAddress(id)
	if addr == "" || f.Copies.Answered[id] {
		return ""
	}
	for _, m := range f.View.Members() {
		if m.ID != id && m.Addr == addr && m.Passing() {
			return m.ID
		}
	}
	return ""
}

// lastAddress returns the address of a node that doesn't pass. It is empty if the node passes, or the address is
// unknown.
func (f *Facts) lastAddress(id string) string {
	for _, m := range f.View.Members() {
		if m.ID == id && m.Passing() {
			return ""
		} else if m.ID == id {
			return m.Addr
		}
	}
	for _, n := range f.View.Down() {
		if n.ID == id {
			return n.Addr
		}
	}
	return f.View.EvictedAddr(id)
}

// dropReportsOfSuccessors forgets the reports that successors have given in place of their predecessors, since nodes
// are asked by address.
func (f *Facts) dropReportsOfSuccessors() {
	f.Reports, f.NodeLimits = maps.Clone(f.Reports), maps.Clone(f.NodeLimits)
	for id := range f.Reports {
		if f.successorOf(id) != "" {
			delete(f.Reports, id)
			delete(f.NodeLimits, id)
		}
	}
}
