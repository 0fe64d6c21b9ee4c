package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/output"
)

// This file says which times the change files of a place cover. Each has the checksum of the one before, and a backup
// vouches for its own:
//
//	changes 9:00-10:00 ◄── (a gap) changes 11:40-12:00 ◄── interim 12:00-12:01 ◄── interim 12:01-12:02
//	                                        ▲
//	                                 backup of 12:00

// A chain has change files of a place in the order of time. Neighbours may overlap, but no file lies within another.
type chain struct {
	from    Source // the place and the private keys; Name is ignored
	files   []changeFile
	backups []stored
}

// chainOf returns files that cover all times of the given ones. Files overlap if two runs did, or if a backup has yet to delete
// interim files. It goes back from the end, and prefers the file of a backup, and then the one that begins last.
func chainOf(all []changeFile) (files []changeFile) {
	all = withoutMisdated(all)
	slices.SortFunc(all, func(a, b changeFile) int { return b.to.Compare(a.to) })
	var reaching []changeFile // begin before the last chosen file, and leave no gap to it
	var end time.Time
	for len(all) > 0 || len(reaching) > 0 {
		if len(reaching) == 0 && (len(files) == 0 || all[0].to.Before(end)) {
			end = all[0].to
		}
		for len(all) > 0 && !all[0].to.Before(end) {
			reaching = append(reaching, all[0])
			all = all[1:]
		}
		reaching = slices.DeleteFunc(reaching, func(f changeFile) bool { return !f.from.Before(end) })
		if len(reaching) == 0 {
			continue
		}
		best := slices.MinFunc(reaching, func(a, b changeFile) int {
			return cmp.Or(compareKinds(a, b), b.from.Compare(a.from), a.to.Compare(b.to))
		})
		for len(files) > 0 && !files[len(files)-1].to.After(best.to) {
			files = files[:len(files)-1]
		}
		files = append(files, best)
		end = best.from
	}
	slices.Reverse(files)
	return files
}

// compareKinds orders the file of a backup before an interim file.
func compareKinds(a, b changeFile) int {
	switch {
	case a.isInterim == b.isInterim:
		return 0
	case b.isInterim:
		return -1
	}
	return 1
}

// withoutMisdated returns a copy of some files without those whose end a wrong clock has put ahead. Such a file would hide the
// ones that were saved once the clock was right again: they begin later than it does, and end long before it.
func withoutMisdated(all []changeFile) (kept []changeFile) {
	all = slices.SortedFunc(slices.Values(all), func(a, b changeFile) int { return a.from.Compare(b.from) })
	for i, f := range all {
		var reached time.Time // by the files that begin within f, and that f doesn't replace
		for _, later := range all[i+1:] {
			if !later.from.Before(f.to) {
				break
			}
			if later.from.After(f.from) && compareKinds(later, f) <= 0 && later.to.After(reached) {
				reached = later.to
			}
		}
		if reached.IsZero() || f.to.Sub(reached) <= maxDateAhead {
			kept = append(kept, f)
		}
	}
	return kept
}

// hasGapBefore reports whether file i begins after the one before has ended.
func (c *chain) hasGapBefore(i int) bool { return i > 0 && c.files[i].from.After(c.files[i-1].to) }

// fileAt returns the index of the first file that touches a time, or -1.
func (c *chain) fileAt(t time.Time) int {
	i, _ := slices.BinarySearchFunc(c.files, t, func(f changeFile, t time.Time) int { return f.to.Compare(t) })
	if i == len(c.files) || !c.files[i].touches(t) {
		return -1
	}
	return i
}

// runOf returns the indexes of the first and the last file that no gap separates from file i.
func (c *chain) runOf(i int) (first, last int) {
	first, last = i, i
	for first > 0 && !c.hasGapBefore(first) {
		first--
	}
	for last+1 < len(c.files) && !c.hasGapBefore(last+1) {
		last++
	}
	return first, last
}

// reach returns the latest time to which the files lead from t without a gap. That is t if none does.
func (c *chain) reach(t time.Time) time.Time {
	i := c.fileAt(t)
	if i < 0 {
		return t
	}
	_, last := c.runOf(i)
	return c.files[last].to
}

// explainGap describes the gap before file i.
func (c *chain) explainGap(ctx context.Context, i int) error {
	before, after := c.files[i-1], c.files[i]
	earlier, earlierErr := before.readLabel(ctx, c.from.Place)
	label, err := after.readLabel(ctx, c.from.Place)
	var cause string
	switch {
	case err != nil:
		cause = err.Error()
	case label.Previous.Name != "" && label.Previous.Name != before.name:
		cause = "the file " + output.Printable(label.Previous.Name) + " is missing"
		if missing, _ := parseChangeFile(label.Previous.Name); missing.from.After(before.to) {
			cause += ", and so may be others before it"
		}
	case !label.GapFrom.IsZero():
		cause = "the nodes' history didn't reach back to the backup before"
	case earlierErr == nil && !label.origin().mayHaveMade(earlier.origin(), before.to):
		cause = "one cluster's backups end there, and another's begin"
	default:
		cause = "no backup has saved them"
	}
	return fmt.Errorf("%s has no changes between %s and %s: %s", c.from.Place, formatTime(before.to), formatTime(after.from), cause)
}

// formatTime returns a time as -at and -since take it.
func formatTime(t time.Time) string { return t.Local().Format(time.RFC3339) }
