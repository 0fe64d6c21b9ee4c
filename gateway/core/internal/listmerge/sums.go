package listmerge

import (
	"slices"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/wire"
)

// This file checks answers from which nodes have left out old tombstones. Such a node sends one sum for each other
// node instead: of the fingerprints of what it has left out, in the slots that both hold.
//
//	node a: q/1 deleted at 5, q/2 deleted at 6     a's sum for b: f(q/1, 5) + f(q/2, 6)
//	node b: q/1 deleted at 5                       b's sum for a: f(q/1, 5)
//
// Here the deletion of q/2 may be on a alone, while c has a value. A list without q/2 would show a deletion that the
// next read, from b and c, doesn't find. So the round is void, and the list asks for the tombstones.
//
// If the sums of every two answers are equal, each tombstone in a sum is on all of its replicas that have answered,
// with the same version and no ballot. Those are a quorum, so Keys would have settled it as deleted. No node has
// left out its record of any other key. So the round finds what it would have found without sums.
//
// That holds for whatever SumBefore, and wherever each page ends: those only decide how often sums are equal.

// hasSums reports whether a node has left out tombstones.
func (s *Round) hasSums() bool {
	return slices.ContainsFunc(s.answers, func(a *Answer) bool { return len(a.Sums) > 0 })
}

// SumsAgree reports whether a quorum has each tombstone that nodes have left out, if they have. If not, the result
// of Keys is void. Like Keys, it needs answers that cover all slots.
func (s *Round) SumsAgree() bool {
	if !s.hasSums() {
		return true
	}
	sums, ok := s.sumsByNode()
	for a := range sums {
		for b := range sums {
			ok = ok && sums[a][b] == sums[b][a]
		}
	}
	return ok
}

// sumsByNode returns the sums of each answer, by the node's index in the placement. They include the summable
// tombstones that a node has sent. ok is false if the sums prove
// nothing, because the replicas that have answered may not be a quorum that is in sync.
func (s *Round) sumsByNode() (sums map[int][]uint64, ok bool) {
	if !s.asPlaced() {
		return nil, false
	}
	doc := s.View.Document()
	sums = map[int][]uint64{}
	for i, n := range doc.Nodes {
		a := s.Parts[placement.Identity(n.ID, n.Disk)]
		if a == nil {
			continue
		}
		if len(a.Sums) != 0 && len(a.Sums) != len(doc.Nodes) {
			return nil, false
		}
		sent := wire.Tally{}
		for j := range a.Records {
			if rec := &a.Records[j]; wire.Summable(rec, s.SumBefore) {
				sent.Add(s.View.ReplicaSet(hashring.SlotOf(rec.Key)), rec)
			}
		}
		sums[i] = sent.Sums(doc)
		for j, omitted := range a.Sums {
			sums[i][j] += omitted
		}
	}
	return sums, len(sums) == len(s.Parts)
}

// asPlaced reports whether all nodes that have answered hold what the placement says, and are a quorum of every slot.
func (s *Round) asPlaced() bool {
	for _, acting := range s.elsewhere {
		if acting == nil {
			return false
		}
	}
	return !slices.ContainsFunc(s.answers, func(a *Answer) bool { return !a.Same || len(a.Holds) > 0 })
}

// RangesMayDiffer reports whether another attempt may get equal sums, because the nodes have looked at different keys:
// their pages end at different places, or they have skipped different parts of a subfolder. Call Keys first.
func (s *Round) RangesMayDiffer() bool {
	return s.asPlaced() && (s.End() != "" || len(s.Skipped) > 0) && !slices.ContainsFunc(s.answers, s.ignoresSums)
}

// ignoresSums reports whether a node has filled most of its page with summable tombstones, as it does with those
// that have an Origin. The others would then walk far beyond the end of each round.
func (s *Round) ignoresSums(a *Answer) bool {
	summable := 0
	for i := range a.Records {
		if wire.Summable(&a.Records[i], s.SumBefore) {
			summable++
		}
	}
	return a.More && len(a.Sums) == 0 && 2*summable > len(a.Records)
}
