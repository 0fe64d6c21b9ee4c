package historyquery

import (
	"context"
	"iter"
	"slices"

	"ringkv/hashring/protocol/asof"
)

// This file completes the answer to a query with the filter asof.Changed.
//
// Every acknowledged write is on a majority, so the merged answers name every changed key, with all
// of its lines after From. But a replica that missed the change leaves the key out, and it may be
// the only one of the quorum that has the key's version at From. For such an unconfirmed key, that
// version is looked up with a further query.
//
// A replica that was down leaves thousands of keys unconfirmed. So one lookup names many keys, and the page doesn't wait
// for the remaining replica, which may be slow.

// A page ends early after this many lookups, or this many bytes of their values. The next page then repeats the query for
// the rest, so an ordinary page must stay below both limits.
const (
	maxLookups     = 64
	MaxLookupBytes = 1 << 20
)

// A page is the merged answers of a quorum.
type page struct {
	lines []asof.Line
	next  *asof.Place
	// unconfirmed are the keys, sorted, whose line at From is missing and has to be looked up.
	unconfirmed []string
}

// merge merges the answers of a quorum that covers the query. For asof.Changed it drops the
// lines at From that the quorum doesn't confirm.
func merge(u *asof.Union) (p page) {
	p.lines, p.next = u.Merge()
	q := &u.Query
	if q.Filter != asof.Changed {
		return p
	}
	if q.OnlyLater {
		p.lines = slices.DeleteFunc(p.lines, func(l asof.Line) bool { return !l.Version.After(q.From) })
		return p
	}
	confirmed := map[string]bool{}
	check := func(key string) {
		onThisPage := q.After.Compare(asof.Place{Key: key, Version: q.From}) < 0
		if _, seen := confirmed[key]; seen || !onThisPage {
			return
		}
		if confirmed[key] = u.Confirms(key); !confirmed[key] {
			p.unconfirmed = append(p.unconfirmed, key)
		}
	}
	for _, l := range p.lines {
		if l.Version.After(q.From) {
			check(l.Key)
		}
	}
	if p.next != nil { // the last key's changes may be on the next page
		check(p.next.Key)
	}
	p.lines = slices.DeleteFunc(p.lines, func(l asof.Line) bool {
		return !l.Version.After(q.From) && !confirmed[l.Key]
	})
	return p
}

// confirm looks up the version at q.From of each unconfirmed key, and inserts it into the page.
func (n *Nodes) confirm(ctx context.Context, q asof.Query, p page) (
	[]asof.Line, *asof.Place, error,
) {
	done, lookups, bytes := 0, 0, 0
	for lines, err := range n.linesAtFrom(ctx, q, p.unconfirmed) {
		if err != nil {
			return nil, nil, err
		}
		for _, l := range lines {
			if !l.Version.IsZero() {
				p.lines = slices.Insert(p.lines, p.index(&q, q.Place(l)), l)
			}
		}
		done, lookups, bytes = done+len(lines), lookups+1, bytes+SizeOf(lines)
		if done < len(p.unconfirmed) && (lookups == maxLookups || bytes >= MaxLookupBytes) {
			end := AfterKey(p.unconfirmed[done-1])
			return p.lines[:p.index(&q, end)], &end, nil
		}
	}
	return p.lines, p.next, nil
}

// linesAtFrom yields the result of one lookup at a time. Together they have one line for each of the sorted keys: its
// line at q.From, or a line without a version if it had no record.
func (n *Nodes) linesAtFrom(ctx context.Context, q asof.Query, keys []string) iter.Seq2[[]asof.Line, error] {
	return func(yield func([]asof.Line, error) bool) {
		atFrom := asof.Query{From: q.From, To: q.From, Values: q.Values, Largest: q.Largest, Most: 1}
		together := atFrom
		together.SetKeys(keys)
		done := 0
		for lines, err := range ManyKeysPager(n, asof.MaxNamesInURL)(ctx, together) {
			if !yield(lines, err) || err != nil {
				return
			}
			done += len(lines)
		}
		for _, key := range keys[done:] {
			atFrom.Key = key
			base, err := n.queryPage(ctx, atFrom)
			if !yield(lineForEach([]string{key}, base.lines, nil), err) || err != nil {
				return
			}
		}
	}
}

// index returns how many lines come before a position.
func (p *page) index(q *asof.Query, at asof.Place) int {
	i, _ := slices.BinarySearchFunc(p.lines, at,
		func(l asof.Line, at asof.Place) int { return q.Place(l).Compare(at) })
	return i
}
