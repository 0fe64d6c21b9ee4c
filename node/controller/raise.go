package controller

import (
	"fmt"

	"ringkv/hashring/placement"
)

// This file raises the number of replicas. A raise can't be undone, so it takes the consent of every node of the
// placement: a typo on one node, or a rolling restart that is given up, changes nothing.

// askedReplicas returns the highest number of replicas that all nodes of the stored placement ask for. It is the
// stored number unless they all have passed their checks for a while, and are enough nodes for the higher one.
func (s *state) askedReplicas() int {
	asked := s.replicas
	for _, n := range s.stored.Nodes {
		i := find(s.present, n.ID)
		if i < 0 || s.present[i].node() != n || s.present[i].Failing || s.now.Sub(s.present[i].since) < joinDelay {
			return s.stored.Replicas
		}
		asked = min(asked, s.present[i].Replicas)
	}
	if asked > len(s.stored.Nodes) {
		return s.stored.Replicas
	}
	return max(asked, s.stored.Replicas)
}

// raise proposes the stored nodes with askedReplicas. Nothing is missing until then, so it waits for all earlier
// moves, even for one that makes no progress.
func (s *state) raise() (*placement.Document, string, error) {
	replicas := s.askedReplicas()
	why := fmt.Sprintf("all nodes ask for %d replicas", replicas)
	if obstacle := s.obstacleToRaise(replicas); obstacle != "" {
		return s.wait(why + obstacle)
	}
	next, err := placement.NextRaised(s.trimmed(), replicas, why)
	return next, why, err
}

// obstacleToRaise returns the end of a sentence that says what a raise waits for; empty if it waits for nothing.
func (s *state) obstacleToRaise(replicas int) string {
	if ids := s.catchingUp(); len(ids) > 0 {
		return fmt.Sprintf("; first these nodes have to catch up with generation %d: %s", s.stored.Generation, names(ids))
	}
	if ids := s.copying(); len(ids) > 0 && s.waitsForBackfills(s.changed) {
		return "; first these nodes have to backfill history: " + names(ids)
	}
	if len(s.roomUnknown) > 0 {
		return ", but " + s.silentOnRoom()
	}
	lacking := lacks(s.stored.RaiseShortfalls(replicas, s.rooms), s.stored.RaiseShortfalls(replicas, s.memories))
	if lacking != "" {
		return ", but there is no room for that move: " + lacking
	}
	return ""
}
