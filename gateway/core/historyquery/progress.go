package historyquery

import (
	"slices"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
)

// This file keeps the work for one reply small. To check all slots or merge all lines after each reply would make a
// query dearer with every node that is late.

// A progress is a Union that remembers which slots its answers suffice for. Answers must come through add.
type progress struct {
	asof.Union
	withQuorum, covered sweep
}

// add takes in the answer of a node. Its first one can only help a slot. A later one may take back what it replaces.
func (p *progress) add(identity string, a *asof.Answer) {
	if old := p.Answers[identity]; old != nil && old.Same {
		p.covered.passed = 0
		if !a.Same || !isSubsequence(a.Others, old.Others) {
			p.withQuorum.passed = 0
		}
	}
	p.Answers[identity] = a
}

// isSubsequence reports whether all has the elements of some, in the same order.
func isSubsequence(some, all []int) bool {
	for _, v := range all {
		if len(some) > 0 && some[0] == v {
			some = some[1:]
		}
	}
	return len(some) == 0
}

// check reports what Known would: whether each slot has a quorum, and whether the quorums cover the query.
func (p *progress) check() (quorum, covered bool) {
	q := &p.Query
	if q.Key != "" {
		from, ok := p.Known()
		return ok, ok && !from.After(q.From)
	}
	present := p.Union // usually enough, and a third of the work for a slot that has ever moved
	present.Previous = nil
	hasQuorum := func(slot int) bool {
		_, _, ok := present.KnownOf(slot)
		return ok
	}
	isCovered := func(slot int) bool {
		from, _, ok := present.KnownOf(slot)
		if ok && from.After(q.From) {
			from, _, _ = p.KnownOf(slot)
		}
		return ok && !from.After(q.From)
	}
	if p.covered.all(&q.Slots, isCovered) {
		return true, true
	}
	return hasQuorum(p.covered.next) && p.withQuorum.all(&q.Slots, hasQuorum), false
}

// mayYetCover reports whether the quorums may cover the query once the nodes that have answered have caught up.
func (p *progress) mayYetCover() bool {
	moving := map[int]bool{}
	for _, a := range p.Answers {
		for _, slot := range a.Others {
			moving[slot] = true
		}
	}
	mayCover := func(slot int) bool {
		from, best, _ := p.KnownOf(slot)
		return !from.After(p.Query.From) || (moving[slot] && !best.After(p.Query.From))
	}
	if p.Query.Key != "" {
		return mayCover(hashring.SlotOf(p.Query.Key))
	}
	return new(sweep).all(&p.Query.Slots, mayCover)
}

// mayReachMuchFurther reports whether the missing answers could make the history longer by over a quarter, and over a
// minute. Nodes always differ a little, since they start and delete old files at different times.
func (p *progress) mayReachMuchFurther(now time.Time) bool {
	from, best := coverageOf(&p.Union) // asof.Never is a time in the far future
	return from.Moment().Sub(best.Moment()) > max(now.Sub(from.Moment())/4, time.Minute)
}

// A sweep checks a condition for all slots, in a circle. It stops at a slot that fails, and resumes there.
type sweep struct {
	next   int
	passed int // number of slots just before next that are known to pass
}

// all reports whether each of the slots passes.
func (s *sweep) all(slots *asof.Slots, passes func(slot int) bool) bool {
	for ; s.passed < hashring.Slots; s.passed++ {
		if slots.Has(s.next) && !passes(s.next) {
			return false
		}
		s.next = (s.next + 1) % hashring.Slots
	}
	return true
}

// damagedKeys are the keys of a page's damaged lines, for which further answers are wanted. They only decide when to
// merge again.
type damagedKeys []string

func damagedKeysOf(p page) (keys damagedKeys) {
	for _, l := range p.lines {
		if l.Damaged {
			keys = append(keys, l.Key)
		}
	}
	return keys
}

// drop forgets the keys that an answer may settle, or move to the next page.
func (d *damagedKeys) drop(a *asof.Answer) {
	isAffected := func(key string) bool {
		_, found := slices.BinarySearchFunc(a.Lines, key,
			func(l asof.Line, key string) int { return strings.Compare(l.Key, key) })
		return found || (a.Next != nil && a.Next.Key <= key)
	}
	*d = slices.DeleteFunc(*d, isAffected)
}
