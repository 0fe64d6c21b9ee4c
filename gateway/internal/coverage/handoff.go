package coverage

import "ringkv/hashring/placement"

// Answering returns how many members of a replica set have answered.
func (s *Survey) Answering(set *placement.ReplicaSet) (n int) {
	for _, identity := range set.Nodes {
		if s.Parts[identity] != nil {
			n++
		}
	}
	return n
}

// HandoffBlocked reports whether replicas that aren't in sync are unable to fetch the slot's keys,
// and which earlier replicas they wait for. If they are able to, they serve requests meanwhile.
//
// It follows survey.complete in package handoff. base is the latest epoch in which an answering
// node was in sync, if any was. Each earlier replica set from there on needs a majority, or all of
// its members that weren't given up. A slot that nobody holds begins empty once somebody was given
// up and all others answer.
func (s *Survey) HandoffBlocked(slot int, base uint64, held bool) (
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
			} else if s.Parts[identity] == nil {
				silent = append(silent, identity)
			}
		}
		if !held || s.Answering(set) < majority(len(set.Nodes)) {
			missing = append(missing, silent...)
		}
	}
	return len(missing) > 0 || !held && !givenUp, missing
}

func majority(n int) int { return n/2 + 1 }
