package history

import (
	"context"
	"slices"

	"ringkv/gateway/past"
)

// This file completes the answer to a query with the filter past.Changed.
//
// Every acknowledged write is on a majority, so the merged answers name every changed key, with all
// of its lines after From. But a replica that missed the change leaves the key out, and it may be
// the only one of the quorum that has the key's version at From. For such an unconfirmed key, that
// version is looked up with a query of its own.

const (
	// With more unconfirmed keys than fewLookups, a replica is behind, and it is cheaper to ask the
	// remaining ones. Writes that are under way explain a few.
	fewLookups = 16
	// A page ends early after this many lookups, or this many bytes of their values.
	maxLookups     = 64
	maxLookupBytes = 1 << 20
)

// A page is the merged answers of a quorum.
type page struct {
	lines []past.Line
	next  *past.Place
	// unconfirmed are the keys, sorted, whose line at From is missing and has to be looked up.
	unconfirmed []string
}

// merge merges the answers of a quorum that covers the query. For past.Changed it drops the
// unchanged keys that nodes of earlier releases send.
func merge(u *past.Union) (p page) {
	p.lines, p.next = u.Merge()
	q := &u.Query
	if q.Filter != past.Changed {
		return p
	}
	confirmed := map[string]bool{}
	check := func(key string) {
		onThisPage := q.After.Compare(past.Place{Key: key, Version: q.From}) < 0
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
	p.lines = slices.DeleteFunc(p.lines, func(l past.Line) bool {
		return !l.Version.After(q.From) && !confirmed[l.Key]
	})
	return p
}

// confirm looks up the version at q.From of each unconfirmed key, and inserts it into the page.
func (n *Nodes) confirm(ctx context.Context, q past.Query, p page) (
	[]past.Line, *past.Place, error,
) {
	bytes := 0
	for i, key := range p.unconfirmed {
		if i == maxLookups || bytes >= maxLookupBytes {
			end := afterKey(p.unconfirmed[i-1])
			return p.lines[:p.index(&q, end)], &end, nil
		}
		base, err := n.queryPage(ctx, past.Query{Key: key, Slots: q.Slots, From: q.From, To: q.From,
			Values: q.Values, Largest: q.Largest, Most: 1})
		if err != nil {
			return nil, nil, err
		}
		at := p.index(&q, past.Place{Key: key, Version: q.From})
		p.lines = slices.Insert(p.lines, at, base.lines...)
		bytes += sizeOf(base.lines)
	}
	return p.lines, p.next, nil
}

// index returns how many lines come before a position.
func (p *page) index(q *past.Query, at past.Place) int {
	i, _ := slices.BinarySearchFunc(p.lines, at,
		func(l past.Line, at past.Place) int { return q.Place(l).Compare(at) })
	return i
}

// A changeFilter passes on the lines of keys whose value changed after From. It holds back a key's
// first lines until it sees a change. Storing the same value again under a later version isn't one.
type changeFilter struct {
	changeLog
	held    []past.Line // the key's line at From, and the last one that stored it again
	passing bool        // the key of the last line has changed
}

func (f *changeFilter) filter(lines []past.Line) (passed []past.Line) {
	for _, l := range lines {
		if l.Key != f.before.Key {
			f.held, f.passing = nil, false
		}
		changed := f.next(l) != "" && l.Version.After(f.From)
		if f.passing = f.passing || changed; f.passing {
			passed, f.held = append(append(passed, f.held...), l), nil
		} else {
			f.held = append(f.held[:min(len(f.held), 1)], l)
		}
	}
	return passed
}
