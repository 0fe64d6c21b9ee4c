package asof

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"ringkv/hashring"
	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/record"
)

// A Union is the answers of several nodes to one query. It has every acknowledged write if a
// majority of each slot's replicas covers From:
//
//	a: in sync since 9:00      x at 13:58, y at 12:01 ─┐
//	b: in sync since 10:00     x at 13:58             ─┼─► covered since 10:00: x at 13:58, y at 12:01
//	c: in sync since 15:00     z at 8:47              ─┘   c can't tell when z was deleted
//
// The quorum is a majority even if a larger -write-quorum would allow fewer. The reason is that a
// node which has missed a move believes that it is still a replica, and so does a gateway which has
// missed it. But a slot moves only after a majority of its replicas have promised the next epoch,
// and their answers aren't Same, or have the slot in Others.
type Union struct {
	Query    Query
	Replicas func(slot int) []string // identities of a slot's replicas in the query's placement
	Previous func(slot int) []string // the same for its previous replica set, nil if unknown; may be nil
	Answers  map[string]*Answer      // by the identity of the node
	MaxSkew  time.Duration           // -max-clock-skew, or zero for the default: see Margin

	earlier func(slot int) []*placement.ReplicaSet // View.EarlierSets; without it, only Previous counts
}

// NewUnion returns a Union without answers for a query to the nodes of a placement.
func NewUnion(view *placement.View, q Query) Union {
	return Union{Query: q, Answers: map[string]*Answer{}, earlier: view.EarlierSets,
		Replicas: func(slot int) []string { return view.ReplicaSet(slot).Nodes },
		Previous: func(slot int) []string {
			if set := view.PreviousSet(slot); set != nil {
				return set.Nodes
			}
			return nil
		}}
}

// Never is what Known returns if the nodes retain no history.
var Never = record.Version{HLC: math.MaxUint64}

// Known returns the quorum's coverage: the earliest From for which the answers are complete. If they are complete for
// the query's From, it may return any time up to that. ok is false if some slot lacks answers from a majority of
// in-sync replicas.
func (u *Union) Known() (from record.Version, ok bool) {
	for slot := range u.slots() {
		known, _, ok := u.majority(u.Replicas(slot), slot, u.coveredFrom)
		if !ok {
			return record.Version{}, false
		}
		if known.After(from) && known.After(u.Query.From) {
			known, _, _ = u.KnownOf(slot)
		}
		from = record.Later(from, known)
	}
	return from, true
}

// slots yields the slots of the query.
func (u *Union) slots() iter.Seq[int] {
	first, last := 0, hashring.Slots-1
	if u.Query.Key != "" {
		first = hashring.SlotOf(u.Query.Key)
		last = first
	}
	return func(yield func(int) bool) {
		for slot := first; slot <= last; slot++ {
			if u.Query.Slots.Has(slot) && !yield(slot) {
				return
			}
		}
	}
}

// KnownOf is Known for one slot. best is what from would be if the replicas that haven't answered
// had unlimited coverage.
func (u *Union) KnownOf(slot int) (from, best record.Version, ok bool) {
	from, best, ok = u.majority(u.Replicas(slot), slot, u.coveredFrom)
	for c := range u.chains(slot) {
		if c.ok {
			from = earliest(from, c.from)
		}
		best = earliest(best, c.best)
	}
	return from, best, ok
}

func earliest(a, b record.Version) record.Version {
	if a.After(b) {
		return b
	}
	return a
}

// A reach returns the earliest From for which the answer of a node counts in a slot with which it is in sync.
type reach func(node string, a *Answer, slot int) record.Version

// majority returns the reach that a majority of the replicas has. Its results are those of KnownOf.
func (u *Union) majority(replicas []string, slot int, reachOf reach) (from, best record.Version, ok bool) {
	all := make([]record.Version, 0, 8)
	for _, node := range replicas {
		if a := u.Answers[node]; a != nil && a.inSync(slot) {
			all = append(all, reachOf(node, a, slot))
		}
	}
	slices.SortFunc(all, record.Version.Compare)
	majority := len(replicas)/2 + 1
	if silent := len(replicas) - len(all); silent < majority {
		best = all[majority-1-silent]
	}
	if len(all) < majority {
		return from, best, false
	}
	return all[majority-1], best, true
}

func (a *Answer) inSync(slot int) bool { return a.Same && !slices.Contains(a.Others, slot) }

// coveredFrom returns the earliest From that a node covers in a slot with which it is in sync. It
// adds a margin for clock skew, since versions come from other clocks than the node's.
func (u *Union) coveredFrom(_ string, a *Answer, slot int) record.Version {
	since := a.Since
	if since.IsZero() {
		return Never
	}
	if late := a.Late[slot]; late.After(since) {
		since = late
	}
	return record.At(since.Add(Margin(u.MaxSkew)))
}

// covers reports whether a node is an in-sync replica of the slot that covers the query.
func (u *Union) covers(node string, slot int) bool {
	a := u.Answers[node]
	return a.inSync(slot) && !u.coveredFrom(node, a, slot).After(u.Query.From) &&
		slices.Contains(u.Replicas(slot), node)
}

// Confirms reports whether a majority of the key's replicas has sent lines of it. With a Filter,
// only then does Merge have the key's version at From:
//
//	a: x at 13:58, x at 14:10    a missed the write at 14:00
//	b: nothing                   b has the write at 14:00, missed that at 14:10, and leaves x out
func (u *Union) Confirms(key string) bool {
	return u.isOnMajority(key, func(l Line) int { return strings.Compare(l.Key, key) })
}

// IsSettled reports whether a line of the result is a void, isn't after Query.Young, or has come from a majority.
func (u *Union) IsSettled(line Line) bool {
	if u.Query.Young.IsZero() || line.Void || !line.Version.After(u.Query.Young) {
		return true
	}
	at := Place{line.Key, line.Version}
	return u.isOnMajority(line.Key, func(l Line) int { return Place{l.Key, l.Version}.Compare(at) })
}

// isOnMajority reports whether a majority of the key's replicas has sent a line for which compare returns 0.
func (u *Union) isOnMajority(key string, compare func(Line) int) bool {
	slot, n := hashring.SlotOf(key), 0
	replicas := u.Replicas(slot)
	for _, node := range replicas {
		if u.Answers[node] == nil || !u.covers(node, slot) {
			continue
		}
		if _, found := slices.BinarySearchFunc(u.Answers[node].Lines, key, func(l Line, _ string) int { return compare(l) }); found {
			n++
		}
	}
	return n > len(replicas)/2
}

// Merge returns the lines of all covering nodes in order, and where the next page starts, nil after
// the last. Only an answer whose lines may count can end the page. Check with Known first that the answers are complete.
func (u *Union) Merge() (lines []Line, next *Place) {
	depths := map[int]int{}
	depthOf := func(slot int) int {
		if _, known := depths[slot]; !known {
			depths[slot] = u.neededDepth(slot)
		}
		return depths[slot]
	}
	// A new replica answers, too, and its page may end long before those of the nodes that it copies from.
	mayCount := func(node string) bool {
		for slot := range u.slots() {
			if u.covers(node, slot) || (u.mayContribute(node, slot) && depthOf(slot) > 0) {
				return true
			}
		}
		return false
	}
	for node, a := range u.Answers {
		if a.Next != nil && (next == nil || a.Next.Compare(*next) < 0) && mayCount(node) {
			next = a.Next
		}
	}
	counts := func(node string, l *Line) bool {
		slot := hashring.SlotOf(l.Key)
		return u.covers(node, slot) || (depthOf(slot) > 0 && u.contributes(node, slot, depthOf(slot), l))
	}
	runs := make([][]*Line, 0, 2*len(u.Answers))
	for node, a := range u.Answers {
		run := make([]*Line, 0, len(a.Lines))
		for i := range a.Lines {
			l := &a.Lines[i]
			if (next == nil || u.Query.Place(*l).Compare(*next) <= 0) && counts(node, l) {
				run = append(run, l)
			}
		}
		slices.SortFunc(run, u.Query.order) // takes one pass if the node has sorted them, as it should
		runs = append(runs, run)
	}
	for len(runs) > 1 {
		runs = append(runs[2:], u.Query.mergeRuns(runs[0], runs[1]))
	}
	if len(runs) == 0 {
		return nil, next
	}
	winners := slices.CompactFunc(runs[0], func(a, b *Line) bool { return u.Query.Place(*a) == u.Query.Place(*b) })
	lines = slices.Grow(lines, len(winners))
	for _, l := range winners {
		lines = append(lines, *l)
	}
	return lines, next
}

// order sorts lines by position. Of the lines at one position the newest comes first, and of its copies the best.
func (q *Query) order(a, b *Line) int {
	if c := q.Place(*a).Compare(q.Place(*b)); c != 0 {
		return c
	}
	return cmp.Or(b.Version.Compare(a.Version), flaw(a)-flaw(b))
}

// mergeRuns merges two lists that are sorted by order.
func (q *Query) mergeRuns(a, b []*Line) []*Line {
	merged := make([]*Line, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		if q.order(a[0], b[0]) <= 0 {
			merged, a = append(merged, a[0]), a[1:]
		} else {
			merged, b = append(merged, b[0]), b[1:]
		}
	}
	return append(append(merged, a...), b...)
}

// flaw ranks the copies of one version, the best lowest, and a void above them all. A node repeats a line at its Origin. So if it
// has missed a transaction's decision, it has a tombstone in that one's place.
func flaw(l *Line) int {
	switch {
	case l.Void:
		return -1
	case l.Dropped:
		return 3
	case l.Damaged:
		return 4
	case l.Deleted:
		return 2
	case l.OmitsValue():
		return 1
	}
	return 0
}

// Place returns the position of a line in the answers to q. All versions of a key up to From share
// one position, at which only the newest counts.
func (q *Query) Place(l Line) Place { return Place{l.Key, record.Later(l.Version, q.From)} }

// Compare returns -1, 0 or +1 as p is before, equal to or after o.
func (p Place) Compare(o Place) int {
	return cmp.Or(strings.Compare(p.Key, o.Key), p.Version.Compare(o.Version))
}
