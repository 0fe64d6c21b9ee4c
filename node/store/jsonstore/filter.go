package jsonstore

import (
	"context"
	"math"
	"slices"
	"strings"

	"ringkv/gateway/past"
	"ringkv/gateway/record"
)

// A query with a past.Filter takes two passes over the catalogs. The first finds a page of keys
// that the filter selects, and the second looks up the lines of only these keys. For past.Changed,
// the first pass skips all blocks without a later version, so the cost follows from what changed.

// scanLimit is how many catalog entries of one file the first pass examines for one page. Without
// it, a file that selects nothing would be read to its end again for each page.
const scanLimit = 32 << 10

// selector returns the test of whether a change selects its key, or nil if all keys are wanted.
// A filter that is unknown here selects all keys, as it does on nodes of earlier versions.
func (s *Store) selector(q *past.Query) func(*change) bool {
	switch q.Filter {
	case past.Changed:
		return func(c *change) bool { return c.Version.After(q.From) }
	case past.Replaced:
		return func(c *change) bool {
			if c.none {
				return false
			}
			h, ok := s.Head(c.Key)
			if !ok || h.Damaged || c.Version.After(h.Version) {
				return true
			}
			// A current record up to From hides all lines before it.
			return c.Version != h.Version && h.Version.After(q.From)
		}
	}
	return nil
}

// selectKeys is the first pass. It sets a.keys, nil if it finds none, and where the page ends.
func (s *Store) selectKeys(ctx context.Context, a *answer, sources []*source,
	selects func(*change) bool) error {
	first := &answer{Query: a.Query, counts: a.counts, selects: selects}
	first.Values = false
	if err := s.askAll(ctx, first, sources); err != nil {
		return err
	}
	if a.After.Key != "" { // it may have been selected by a line of the previous page
		a.keys = append(a.keys, a.After.Key)
	}
	for _, c := range first.page() {
		a.keys = append(a.keys, c.Key)
	}
	a.keys, a.next = slices.Compact(a.keys), first.next
	return nil
}

// omits reports whether the first pass has left out a key.
func (a *answer) omits(key string) bool {
	_, selected := slices.BinarySearch(a.keys, key)
	return a.keys != nil && !selected
}

// limitScan counts an entry of the first pass, and ends the page at scanLimit. The page ends behind
// a whole key, since any of its later lines may select it.
func (a *answer) limitScan(c *change) {
	if a.examined++; a.examined < scanLimit || c.Key <= a.After.Key || !a.covers(c.Key) {
		return
	}
	if a.next == nil || c.Key < a.next.Key {
		a.next = &past.Place{Key: strings.Clone(c.Key),
			Version: record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}}
	}
}
