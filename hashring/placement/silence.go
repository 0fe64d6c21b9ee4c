package placement

import (
	"slices"
	"time"

	"ringkv/hashring"
)

// This file remembers in which order this process has seen nodes fall silent. Stale reads go by that.

// A silence is the time since a node of the placement has stopped answering. It outlasts the node's eviction, since a
// slot without a quorum can't move.
type silence struct {
	since time.Time       // when the node stopped passing its checks
	peers map[string]peer // how all nodes were when it was found silent
}

// noteSilences sets silences. Call it after meet.
func (v *View) noteSilences(prev *View) {
	doc := v.tables.doc
	isSilent := func(identity string) bool {
		m := v.snap.Member(NodeID(identity))
		return m == nil || m.Silent || Identity(m.ID, m.Disk) != identity
	}
	v.silences = map[string]silence{}
	for _, n := range doc.Nodes {
		if p := v.peers[n.ID]; !p.Passing && isSilent(Identity(n.ID, n.Disk)) {
			v.silences[Identity(n.ID, n.Disk)] = silence{p.since, v.peers}
		}
	}
	for identity, s := range prev.silences {
		if isSilent(identity) && doc.Knows(identity) && !doc.IsLost(identity) {
			v.silences[identity] = s
		}
	}
}

// QuorumLost returns since when too many nodes of a slot are silent for a quorum, zero if they aren't. Earlier replica
// sets count too, although their handoff may have ended in time.
func (v *View) QuorumLost(slot int) (lost time.Time) {
	if len(v.silences) == 0 {
		return lost
	}
	sets := v.tables.history[slot]
	for _, set := range sets[max(0, len(sets)-1-maxEarlierSets):] {
		times := make([]time.Time, 0, 8)
		for _, identity := range set.Nodes {
			if s, silent := v.silences[identity]; silent {
				times = append(times, s.since)
			}
		}
		slices.SortFunc(times, time.Time.Compare)
		if spare := (len(set.Nodes) - 1) / 2; len(times) > spare && times[spare].After(lost) {
			lost = times[spare]
		}
	}
	return lost
}

// LastQuorumLost returns the latest QuorumLost of all slots.
func (v *View) LastQuorumLost() time.Time { return v.lastQuorumLost() }

func (v *View) findLastQuorumLost() (last time.Time) {
	for slot := range hashring.Slots {
		if lost := v.QuorumLost(slot); lost.After(last) {
			last = lost
		}
	}
	return last
}

// PassedWhileWritable reports whether this process has seen a replica pass its checks from a time on, for as long as
// the others of its set could have acknowledged a write without it.
func (v *View) PassedWhileWritable(identity string, set *ReplicaSet, since time.Time) bool {
	id, others := NodeID(identity), 0
	for _, other := range set.Nodes {
		if s := v.silences[other]; other != identity && !s.peers[id].passesSince(since) {
			others++
		}
	}
	return v.PassesSince(id, since) || others <= len(set.Nodes)/2
}
