package past

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"ringkv/gateway/record"
	"ringkv/hashring"
)

// A Union is what several nodes answer to one query. It has every answered write if a majority of
// each slot's replicas speaks for From:
//
//	a: in sync since 9:00      x at 13:58, y at 12:01 ─┐
//	b: in sync since 10:00     x at 13:58             ─┼─► known since 10:00: x at 13:58, y at 12:01
//	c: in sync since 15:00     z at 8:47              ─┘   c can't tell when z was deleted
//
// It takes a majority even if -write-quorum is more. For a node that has missed a move takes itself
// for a replica, and so does a gateway that has missed it. But a slot moves only after a majority
// of its replicas have promised the next epoch. These aren't Same, or have the slot in Others.
type Union struct {
	Query    Query
	Replicas func(slot int) []string // identities of the nodes, in the placement of the query
	Answers  map[string]*Answer      // by the identity of the node
}

// Never is what Known returns if nodes keep no past.
var Never = record.Version{HLC: math.MaxUint64}

// Known returns the earliest From for which the answers are complete. ok is false if too few
// replicas of a slot have answered that are in sync.
func (u *Union) Known() (from record.Version, ok bool) {
	first, last := 0, hashring.Slots-1
	if u.Query.Key != "" {
		first = hashring.SlotOf(u.Query.Key)
		last = first
	}
	for slot := first; slot <= last; slot++ {
		if !u.Query.Slots.Has(slot) {
			continue
		}
		known, _, ok := u.KnownOf(slot)
		if !ok {
			return record.Version{}, false
		}
		from = record.Later(from, known)
	}
	return from, true
}

// KnownOf is Known for one slot. best is what from would be if the silent replicas knew everything.
func (u *Union) KnownOf(slot int) (from, best record.Version, ok bool) {
	replicas := u.Replicas(slot)
	all := make([]record.Version, 0, 8)
	for _, node := range replicas {
		if a := u.Answers[node]; a != nil && a.inSync(slot) {
			all = append(all, a.known(slot))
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

// known returns the earliest From for which a node that is in sync with a slot speaks.
func (a *Answer) known(slot int) record.Version {
	since := a.Since
	if since.IsZero() {
		return Never
	}
	if late := a.Late[slot]; late.After(since) {
		since = late
	}
	return record.At(since.Add(Skew))
}

// speaks reports whether the lines that a node has of a slot count.
func (u *Union) speaks(node string, slot int) bool {
	a := u.Answers[node]
	return a.inSync(slot) && !a.known(slot).After(u.Query.From) &&
		slices.Contains(u.Replicas(slot), node)
}

// Confirms reports whether a majority of the key's replicas has sent lines of it. With a Filter,
// Merge knows what the key was at From only then:
//
//	a: x at 13:58, x at 14:10    a missed the write at 14:00
//	b: nothing                   b has the write at 14:00, missed that at 14:10, and leaves x out
func (u *Union) Confirms(key string) bool {
	slot, n := hashring.SlotOf(key), 0
	replicas := u.Replicas(slot)
	for _, node := range replicas {
		if u.Answers[node] == nil || !u.speaks(node, slot) {
			continue
		}
		if _, found := slices.BinarySearchFunc(u.Answers[node].Lines, key,
			func(l Line, key string) int { return strings.Compare(l.Key, key) }); found {
			n++
		}
	}
	return n > len(replicas)/2
}

// Merge returns the lines of all nodes in order, and where they end: nil if these are all. It's for
// answers that are complete: see Known.
func (u *Union) Merge() (lines []Line, next *Place) {
	for _, a := range u.Answers {
		if a.Next != nil && (next == nil || a.Next.Compare(*next) < 0) {
			next = a.Next
		}
	}
	for node, a := range u.Answers {
		for _, l := range a.Lines {
			if (next == nil || u.Query.Place(l).Compare(*next) <= 0) &&
				u.speaks(node, hashring.SlotOf(l.Key)) {
				lines = append(lines, l)
			}
		}
	}
	// Of all lines at one place, the newest counts, and rather one that can be read.
	slices.SortFunc(lines, func(a, b Line) int {
		return cmp.Or(u.Query.Place(a).Compare(u.Query.Place(b)), b.Version.Compare(a.Version),
			damage(a)-damage(b))
	})
	return slices.CompactFunc(lines, func(a, b Line) bool {
		return u.Query.Place(a) == u.Query.Place(b)
	}), next
}

func damage(l Line) int {
	if l.Damaged {
		return 1
	}
	return 0
}

// Place returns where a line stands in the answers to q. All that a key was up to From is at one
// place, where only the newest line counts.
func (q *Query) Place(l Line) Place { return Place{l.Key, record.Later(l.Version, q.From)} }

// Compare returns -1, 0 or +1 as p is before, equal to or after o.
func (p Place) Compare(o Place) int {
	return cmp.Or(strings.Compare(p.Key, o.Key), p.Version.Compare(o.Version))
}
