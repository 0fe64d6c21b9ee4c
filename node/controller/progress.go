package controller

import (
	"slices"
	"time"

	"ringkv/hashring/placement"
)

// One change at a time moves each slot once. Safety doesn't depend on that, so nothing waits for
// nodes that make no progress, and missing copies wait for nobody.

// caughtUp reports whether a node holds everything that d gives it.
func (s *state) caughtUp(d *placement.Document, id string) bool {
	p, ok := s.progress[id]
	return ok && p.CaughtUp(d)
}

// catchingUp returns the nodes that others wait for. Nodes that are down aren't among them: either
// they come back, or a generation without them follows.
func (s *state) catchingUp() (ids []string) {
	for _, c := range s.present {
		if s.stored.Has(c.ID, c.Disk) && !s.caughtUp(s.stored, c.ID) {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// copying returns the nodes of the placement that backfill history. A planned change waits for them, so that former
// replicas have to keep the slots of only one move.
func (s *state) copying() (ids []string) {
	for _, n := range s.stored.Nodes {
		if s.progress[n.ID].CopiesPast {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// lacksCopies reports whether some keys have a copy too few, and no eviction will replace it without a further node.
// Then no change waits for history.
func (s *state) lacksCopies() bool {
	for _, since := range s.down {
		if s.rebalanceAfter > 0 && s.now.Sub(since) >= s.rebalanceAfter {
			return true
		}
	}
	return len(s.stored.Nodes)-len(s.down) < s.stored.Replicas
}

// mayCopy returns the nodes of the placement other than id that copy history, or don't say.
func (s *state) mayCopy(id string) (ids []string) {
	if s.stored == nil {
		return nil
	}
	for _, n := range s.stored.Nodes {
		if p, ok := s.progress[n.ID]; n.ID != id && (!ok || p.CopiesPast) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// backfillWait is how long a change waits at most for backfills of history.
const backfillWait = time.Hour

// waitsForBackfills reports whether a change still waits for backfills that it has waited for since a time. The handoff
// before them may take hours, and doesn't count while it makes progress.
func (s *state) waitsForBackfills(since time.Time) bool {
	return s.now.Sub(since) < backfillWait || s.now.Sub(s.moved) < backfillWait
}

// busy reports whether changes that can wait have to. None waits for a node with a full disk, which may
// need the next change to get room.
func (s *state) busy() bool {
	return s.progress != nil && !s.stalled && slices.ContainsFunc(s.catchingUp(), func(id string) bool {
		room, known := s.rooms[id]
		return !known || room.Free > 0
	})
}

// trimmed returns the stored placement without the part of its log that nobody needs any more. Once
// all nodes have backfilled, that is everything before the oldest epoch of a replica set. But the log
// is also the only record of evicted nodes, which the status lists until they are given up.
func (s *state) trimmed() *placement.Document {
	if len(s.missing(s.stored))+len(s.catchingUp())+len(s.copying()) > 0 {
		return s.stored
	}
	oldest := s.stored.Generation
	for _, set := range s.stored.ReplicaSets() {
		oldest = min(oldest, set.Epoch)
	}
	for _, generation := range s.stored.Evicted() {
		oldest = min(oldest, generation)
	}
	return s.stored.Trim(oldest)
}

// stallAfter is longer than it takes to copy one batch of records.
const stallAfter = 30 * time.Second

// A pace knows since when nodes make no progress with a generation.
type pace struct {
	generation uint64
	unsettled  int   // the fewest unsettled slots seen so far
	fetched    int64 // the most fetched bytes seen so far
	since      time.Time
	moved      time.Time      // when the generation began, or a node last settled or prefilled slots
	last       map[string]int // the slots that each node had left at its last answer, by id
}

// stalled takes in how far the nodes have come at now.
func (p *pace) stalled(
	generation uint64, progress map[string]placement.Progress, now time.Time,
) bool {
	unsettled, fetched := 0, int64(0)
	for _, at := range progress {
		unsettled += at.Unsettled
		fetched += at.Fetched
	}
	switch {
	case p.since.IsZero() || p.generation != generation:
		*p = pace{generation, unsettled, fetched, now, now, map[string]int{}}
	case unsettled < p.unsettled || fetched > p.fetched:
		p.unsettled, p.fetched, p.since = min(p.unsettled, unsettled), max(p.fetched, fetched), now
	}
	for id, at := range progress {
		left := at.Unsettled - at.Prefilled
		if left < p.last[id] {
			p.moved = now
		}
		p.last[id] = left
	}
	return now.Sub(p.since) >= stallAfter
}
