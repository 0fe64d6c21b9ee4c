package versionindex

import (
	"math"

	"ringkv/hashring/protocol/asof"
	"ringkv/hashring/protocol/record"
)

// This file lets a search skip files and blocks by the range of their versions.

// Bounds enclose the versions of the entries in a file.
type Bounds struct{ Oldest, Newest record.Version }

// Unbounded stands for the Bounds of a file whose versions are unknown.
var Unbounded = Bounds{Newest: record.Version{HLC: math.MaxUint64, Writer: math.MaxUint64}}

// oldestBelow returns a lower bound of the versions in the block that an entry of an index block points to.
func (e *Entry) oldestBelow() record.Version { return record.Version{HLC: uint64(e.Expires)} }

// Bounds reads the bounds of the whole index from its root block.
func (r *Reader) Bounds() (Bounds, error) {
	all := Bounds{Oldest: Unbounded.Newest}
	if r.end == 0 {
		return all, nil
	}
	_, err := r.readBlock(r.root, func(e *Entry) bool {
		b := Bounds{e.oldestBelow(), e.Origin}
		if r.root < r.dataEnd {
			b = Bounds{e.Version, e.Version}
		} else if e.Origin.IsZero() {
			b = Unbounded
		}
		if all.Oldest.After(b.Oldest) {
			all.Oldest = b.Oldest
		}
		all.Newest = record.Later(all.Newest, b.Newest)
		return true
	})
	return all, err
}

// findOldEnough returns the offset of the first data block that may have a version up to c.To, or dataEnd if there is
// none. It looks below the block at an offset, and only at data blocks from the offset first on, which follow p.
func (r *Reader) findOldEnough(c *Collector, at, first int64, p asof.Place) (int64, error) {
	if at < first {
		return r.dataEnd, nil
	}
	if at < r.dataEnd {
		return at, nil
	}
	var below []int64
	_, err := r.readBlock(at, func(e *Entry) bool {
		if p.Compare(asof.Place{Key: e.Key, Version: e.Version}) >= 0 {
			below = below[:0] // these blocks end before p
		}
		if !e.oldestBelow().After(c.To) {
			below = append(below, int64(e.Off))
		}
		r.lacksOldest = r.lacksOldest || e.Expires == 0
		return !c.beyondEnd(e)
	})
	found := r.dataEnd
	for i := 0; i < len(below) && found == r.dataEnd && err == nil; i++ {
		if below[i] >= at {
			return 0, ErrUnusable
		}
		found, err = r.findOldEnough(c, below[i], first, p)
	}
	return found, err
}

// WantsOneRecord reports whether the query is for one key at one time. Its files are best searched from the newest on.
func (c *Collector) WantsOneRecord() bool { return c.Key != "" && c.From == c.To && c.selects == nil }

// Needs reports whether a file with these bounds may add to what the collector has so far.
func (c *Collector) Needs(b Bounds) bool {
	switch {
	case b.Oldest.After(c.To):
		return false
	case c.selects != nil && c.Filter == asof.Changed:
		return b.Newest.After(c.From)
	case c.WantsOneRecord() && len(c.entries) == 1 && !c.entries[0].NoValue:
		return !c.entries[0].Version.After(b.Newest)
	}
	return true
}

// Revise looks in further files for what supersedes some entries of the page, which are up to From and in order. It has
// searchAll run a collector of its own over those files. It overwrites the entries that are superseded, and returns them.
func (c *Collector) Revise(entries []*Entry, searchAll func(*Collector) error) (revised []*Entry, _ error) {
	other := &Collector{From: c.From, To: c.From, Most: len(entries)}
	byKey := make(map[string]*Entry, len(entries))
	for _, e := range entries {
		other.keys = append(other.keys, e.Key)
		byKey[e.Key] = e
	}
	if err := searchAll(other); err != nil {
		return nil, err
	}
	other.prune()
	for _, found := range other.entries {
		if e := byKey[found.Key]; e.compare(found) < 0 {
			*e = *found
			revised = append(revised, e)
		}
	}
	return revised, nil
}
