package asof

import (
	"iter"
	"slices"

	"ringkv/hashring/protocol/record"
)

// This file is how a Union covers a slot whose present replicas don't, because they are dead or have yet to backfill.
// Say D replaces C at noon, A dies, and its eviction brings C back. A query for 11:00 needs a chain of replica sets:
//
//	depth 2   two of A, B, C   cover 11:00, and accept no more writes in that epoch   all that was written before noon
//	depth 1   two of A, B, D   have kept the slot, and deleted no file since 11:00    all until the eviction
//	depth 0   two of B, C, D   the same, and are in sync                              all since then
//
// A node's term is a run of consecutive sets that have it. C has two, and reports the ended one in Answer.Former.
//
// A node doesn't learn of deletions after its term. So it would bring back a key whose tombstone later replicas have
// collected, and then evicted from their history. But a tombstone is collected only once all replicas of a set are in
// sync. If a node's retention begins after that, this set covers the query, and only the shortest chain counts.
// Retention therefore gets a second margin here: it is compared with the clock of another node.

// A chain is the replica sets of a slot from the present one back to some depth, with the results of KnownOf for them.
type chain struct {
	depth      int
	from, best record.Version
	ok         bool
}

// extended returns c with the majority of one more set.
func (c chain) extended(from, best record.Version, ok bool) chain {
	return chain{c.depth + 1, record.Later(c.from, from), record.Later(c.best, best), c.ok && ok}
}

// chains yields the chains of a slot that have more than its present set, the shortest first.
func (u *Union) chains(slot int) iter.Seq[chain] {
	return func(yield func(chain) bool) {
		// A former replica's current record may be one that was replaced, and the filter would leave it out.
		if u.Previous == nil || u.Query.Filter == Replaced {
			return
		}
		newer := chain{depth: -1, ok: true}
		for depth := 1; u.setAt(slot, depth) != nil && newer.best != Never; depth++ {
			newer = newer.extended(u.majority(u.setAt(slot, depth-1), slot, u.reachAt(depth-1, false)))
			if !yield(newer.extended(u.majority(u.setAt(slot, depth), slot, u.reachAt(depth, true)))) {
				return
			}
		}
	}
}

// setAt returns the replicas that a slot had so many moves ago, nil if they are unknown.
func (u *Union) setAt(slot, depth int) []string {
	switch {
	case depth == 0:
		return u.Replicas(slot)
	case depth == 1:
		return u.Previous(slot)
	case u.earlier != nil:
		if sets := u.earlier(slot); depth <= len(sets) {
			return sets[len(sets)-depth].Nodes
		}
	}
	return nil
}

// endedTerms counts the terms of a node that have ended within a chain.
func (u *Union) endedTerms(node string, slot, depth int) (n int) {
	for ; depth > 0; depth-- {
		if slices.Contains(u.setAt(slot, depth), node) && !slices.Contains(u.setAt(slot, depth-1), node) {
			n++
		}
	}
	return n
}

// reachAt returns the reach of the members of a chain's set: since when each has its share of that set's writes. In the
// oldest set, it must also have its share of all earlier ones.
func (u *Union) reachAt(depth int, isOldest bool) reach {
	return func(node string, a *Answer, slot int) record.Version {
		from, ended := Never, u.endedTerms(node, slot, depth)
		since, kept := a.Former[slot]
		switch kept = kept && ended == 1; {
		case !isOldest && (kept || ended == 0):
			from = record.Version{}
		case kept:
			from = record.At(since.Add(Margin(u.MaxSkew)))
		}
		if slices.Contains(u.Replicas(slot), node) {
			from = earliest(from, u.coveredFrom(node, a, slot))
		}
		return record.Later(from, u.retainedFrom(a))
	}
}

// retainedFrom returns since when a node has deleted none of its files.
func (u *Union) retainedFrom(a *Answer) record.Version {
	if a.Since.IsZero() {
		return Never
	}
	return record.At(a.Since.Add(2 * Margin(u.MaxSkew)))
}

// neededDepth returns the depth of the shortest chain that covers the query in a slot. It is 0 if the present replicas
// do, or if no chain does.
func (u *Union) neededDepth(slot int) int {
	if from, _, _ := u.majority(u.Replicas(slot), slot, u.coveredFrom); !from.After(u.Query.From) {
		return 0
	}
	for c := range u.chains(slot) {
		if c.ok && !c.from.After(u.Query.From) {
			return c.depth
		}
	}
	return 0
}

// mayContribute reports whether any line of a node can count in a chain of the slot.
func (u *Union) mayContribute(node string, slot int) bool {
	a := u.Answers[node]
	return a.inSync(slot) && !u.retainedFrom(a).After(u.Query.From)
}

// contributes reports whether a line of a node counts in a chain.
func (u *Union) contributes(node string, slot, depth int, l *Line) bool {
	if !u.mayContribute(node, slot) {
		return false
	}
	a := u.Answers[node]
	if _, kept := a.Former[slot]; kept && u.endedTerms(node, slot, depth) > 0 {
		return true
	}
	return slices.Contains(u.Replicas(slot), node) && l.Version.After(earliest(a.Inherited[slot], u.Query.From))
}
