package listmerge

import (
	"slices"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// This file decides which replicas stand in for the quorum that a slot lacks: see coordinator/staleness.go. Such a replica
//
//  1. holds all of the slot, in the latest epoch in which any node that has answered was in sync,
//  2. has a wire.Proof for the slot, and
//  3. has passed its checks from that proof until the quorum was lost, as far as this process has seen.

// ChooseStandIns makes Keys and Record take the records of these slots from stand-ins. Those have every write that was
// acknowledged before asOf. ok is false if some slot has none. asked is when the first request was sent. Call
// UncoveredSlots first.
func (s *Round) ChooseStandIns(slots []int, asked time.Time) (asOf time.Time, ok bool) {
	asOf, s.standIns = asked, make(map[int][]string, len(slots))
	strays := s.strayHolders()
	var holders []*Answer
	for _, slot := range slots {
		set, best := s.View.ReplicaSet(slot), time.Time{}
		base, known := s.Base(slot, set)
		holders = s.appendReplicas(append(holders[:0], strays[slot]...), slot)
		for _, a := range holders {
			h, holds := a.hold(slot, set)
			age, proven := a.ProofAge(slot)
			at := asked.Add(-age)
			if !known || !holds || !h.Whole || h.Since != base || !proven || !s.hasStayed(a.Node, slot, base, at) {
				continue
			}
			if s.standIns[slot] = append(s.standIns[slot], a.Node); at.After(best) {
				best = at
			}
		}
		if best.IsZero() {
			return time.Time{}, false
		} else if best.Before(asOf) {
			asOf = best
		}
	}
	return asOf, true
}

// hasStayed is the third condition, for a node that is in sync in an epoch of a slot.
func (s *Round) hasStayed(identity string, slot int, epoch uint64, proven time.Time) bool {
	return s.View.PassesSince(placement.NodeID(identity), proven) ||
		slices.ContainsFunc(s.View.History(slot), func(set *placement.ReplicaSet) bool {
			return set.Epoch == epoch && s.View.PassedWhileWritable(identity, set, proven)
		})
}

// newestAtStandIns returns the newest record of a key among some nodes. It is unsettled if one has it damaged.
func newestAtStandIns(parts []part, nodes []string) (newest *record.Record, settled bool) {
	newest = &noRecord
	for _, p := range parts {
		switch {
		case !slices.Contains(nodes, p.node):
		case p.held.Ballot == unusable:
			return &noRecord, false
		case p.held.Version.After(newest.Version):
			newest = p.held
		}
	}
	return newest, true
}

// Record is Keys for the answers to wire.ListOptions.OneKey. The record may be pending on a transaction.
func (s *Round) Record(key string) (rec record.Record, settled bool) {
	var parts []part
	for _, a := range s.answers {
		if len(a.Records) > 0 && a.Records[0].Key == key {
			parts = append(parts, part{a.Node, &a.Records[0]})
		}
	}
	newest, settled := s.newest(parts, key)
	rec = *newest
	rec.Ballot = record.Version{}
	return rec, settled
}

// standInsOf returns the identities of the nodes that stand in for a key's quorum, nil if none do.
func (s *Round) standInsOf(key string) []string {
	if len(s.standIns) == 0 {
		return nil
	}
	return s.standIns[hashring.SlotOf(key)]
}
