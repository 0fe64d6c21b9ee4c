package past

import (
	"slices"

	"ringkv/gateway/record"
)

// This file is how a Union covers a slot whose new replicas are a majority, and have yet to backfill. Say the slot has
// moved from A, B and C to A, D and E at noon, and the query is for 11:00:
//
//	two of A, B, C    cover 11:00, and accept no more writes in their epoch    all that was written before noon
//	two of A, D, E    are in sync, and have deleted no file since 11:00        all that was written after noon
//
// B and C never learn of later deletions. So they would bring back a key whose tombstone the present replicas have
// collected, and then evicted from their history. But a tombstone is collected only once all present replicas are in
// sync. If a node's retention begins after that, they cover the query by themselves, and B and C don't count. Retention
// therefore gets a second margin here: it is compared with the clock of another node.

// knownWithPrevious is KnownOf for a slot's previous and present replicas together.
func (u *Union) knownWithPrevious(slot int) (from, best record.Version, ok bool) {
	// A former replica's current record may be one that was replaced, and the filter would leave it out.
	if u.Previous == nil || u.Query.Filter == Replaced {
		return from, Never, false
	}
	previous := u.Previous(slot)
	if previous == nil {
		return from, Never, false
	}
	before, bestBefore, okBefore := u.majority(previous, slot, u.earlierWritesFrom)
	after, bestAfter, okAfter := u.majority(u.Replicas(slot), slot, u.laterWritesFrom)
	return record.Later(before, after), record.Later(bestBefore, bestAfter), okBefore && okAfter
}

// earlierWritesFrom is the reach of a node of the previous set: since when it has its share of that set's writes.
func (u *Union) earlierWritesFrom(node string, a *Answer, slot int) record.Version {
	from := u.laterWritesFrom(node, a, slot)
	if slices.Contains(u.Replicas(slot), node) {
		return record.Later(from, u.coveredFrom(node, a, slot))
	}
	since, kept := a.Former[slot]
	if !kept {
		return Never
	}
	return record.Later(from, record.At(since.Add(Margin(u.MaxSkew))))
}

// laterWritesFrom is the reach of a present replica: since when it retains all that it has stored.
func (u *Union) laterWritesFrom(_ string, a *Answer, _ int) record.Version {
	if a.Since.IsZero() {
		return Never
	}
	return record.At(a.Since.Add(2 * Margin(u.MaxSkew)))
}

// needsPrevious reports whether the previous replicas of a slot cover the query, and its present ones alone don't.
func (u *Union) needsPrevious(slot int) bool {
	if from, _, _ := u.majority(u.Replicas(slot), slot, u.coveredFrom); !from.After(u.Query.From) {
		return false
	}
	from, _, ok := u.knownWithPrevious(slot)
	return ok && !from.After(u.Query.From)
}

// contributes reports whether the lines of a node count in a slot that needsPrevious.
func (u *Union) contributes(node string, slot int) bool {
	a, from := u.Answers[node], Never
	switch {
	case !a.inSync(slot):
	case slices.Contains(u.Replicas(slot), node):
		from = u.laterWritesFrom(node, a, slot)
	case slices.Contains(u.Previous(slot), node):
		from = u.earlierWritesFrom(node, a, slot)
	}
	return !from.After(u.Query.From)
}
