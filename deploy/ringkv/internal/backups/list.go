package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// This file lists a place. A year of change files takes many requests to list, so most callers ask only for the names
// around some time.

// lookBack has the times by which a list begins early, until it finds what it needs. They suit hourly and nightly
// backups. The last list has all names.
var lookBack = []time.Duration{3 * time.Hour, 72 * time.Hour}

// rangesBefore returns ever wider ranges of the names with a prefix, each of which includes those of a time and later.
func rangesBefore(prefix string, t time.Time) (ranges []blobstore.Range) {
	if !t.IsZero() {
		for _, d := range lookBack {
			ranges = append(ranges, blobstore.Range{Prefix: prefix, After: prefix + t.Add(-d).UTC().Format(changesTimeLayout)})
		}
	}
	return append(ranges, blobstore.Range{Prefix: prefix})
}

// A stored is a backup as a place lists it.
type stored struct {
	name string
	size int64
	time time.Time // the time in the name, which is by the cluster's clock
}

// list returns the backups in a place, oldest first.
func list(ctx context.Context, in blobstore.Place) ([]stored, error) {
	return listRecent(ctx, in, time.Time{})
}

// listRecent is list, but may leave out backups before the last one up to a time.
func listRecent(ctx context.Context, in blobstore.Place, upTo time.Time) (all []stored, _ error) {
	for _, names := range rangesBefore(backupPrefix, upTo) {
		all = nil
		err := in.List(ctx, names, func(f blobstore.File) bool {
			if t, ok := timeOf(f.Name); ok {
				all = append(all, stored{f.Name, f.Size, t})
			}
			return true
		})
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", in, err)
		}
		if len(all) > 0 && !all[0].time.After(upTo) {
			break
		}
	}
	return all, nil
}

// listChanges returns the change files that have the times from first to last, in the order of their ends. It includes the
// next file beyond each end that lies in a gap, and may include others. A zero time stands for no limit.
func listChanges(ctx context.Context, in blobstore.Place, first, last time.Time) (files []changeFile, _ error) {
	for _, names := range rangesBefore(changesPrefix, first) {
		files = nil
		err := in.List(ctx, names, func(listed blobstore.File) bool {
			f, ok := parseChangeFile(listed.Name)
			if ok {
				files = append(files, f)
			}
			return !ok || last.IsZero() || f.from.Before(last)
		})
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", in, err)
		}
		endsEarlier := len(files) > 0 && files[len(files)-1].from.Before(first)
		if endsEarlier || slices.ContainsFunc(files, func(f changeFile) bool { return f.touches(first) }) {
			break
		}
	}
	slices.SortFunc(files, func(a, b changeFile) int { return cmp.Or(a.to.Compare(b.to), a.from.Compare(b.from)) })
	return files, nil
}
