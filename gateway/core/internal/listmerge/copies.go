package listmerge

import (
	"maps"
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file has the two definitions that the cluster's status rests on:
//
//   - A replica *serves* if it would accept this gateway's next read and write of a slot. It answers, it knows the
//     slot's nodes, it is in sync or reaches enough earlier replicas, and it has no wire.Impediment.
//   - A replica is a *copy* if it has what was acknowledged before its last round of anti-entropy.

// Copies says how safe the keys are at this moment.
type Copies struct {
	// Of each slot, so many nodes hold everything. In a cluster that is well, all slots have as many
	// as there are replicas.
	Slots [hashring.Slots]int
	// Silent is the number of slots whose keys can be neither read nor written: too few of their
	// replicas answer, or those that do can't complete a handoff.
	Silent int
	// ReadOnly is the number of other slots whose keys can be read and not written, because too many
	// of their replicas have an impediment. FullDisks has the ids of all nodes with a full disk, sorted.
	ReadOnly  int
	FullDisks []string
	// Spare is how many nodes may fail, whichever they are, until a slot is silent or read-only.
	Spare int
	// Answered has the nodes that answered, by id. A node of the placement counts only with the disk
	// that the placement names.
	Answered map[string]bool
	// Awaited has the identities of the earlier replicas that blocked handoffs wait for, sorted.
	Awaited []string
	// Impaired is the number of slots with a replica that doesn't serve.
	Impaired int
	// Unrepairable is the number of read-only slots whose reads need a replica that is behind and has a full disk.
	// They succeed only while its reserve pays for read repair.
	Unrepairable int

	// These are by the id of nodes that have answered.
	Conditions  map[string]*wire.Condition
	Impediments map[string]wire.Impediment
	Behind      map[string]int // the number of slots of which the node isn't a copy, although it is in sync

	// Deletions has each node's progress with the recursive deletes for which it has tombstones left to write.
	Deletions []wire.StandingDeletion

	// Outdated has the ids of the nodes that refuse a replica set because they don't know its nodes, sorted.
	// CutOff has those that reach too few earlier replicas to complete a handoff.
	Outdated, CutOff []string
}

// A Writer is the gateway for which Survey.Copies counts.
type Writer struct {
	Quorum  int           // replicas that must accept a write; 0 for a majority
	Now     time.Time     // the gateway's time before it asked the nodes
	Timeout time.Duration // how long it waits for a write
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
// if they fail their checks, and others that may still hold slots or are about to. unwell is by identity.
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
	for _, m := range view.Joining() {
		addNode(m.ID, m.Addr)
	}
	return ids, addrs, unwell
}

// Copies counts the copies of each slot, and the replicas that serve it.
func (s *Survey) Copies(w Writer) Copies {
	t := tally{Survey: s, awaited: map[string]bool{}, outdated: map[string]bool{}, cutOff: map[string]bool{},
		out: Copies{Spare: len(s.View.Replicas(0)), Conditions: map[string]*wire.Condition{},
			Impediments: map[string]wire.Impediment{}, Behind: map[string]int{}}}
	out := &t.out
	for identity, a := range s.Parts {
		id := placement.NodeID(identity)
		if a.Condition != nil {
			out.Conditions[id] = a.Condition
		}
		if why := a.Impediment(w.Now, w.Timeout); why != 0 {
			out.Impediments[id] = why
		}
		if a.Deletions != nil {
			out.Deletions = append(out.Deletions, a.Deletions.Standing...)
		}
		if a.DiskFull {
			out.FullDisks = append(out.FullDisks, id)
		}
	}
	strays := s.strayHolders()
	for slot := range hashring.Slots {
		if s.only(slot) {
			t.holders = s.appendReplicas(append(t.holders[:0], strays[slot]...), slot)
			t.count(slot, w.Quorum)
		}
	}
	slices.Sort(out.FullDisks)
	out.Awaited = slices.Sorted(maps.Keys(t.awaited))
	out.Outdated, out.CutOff = slices.Sorted(maps.Keys(t.outdated)), slices.Sorted(maps.Keys(t.cutOff))
	return t.out
}

// strayHolders returns, by slot, the answers of the nodes that report a slot without being one of its replicas.
func (s *Survey) strayHolders() map[int][]*Answer {
	strays := map[int][]*Answer{}
	for _, a := range s.Parts {
		for _, h := range a.Holds {
			if h.Slot < hashring.Slots && !s.View.ReplicaSet(h.Slot).Has(a.Node) && !slices.Contains(strays[h.Slot], a) {
				strays[h.Slot] = append(strays[h.Slot], a)
			}
		}
	}
	return strays
}

// appendReplicas appends the answers of a slot's replicas.
func (s *Survey) appendReplicas(answers []*Answer, slot int) []*Answer {
	for _, identity := range s.View.ReplicaSet(slot).Nodes {
		if a := s.Parts[identity]; a != nil {
			answers = append(answers, a)
		}
	}
	return answers
}

// A tally is Copies while the slots are counted.
type tally struct {
	*Survey
	out                       Copies
	awaited, outdated, cutOff map[string]bool
	holders                   []*Answer // the nodes that may hold the slot that is being counted
}

// count adds one slot.
func (t *tally) count(slot, writeQuorum int) {
	set := t.View.ReplicaSet(slot)
	replicas := len(set.Nodes)
	// While a slot moves, the nodes that it leaves count as well: they keep it until the new ones have all of it.
	// They get no new writes, so they don't stand in for a replica that is behind.
	whole, current, behind, base := 0, 0, 0, uint64(0)
	for _, a := range t.holders {
		if h, ok := a.hold(slot, set); ok && h.Whole {
			whole, base = whole+1, max(base, h.Since)
			if !a.Condition.IsBehind(slot) {
				current++
			} else if set.Has(a.Node) {
				behind++
				t.out.Behind[placement.NodeID(a.Node)]++
			}
		}
	}
	blocked, missing := t.HandoffBlocked(slot, base, whole > 0)
	for _, identity := range missing {
		t.awaited[identity] = true
	}
	readable, writable := 0, 0
	filled := 0 // replicas that have the writes of this epoch, or get them
	stuck := 0  // replicas that lack writes, and have no room for them
	for _, identity := range set.Nodes {
		reads := !blocked && t.reads(identity, slot)
		writes := reads && t.out.Impediments[placement.NodeID(identity)] == 0
		if reads {
			readable++
			if a := t.Parts[identity]; a.DiskFull && a.Condition.IsBehind(slot) {
				stuck++
			}
		}
		if writes {
			writable++
		}
		if writes || blocked || t.InSync(identity, slot, set) {
			filled++
		}
	}
	// An acknowledged write is on a quorum, even if no replica can vouch for having all of them.
	atLeast := min(whole, replicas) - (replicas - majority(replicas))
	t.out.Slots[slot] = max(min(current, filled, replicas-behind), atLeast, 0)

	need := max(t.quorum(replicas), writeQuorum)
	if readable < need {
		t.out.Silent++
	} else if writable < need {
		t.out.ReadOnly++
		if readable < replicas && readable-stuck < need {
			t.out.Unrepairable++
		}
	}
	if writable < replicas {
		t.out.Impaired++
	}
	t.out.Spare = max(min(t.out.Spare, min(writable, t.out.Slots[slot])-need), 0)
}

// reads reports whether a replica would answer a read of any key of a slot.
func (t *tally) reads(identity string, slot int) bool {
	a, set := t.Parts[identity], t.View.ReplicaSet(slot)
	switch {
	case a == nil:
		return false
	case t.InSync(identity, slot, set):
		return true
	case a.refuses(slot, set):
		t.outdated[placement.NodeID(identity)] = true
		return false
	}
	answers := func(other string) bool {
		b := t.Parts[other]
		return b != nil && a.Condition.Reaches(other) && !b.refuses(slot, set)
	}
	base, held := uint64(0), false
	for _, b := range t.holders {
		if h, ok := b.hold(slot, set); ok && h.Whole && answers(b.Node) {
			base, held = max(base, h.Since), true
		}
	}
	blocked, _ := t.handoffBlocked(slot, base, held, answers)
	if blocked {
		t.cutOff[placement.NodeID(identity)] = true
	}
	return !blocked
}

// refuses reports whether the node won't promise the slot's replica set: see placement.View.Check.
func (a *Answer) refuses(slot int, set *placement.ReplicaSet) bool {
	if h, ok := a.hold(slot, set); a.Same || a.Condition == nil || (ok && h.Promised > 0 && h.Promised >= set.Epoch) {
		return false
	}
	return slices.ContainsFunc(set.Nodes, func(identity string) bool { return !slices.Contains(a.Condition.Known, identity) })
}

// HandoffBlocked reports whether replicas that aren't in sync are unable to fetch the slot's keys,
// and which earlier replicas they wait for. If they are able to, they serve requests meanwhile.
//
// It follows survey.complete in package handoff. base is the latest epoch in which an answering
// node was in sync, if any was. Each earlier replica set from there on needs a majority, or all of
// its members that weren't given up. A slot that nobody holds begins empty once somebody was given
// up and all others answer.
func (s *Survey) HandoffBlocked(slot int, base uint64, held bool) (blocked bool, missing []string) {
	return s.handoffBlocked(slot, base, held, s.Answered)
}

// handoffBlocked is HandoffBlocked for a replica that gets answers from some nodes only.
func (s *Survey) handoffBlocked(slot int, base uint64, held bool, answers func(identity string) bool) (
	blocked bool, missing []string,
) {
	history, givenUp := s.View.History(slot), false
	for i, set := range history {
		if held && (i+1 == len(history) || history[i+1].Epoch <= base) {
			continue
		}
		var silent []string
		for _, identity := range set.Nodes {
			if s.View.Document().IsLost(identity) {
				givenUp = true
			} else if !answers(identity) {
				silent = append(silent, identity)
			}
		}
		if !held || count(set, answers) < majority(len(set.Nodes)) {
			missing = append(missing, silent...)
		}
	}
	return len(missing) > 0 || (!held && !givenUp), missing
}
