package versionindex

import (
	"bytes"
	"context"
	"slices"
)

// The keys of a range usually lie scattered over all files. If these are searched one after the other, the first fills
// a whole page, the second replaces half of it, the third a third, and so on. Searched together, as in a k-way merge,
// each file is read only a little beyond the page's final end.

// A Numbered is an index with the number of its file, as Collector.StartFile takes it.
type Numbered struct {
	*Reader
	File int
}

// WantsRange reports whether the query is for all keys of a range, which SearchTogether requires.
func (c *Collector) WantsRange() bool { return c.Key == "" && c.selects == nil && c.keys == nil }

// SearchTogether is Reader.Search for several indexes. It always reads the next block of the index that is furthest
// behind. Before each block it calls startFile, which must call c.StartFile.
//
// It returns the files that it has searched without an error. The caller has to search the others again, and c ignores
// the entries that it then gets twice.
func SearchTogether(ctx context.Context, c *Collector, indexes []Numbered, startFile func(file int)) (searched []int) {
	type cursor struct {
		Numbered
		at int64 // the offset of the next block
	}
	var cursors []*cursor
	for _, index := range indexes {
		if at, err := index.find(c.start()); err == nil {
			cursors = append(cursors, &cursor{index, at})
		}
	}
	for len(cursors) > 0 {
		// After a seek, a Reader's key is only near its position. That will do, since c takes entries in any order.
		behind := slices.MinFunc(cursors, func(a, b *cursor) int { return bytes.Compare(a.key, b.key) })
		var err error
		done := behind.at >= behind.dataEnd
		if done {
			searched = append(searched, behind.File)
		} else {
			startFile(behind.File)
			behind.at, err = behind.searchBlock(ctx, c, behind.at)
		}
		if done || err != nil {
			cursors = slices.DeleteFunc(cursors, func(other *cursor) bool { return other == behind })
		}
	}
	return searched
}
