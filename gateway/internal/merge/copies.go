package merge

import (
	"maps"
	"slices"

	"ringkv/gateway/wire"
	"ringkv/hashring"
	"ringkv/hashring/placement"
)

// Copies says how safe the keys are at this moment.
type Copies struct {
	// Of each slot, so many nodes hold everything. In a cluster that is well, all slots have as many
	// as there are replicas.
	Slots [hashring.Slots]int
	// Silent is the number of slots whose keys can be neither read nor written: too few of their
	// replicas answer, or those that do can't complete a handoff.
	Silent int
	// ReadOnly is the number of other slots whose keys can be read and not written, because too many
	// of their replicas have full disks. FullDisks has the ids of all nodes with one, sorted.
	ReadOnly  int
	FullDisks []string
	// Spare is how many nodes may fail, whichever they are, until a slot is silent or read-only.
	Spare int
	// Answered has the nodes that answered, by id. A node of the placement counts only with the disk
	// that the placement names.
	Answered map[string]bool
	// Awaited has the identities of the earlier replicas that blocked handoffs wait for, sorted.
	Awaited []string
}

// AskHolders asks all nodes that may hold slots, adds their reports, and returns the value for
// Copies.Answered. send must deliver exactly one reply for each request.
func (s *Survey) AskHolders(send func(id, addr string, req *wire.Request, to chan<- wire.Reply)) map[string]bool {
	ids, addrs, unwell := holders(s.View)
	replies := make(chan wire.Reply, len(ids))
	for _, id := range ids {
		send(id, addrs[id], &wire.Request{Op: wire.OpList, Limit: 1, HeadOnly: true,
			Generation: s.View.Generation(), List: wire.ListOptions{DiskState: true}}, replies)
	}
	answered := map[string]bool{}
	for range ids {
		reply := <-replies
		report := reply.Response.Report
		if reply.Err != nil || report == nil {
			continue
		}
		if known := s.View.Document().Identities(reply.Node); len(known) > 0 && known[0] == report.Node {
			answered[reply.Node] = true
		}
		if !unwell[report.Node] { // a node whose disk has failed still lists keys from memory
			s.Add(report)
		}
	}
	return answered
}

// holders returns the nodes to ask for Copies, with their addresses by id: all of the placement, also
// if they fail their checks, and others that may still hold slots. unwell is by identity.
func holders(view *placement.View) (ids []string, addrs map[string]string, unwell map[string]bool) {
	doc := view.Document()
	addrs, unwell = map[string]string{}, map[string]bool{}
	addNode := func(id, addr string) {
		if addr != "" && addrs[id] == "" {
			ids, addrs[id] = append(ids, id), addr
		}
	}
	for _, n := range append(view.Nodes(), view.Down()...) {
		addNode(n.ID, n.Addr)
	}
	for _, m := range view.Members() {
		identity := placement.Identity(m.ID, m.Disk)
		unwell[identity] = m.Silent
		if !m.Silent && !doc.IsLost(identity) && slices.Contains(doc.Identities(m.ID), identity) {
			addNode(m.ID, m.Addr)
		}
	}
	return ids, addrs, unwell
}

// Copies counts the nodes that hold each slot. While a slot moves, those that it leaves count as well:
// they keep it until the new ones have all of it.
func (s *Survey) Copies(writeQuorum int) Copies {
	out, awaited := Copies{Spare: len(s.View.Replicas(0))}, map[string]bool{}
	for slot := range hashring.Slots {
		if !s.only(slot) {
			continue
		}
		set := s.View.ReplicaSet(slot)
		whole, base := 0, uint64(0)
		for _, a := range s.Parts {
			if h, ok := a.hold(slot, set, false); ok && h.Whole {
				whole, base = whole+1, max(base, h.Since)
			}
		}
		out.Slots[slot] = min(whole, len(set.Nodes))
		up, need := count(set, s.Answered), max(s.quorum(len(set.Nodes)), writeQuorum)
		blocked, missing := s.HandoffBlocked(slot, base, whole > 0)
		for _, identity := range missing {
			awaited[identity] = true
		}
		writable := up
		for _, identity := range set.Nodes {
			if a := s.Parts[identity]; a != nil && a.DiskFull {
				writable--
			}
		}
		if blocked || up < need {
			out.Silent++
			writable = 0
		} else if writable < need {
			out.ReadOnly++
		}
		out.Spare = max(min(out.Spare, min(writable, whole)-need), 0)
	}
	for _, a := range s.Parts {
		if a.DiskFull {
			out.FullDisks = append(out.FullDisks, placement.NodeID(a.Node))
		}
	}
	slices.Sort(out.FullDisks)
	out.Awaited = slices.Sorted(maps.Keys(awaited))
	return out
}

// HandoffBlocked reports whether replicas that aren't in sync are unable to fetch the slot's keys,
// and which earlier replicas they wait for. If they are able to, they serve requests meanwhile.
//
// It follows survey.complete in package handoff. base is the latest epoch in which an answering
// node was in sync, if any was. Each earlier replica set from there on needs a majority, or all of
// its members that weren't given up. A slot that nobody holds begins empty once somebody was given
// up and all others answer.
func (s *Survey) HandoffBlocked(slot int, base uint64, held bool) (blocked bool, missing []string) {
	history, givenUp := s.View.History(slot), false
	for i, set := range history {
		if held && (i+1 == len(history) || history[i+1].Epoch <= base) {
			continue
		}
		var silent []string
		for _, identity := range set.Nodes {
			if s.View.Document().IsLost(identity) {
				givenUp = true
			} else if s.Parts[identity] == nil {
				silent = append(silent, identity)
			}
		}
		if !held || count(set, s.Answered) < majority(len(set.Nodes)) {
			missing = append(missing, silent...)
		}
	}
	return len(missing) > 0 || !held && !givenUp, missing
}
