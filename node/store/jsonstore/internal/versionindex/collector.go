package versionindex

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"ringkv/hashring"
	"ringkv/hashring/protocol/asof"
)

// A Collector merges the entries that several files have for a query, and keeps those of one page. The files may be
// searched one after the other, or together. Each file can only make the page end earlier.
type Collector struct {
	asof.Query
	file         int                 // the number of the file that is being searched
	valid        func(slot int) bool // whether that file is part of a slot's history
	entries      []*Entry
	pendingBytes int         // approximate size of the entries added since the last prune
	kept         int         // how many entries the last prune left
	next         *asof.Place // where the page ends, if there is more
	sampling     bool        // see Sample

	// A filtered query takes two passes: see filter.go.
	selects  func(*Entry) bool // first pass: whether an entry selects its key
	examined int               // first pass: entries of this file so far
	keys     []string          // the keys that the first pass or the query has selected, sorted; nil for all
}

// NewCollector returns the collector for one page of a query.
func NewCollector(q asof.Query) *Collector {
	c := &Collector{Query: q}
	if q.Key == "" && q.Filter == "" {
		c.keys = q.Keys()
	}
	return c
}

// StartFile must be called whenever the search turns to another file. The file's entries get the number in
// Entry.File, and are ignored in slots for which valid returns false.
func (c *Collector) StartFile(file int, valid func(slot int) bool) {
	c.file, c.valid, c.examined = file, valid, 0
}

// Next returns where the next page begins, nil if there is none. Call it after Page.
func (c *Collector) Next() *asof.Place { return c.next }

// entryOverhead is the bytes that each result takes besides its key and value.
const entryOverhead = 100

// limits returns how many lines and bytes the page may have.
func (c *Collector) limits() (lines, bytes int) {
	lines, bytes = c.Most, min(max(c.PageBytes, asof.DefaultPageBytes), asof.MaxPageBytes)
	if c.sampling {
		lines, bytes = lines/samplePageShare, bytes/samplePageShare
	}
	return max(lines, 1), bytes
}

const (
	// SampleShare is the number of files for which one file of a sample stands. It is a prime, because compaction
	// retains large and small files in a short cycle.
	SampleShare = 17
	// A sample may fill twice its share of a page, since other files repeat some of its lines.
	samplePageShare = SampleShare / 2
)

// WantsSample reports whether the page is large, and nothing says yet where it ends.
func (c *Collector) WantsSample() bool { return c.PageBytes > asof.DefaultPageBytes && c.keys == nil }

// Sample calls search, which must search one file in SampleShare, and ends the page where these files have filled their
// share of it. Otherwise the first files would fill the whole page, and later ones replace its entries many times over.
func (c *Collector) Sample(search func() error) error {
	c.sampling = true
	err := search()
	c.prune()
	c.sampling = false
	return err
}

// WantsValue reports whether the query asks for the value of an entry.
func (c *Collector) WantsValue(e *Entry) bool {
	return c.Values && (c.Largest == 0 || e.Size <= c.Largest)
}

func (c *Collector) bytes(e *Entry) int {
	n := entryOverhead + len(e.Key)
	if c.WantsValue(e) {
		n += e.Size
	}
	return n
}

// start returns a place that isn't after the first relevant entry.
func (c *Collector) start() asof.Place {
	first := asof.Place{Key: cmp.Or(c.Key, c.Prefix), Version: c.From}
	if c.keys != nil {
		first.Key = max(first.Key, c.keys[0])
	}
	if c.After.Compare(first) > 0 {
		return c.After
	}
	return first
}

func (c *Collector) covers(key string) bool {
	return key == c.Key || (c.Key == "" && strings.HasPrefix(key, c.Prefix))
}

// beyondEnd reports whether e and all later entries are irrelevant to this page.
func (c *Collector) beyondEnd(e *Entry) bool {
	isOnLaterPage := c.next != nil && c.Place(e.Line).Compare(*c.next) > 0
	isPastPrefix := e.Key > cmp.Or(c.Key, c.Prefix) && !c.covers(e.Key)
	isPastKeys := c.keys != nil && e.Key > c.keys[len(c.keys)-1]
	return isOnLaterPage || isPastPrefix || isPastKeys
}

// skip returns the place to which a search may seek after e. That is e itself, unless e is up to
// From, later than To, or of a key that wasn't selected.
func (c *Collector) skip(e *Entry) asof.Place {
	if i, selected := slices.BinarySearch(c.keys, e.Key); !selected && i < len(c.keys) {
		return asof.Place{Key: c.keys[i], Version: c.From}
	}
	at := c.Place(e.Line)
	at.Key = strings.Clone(e.Key)
	if e.Version.After(c.To) {
		at.Version.HLC = math.MaxUint64
	}
	return at
}

// take is Add for entries that come in order. It reports whether later ones may be relevant.
func (c *Collector) take(e *Entry) (more bool) {
	if c.beyondEnd(e) {
		return false
	}
	c.Add(e)
	if c.selects != nil {
		c.limitScan(e)
	}
	return true
}

// Add keeps a copy of an entry if it is relevant to the page. Entries may come in any order.
func (c *Collector) Add(e *Entry) {
	if c.omits(e.Key) {
		return
	}
	at, slot := c.Place(e.Line), hashring.SlotOf(e.Key)
	switch {
	case e.Version.After(c.To), e.NoValue && e.Version.After(c.From), !c.covers(e.Key),
		at.Compare(c.After) <= 0, c.next != nil && at.Compare(*c.next) > 0,
		!c.Slots.Has(slot), !c.valid(slot), c.selects != nil && !c.selects(e):
		return
	}
	e.File = c.file
	if n := len(c.entries); n > 0 && c.Place(c.entries[n-1].Line) == at {
		if last := c.entries[n-1]; last.compare(e) < 0 {
			key := last.Key
			*last = *e
			last.Key = key
		}
		return
	}
	own := *e
	own.Key = strings.Clone(e.Key)
	c.entries = append(c.entries, &own)
	maxLines, maxBytes := c.limits()
	c.pendingBytes += c.bytes(e) + maxBytes/maxLines
	// Wait until the entries have doubled: thousands of them may be ballots, which prune keeps.
	if c.pendingBytes > 2*maxBytes && len(c.entries) > 2*c.kept {
		c.prune()
	}
}

// prune sorts the entries, and drops those that are superseded or don't fit into the page. Of all
// entries at one place, the last wins.
func (c *Collector) prune() {
	// The entries are mostly a few sorted runs, which the stable sort merges with few comparisons.
	// Of equal entries, the later file's wins: a segment is cheaper to read than a retained file.
	slices.SortStableFunc(c.entries, func(a, b *Entry) int { return cmp.Or(a.compare(b), a.File-b.File) })
	maxLines, maxBytes := c.limits()
	kept, lines, bytes := c.entries[:0], 0, 0
	for i, e := range c.entries {
		if c.beyondEnd(e) { // limitScan has ended the page earlier
			break
		}
		if i+1 < len(c.entries) && c.Place(c.entries[i+1].Line) == c.Place(e.Line) {
			continue
		}
		if !e.NoValue {
			if lines > 0 && (lines >= maxLines || bytes+c.bytes(e) > maxBytes) {
				end := c.Place(kept[len(kept)-1].Line)
				c.next = &end
				break
			}
			lines, bytes = lines+1, bytes+c.bytes(e)
		}
		kept = append(kept, e)
	}
	clear(c.entries[len(kept):])
	c.entries, c.pendingBytes, c.kept = kept, 0, len(kept)
}

// Page returns the results in order, once all files have been searched.
func (c *Collector) Page() []*Entry {
	c.prune()
	return slices.DeleteFunc(c.entries, func(e *Entry) bool { return e.NoValue })
}
