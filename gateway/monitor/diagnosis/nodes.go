package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// The states of a Node.
const (
	stateUp      = "up"
	stateDown    = "down"
	stateFailed  = "failed" // it runs, and says that it can't serve
	stateJoining = "joining"
	stateLeaving = "leaving"
	stateRefused = "refused" // it runs, and can't join as it is
)

const (
	reasonSilent = "doesn't answer this gateway"
	reasonWaits  = "waits for its turn"
)

var impedimentNotes = map[wire.Impediment]string{
	wire.DiskIsFull: "disk is full", wire.DiskIsSlow: "disk is slow", wire.ClockIsLate: "clock differs",
}

// addNodes adds the nodes of the placement, those that it has evicted, and those that run outside it.
func (f *Facts) addNodes(s *Status) {
	for _, n := range append(f.View.Nodes(), f.View.Down()...) {
		row := Node{ID: n.ID, Address: n.Addr, State: stateDown, Zone: n.Zone, Weight: n.Weight,
			Slots: n.Slots, Report: f.Reports[n.ID]}
		if f.Copies.Answered[n.ID] || f.isOwnFault(n.ID) {
			row.State, row.Reason = f.stateOfPlaced(n.ID)
		} else if f.isOutdated(n.Node) {
			row.Reason = "data is outdated"
		}
		s.Nodes = append(s.Nodes, row)
	}
	outside := map[string]bool{}
	for _, m := range f.View.Members() {
		if row, listed := f.outsider(m); listed {
			s.Nodes, outside[m.ID] = append(s.Nodes, row), true
		}
	}
	for _, n := range f.View.Evicted() {
		row := Node{ID: n.ID, State: stateDown, Zone: n.Zone, Weight: n.Weight, Evicted: true, Reason: "evicted"}
		if r := f.Reports[n.ID]; r != nil && r.Failure != "" {
			row.State, row.Report = stateFailed, r
		} else if f.Copies.Answered[n.ID] {
			row.State = stateUp
		}
		members := f.View.Members()
		if i := slices.IndexFunc(members, func(m placement.Member) bool { return m.ID == n.ID }); i >= 0 {
			row.Address = members[i].Addr
		}
		if !outside[n.ID] {
			s.Nodes = append(s.Nodes, row)
		}
	}
	slices.SortStableFunc(s.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
}

func (f *Facts) isEvicted(id string) bool {
	return slices.ContainsFunc(f.View.Evicted(), func(n placement.Node) bool { return n.ID == id })
}

// stateOfPlaced returns the state of a node of the placement that answers, and the reason for it.
func (f *Facts) stateOfPlaced(id string) (state, reason string) {
	switch r := f.Reports[id]; {
	case r != nil && r.Failure != "":
		return stateFailed, "see below"
	case r != nil && r.Leaving != nil:
		return stateLeaving, reasonWaits
	case r != nil && r.WaitsToStop != "":
		return stateUp, "waits to stop"
	case f.Unreached[id] != "":
		return stateUp, reasonSilent
	case slices.Contains(f.Copies.Outdated, id):
		return stateUp, "placement is outdated"
	case f.failsToWrite(id):
		return stateUp, "fails to write"
	case f.Copies.Impediments[id] != 0:
		return stateUp, impedimentNotes[f.Copies.Impediments[id]]
	case f.Copies.Behind[id] > 0, slices.Contains(f.Copies.CutOff, id):
		return stateUp, "may lack writes"
	}
	return stateUp, ""
}

// outsider returns the row of a member that isn't in the placement. listed is false if it is, or doesn't run.
func (f *Facts) outsider(m placement.Member) (row Node, listed bool) {
	doc, identity := f.View.Document(), placement.Identity(m.ID, m.Disk)
	row = Node{ID: m.ID, Address: m.Addr, Zone: m.Zone, Weight: m.Weight, Report: f.Reports[m.ID]}
	evicted := f.isEvicted(m.ID)
	leftOut, _ := f.leftOut()
	switch runs := !m.Failing || row.Report != nil; {
	case runs && !doc.Admits(m):
		row.State, row.Reason = stateRefused, fmt.Sprintf("has -replicas %d", m.Replicas)
	case doc.Has(m.ID, m.Disk):
		return row, false
	case doc.HasLeft(identity) && !m.Silent:
		row.State, row.Reason = stateLeaving, "hands off its data"
	case leftOut == m.ID:
		row.State, row.Reason, row.Evicted = stateRefused, "see below", evicted
	case !runs || evicted || doc.HasLeft(identity):
		return row, false
	case doc.IsLost(identity):
		row.State, row.Reason = stateRefused, "was removed by force"
	case !m.Failing && m.Silent:
		row.State, row.Reason = stateJoining, reasonSilent
	case m.Failing:
		row.State, row.Reason = stateJoining, failsCheck(m)
	default:
		row.State, row.Reason = stateJoining, reasonWaits
	}
	return row, true
}
