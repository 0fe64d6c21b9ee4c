package versionindex

import (
	"math"
	"slices"
	"strings"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// A query with a asof.Filter takes two passes over the indexes. The first finds a page of keys
// that the filter selects, and the second looks up the lines of only these keys. For asof.Changed,
// the first pass skips all blocks without a later version, so the cost follows from what changed.
// With asof.Query.OnlyLater, that pass is the only one.

// ScanLimit is how many entries of one file the first pass examines for one page. Without
// it, a file that selects nothing would be read to its end again for each page.
const ScanLimit = 32 << 10

// SelectKeys is the first pass. It has searchAll run a collector of its own over all files, and
// restricts c to the keys with an entry that selects accepts. It reports whether there are any.
// Even if not, Next may name a further page.
func (c *Collector) SelectKeys(selects func(*Entry) bool, searchAll func(*Collector) error) (
	found bool, err error,
) {
	first := &Collector{Query: c.Query, selects: selects}
	first.Values = c.Values && c.WantsSample() // a large page selects no more keys than its values leave room for
	if err := searchAll(first); err != nil {
		return false, err
	}
	if c.After.Key != "" { // it may have been selected by a line of the previous page
		c.keys = append(c.keys, c.After.Key)
	}
	for _, e := range first.Page() {
		c.keys = append(c.keys, e.Key)
	}
	c.keys, c.next = slices.Compact(c.keys), first.next
	return c.keys != nil, nil
}

// SelectEntries restricts c to the entries that selects accepts. It takes the place of SelectKeys.
func (c *Collector) SelectEntries(selects func(*Entry) bool) { c.selects = selects }

// Narrow reports whether the collector needs only the entries of some keys, which it returns, or,
// if keys is nil, only those after From.
func (c *Collector) Narrow() (keys []string, ok bool) {
	if c.Key != "" {
		return []string{c.Key}, true
	}
	return c.keys, c.keys != nil || (c.selects != nil && c.Filter == asof.Changed)
}

// omits reports whether the first pass has left out a key.
func (c *Collector) omits(key string) bool {
	_, selected := slices.BinarySearch(c.keys, key)
	return c.keys != nil && !selected
}

// limitScan counts an entry of the first pass, and ends the page at ScanLimit. The page ends behind
// a whole key, since any of its later lines may select it.
func (c *Collector) limitScan(e *Entry) {
	if c.examined++; c.examined < ScanLimit || e.Key <= c.After.Key || !c.covers(e.Key) {
		return
	}
	if c.next == nil || e.Key < c.next.Key {
		c.next = &asof.Place{Key: strings.Clone(e.Key),
			Version: record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}}
	}
}
