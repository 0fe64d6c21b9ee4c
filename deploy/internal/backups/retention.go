package backups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/internal/place"
)

// Pruned is what Prune has done.
type Pruned struct {
	Deleted int
	Spared  []string // backups that are too old, but much larger than the new one
	Kept    bool     // the backup that was to be kept is too old, too
}

// Prune deletes the backups that are more than keepDays days older than now, and thins out those that
// are older than a day to the first of each day, by UTC. newest is the backup that was just made, and keep
// one that stays in any case, or "".
func Prune(ctx context.Context, in place.Place, newest, keep string, now time.Time, keepDays int) (p Pruned, err error) {
	all, err := list(ctx, in)
	if err != nil {
		return p, err
	}
	lastGood := larger(ctx, in, all, newest)
	for _, name := range expired(all, now, keepDays) {
		if slices.Contains(lastGood, name) {
			p.Spared = append(p.Spared, name)
			continue
		} else if name == keep {
			p.Kept = true
			continue
		}
		if err := in.Remove(ctx, name); err != nil {
			return p, fmt.Errorf("delete %s in %s: %w", name, in, err)
		}
		p.Deleted++
	}
	return p, nil
}

// expired returns the names of the backups that are too old to keep.
func expired(all []stored, now time.Time, keepDays int) (old []string) {
	oldest, dayAgo := now.UTC().AddDate(0, 0, -keepDays), now.Add(-24*time.Hour)
	keptDay := ""
	for _, b := range all {
		if day := b.time.Format(time.DateOnly); b.time.Before(oldest) || b.time.Before(dayAgo) && day == keptDay {
			old = append(old, b.name)
		} else {
			keptDay = day
		}
	}
	return old
}
