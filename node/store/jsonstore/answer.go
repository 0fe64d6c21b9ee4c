package jsonstore

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"ringkv/gateway/past"
	"ringkv/hashring"
	"ringkv/node/store"
)

// An answer gathers what files say to a question, one file after the other, and keeps what belongs
// to one page. Each file can only make the page end earlier. So of most files, little is read.
type answer struct {
	past.Query
	counts  func(slot int) store.Counts
	in      *source // the file that is being asked
	changes []change
	loose   int         // bytes, about, that came since the last tidy
	kept    int         // changes that the last tidy has left
	next    *past.Place // where the page ends, if there is more

	// A filtered query takes two passes: see filter.go.
	selects  func(*change) bool // first pass: whether a change selects its key
	examined int                // first pass: catalog entries of this file so far
	keys     []string           // second pass: the selected keys, sorted; nil for all
}

const (
	answerBytes = 1 << 20 // of names and values
	changeBytes = 100     // what a line takes besides
)

// brings reports whether the value of a change is wanted.
func (a *answer) brings(c *change) bool {
	return a.Values && (a.Largest == 0 || c.Size <= a.Largest)
}

func (a *answer) bytes(c *change) int {
	n := changeBytes + len(c.Key)
	if a.brings(c) {
		n += c.Size
	}
	return n
}

// start returns a place that isn't behind the first change that counts.
func (a *answer) start() past.Place {
	first := past.Place{Key: cmp.Or(a.Key, a.Prefix), Version: a.From}
	if a.keys != nil {
		first.Key = max(first.Key, a.keys[0])
	}
	if a.After.Compare(first) > 0 {
		return a.After
	}
	return first
}

func (a *answer) covers(key string) bool {
	return key == a.Key || a.Key == "" && strings.HasPrefix(key, a.Prefix)
}

// ends reports whether nothing from c on counts.
func (a *answer) ends(c *change) bool {
	return a.next != nil && a.Place(c.Line).Compare(*a.next) > 0 ||
		c.Key > cmp.Or(a.Key, a.Prefix) && !a.covers(c.Key) ||
		a.keys != nil && c.Key > a.keys[len(a.keys)-1]
}

// skip returns the last place that doesn't count because of what comes after c: c itself, unless it
// is up to From, later than To, or of a key that wasn't selected.
func (a *answer) skip(c *change) past.Place {
	if i, selected := slices.BinarySearch(a.keys, c.Key); !selected && i < len(a.keys) {
		return past.Place{Key: a.keys[i], Version: a.From}
	}
	at := a.Place(c.Line)
	at.Key = strings.Clone(c.Key)
	if c.Version.After(a.To) {
		at.Version.HLC = math.MaxUint64
	}
	return at
}

// take is add for changes that come in order. It reports whether later ones may count.
func (a *answer) take(c *change) (more bool) {
	if a.ends(c) {
		return false
	}
	a.add(c)
	if a.selects != nil {
		a.limitScan(c)
	}
	return true
}

// add takes a change if it counts. The caller may use c again.
func (a *answer) add(c *change) {
	if a.omits(c.Key) {
		return
	}
	at, slot := a.Place(c.Line), hashring.SlotOf(c.Key)
	switch {
	case c.Version.After(a.To), c.none && c.Version.After(a.From), !a.covers(c.Key),
		at.Compare(a.After) <= 0, a.next != nil && at.Compare(*a.next) > 0,
		!a.Slots.Has(slot), !a.in.counts(a.counts(slot)), a.selects != nil && !a.selects(c):
		return
	}
	c.in = a.in
	if n := len(a.changes); n > 0 && a.Place(a.changes[n-1].Line) == at {
		if last := &a.changes[n-1]; last.compare(c) < 0 {
			key := last.Key
			*last = *c
			last.Key = key
		}
		return
	}
	a.changes = append(a.changes, *c)
	a.changes[len(a.changes)-1].Key = strings.Clone(c.Key)
	a.loose += a.bytes(c) + answerBytes/max(a.Most, 1)
	if a.loose > 2*answerBytes && len(a.changes) > 2*a.kept { // thousands may be no lines
		a.tidy()
	}
}

// tidy leaves out what doesn't count or has no room. Of all changes at one place, the last counts.
func (a *answer) tidy() {
	slices.SortFunc(a.changes, func(x, y change) int { return x.compare(&y) })
	kept, lines, bytes := a.changes[:0], 0, 0
	for i, c := range a.changes {
		if a.ends(&c) { // limitScan has ended the page earlier
			break
		}
		if i+1 < len(a.changes) && a.Place(a.changes[i+1].Line) == a.Place(c.Line) {
			continue
		}
		if !c.none {
			if lines > 0 && (lines >= a.Most || bytes+a.bytes(&c) > answerBytes) {
				end := a.Place(kept[len(kept)-1].Line)
				a.next = &end
				break
			}
			lines, bytes = lines+1, bytes+a.bytes(&c)
		}
		kept = append(kept, c)
	}
	clear(a.changes[len(kept):])
	a.changes, a.loose, a.kept = kept, 0, len(kept)
}

// page returns the lines, once all files have been asked.
func (a *answer) page() []change {
	a.tidy()
	return slices.DeleteFunc(a.changes, func(c change) bool { return c.none })
}
