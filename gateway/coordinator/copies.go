package coordinator

import (
	"maps"
	"slices"
	"time"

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

// Copies asks the nodes what they hold: all of the placement, also if they fail their checks, and
// others that may still hold slots. It waits no longer than timeout for their answers.
func (c *Coordinator) Copies(view *placement.View, timeout time.Duration) Copies {
	doc, addrs := view.Document(), map[string]string{}
	var ids []string
	addNode := func(id, addr string) {
		if addr != "" && addrs[id] == "" {
			ids, addrs[id] = append(ids, id), addr
		}
	}
	for _, n := range append(view.Nodes(), view.Down()...) {
		addNode(n.ID, n.Addr)
	}
	unwell := map[string]bool{}
	for _, m := range view.Members() {
		identity := placement.Identity(m.ID, m.Disk)
		unwell[identity] = m.Silent
		if !m.Silent && !doc.IsLost(identity) && slices.Contains(doc.Identities(m.ID), identity) {
			addNode(m.ID, m.Addr)
		}
	}
	replies := make(chan wire.Reply, len(ids))
	deadline := time.Now().Add(timeout)
	for _, id := range ids {
		c.peers.Send(id, addrs[id], &wire.Request{Op: wire.OpList, Limit: 1, HeadOnly: true,
			Generation: view.Generation(), List: wire.ListOptions{DiskState: true}}, deadline, replies)
	}
	s, answered := newListRound(view, c), map[string]bool{}
	for range ids { // every request gets a reply, at the latest just after the deadline
		reply := <-replies
		report := reply.Response.Report
		if reply.Err != nil || report == nil {
			continue
		}
		if known := doc.Identities(reply.Node); len(known) > 0 && known[0] == report.Node {
			answered[reply.Node] = true
		}
		if !unwell[report.Node] { // a node whose disk has failed still lists keys from memory
			s.Add(report)
		}
	}
	out := s.copies()
	out.Answered = answered
	return out
}

// copies counts the nodes that hold each slot. While a slot moves, those that it leaves count as well:
// they keep it until the new ones have all of it.
func (s *listRound) copies() Copies {
	out, awaited := Copies{Spare: len(s.View.Replicas(0))}, map[string]bool{}
	for slot := range hashring.Slots {
		if !s.c.opt.Only(slot) {
			continue
		}
		set := s.View.ReplicaSet(slot)
		whole, base := 0, uint64(0)
		for _, a := range s.Parts {
			if h, ok := a.Hold(slot, set); ok && h.Whole {
				whole, base = whole+1, max(base, h.Since)
			}
		}
		out.Slots[slot] = min(whole, len(set.Nodes))
		up, need := s.Answering(set), max(s.c.quorum(len(set.Nodes)), s.c.opt.WriteQuorum)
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
