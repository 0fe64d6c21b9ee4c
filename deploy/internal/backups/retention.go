package backups

import (
	"context"
	"fmt"
	"time"

	"ringkv/deploy/internal/place"
)

// Prune deletes the backups that are more than keepDays days older than now, and thins out those that
// are older than a day to the first of each day, by UTC. It returns how many it has deleted.
func Prune(ctx context.Context, in place.Place, now time.Time, keepDays int) (deleted int, err error) {
	names, err := list(ctx, in)
	if err != nil {
		return 0, err
	}
	for _, name := range expired(names, now, keepDays) {
		if err := in.Remove(ctx, name); err != nil {
			return deleted, fmt.Errorf("delete %s in %s: %w", name, in, err)
		}
		deleted++
	}
	return deleted, nil
}

// expired returns those of the sorted names that Prune deletes.
func expired(names []string, now time.Time, keepDays int) (old []string) {
	oldest, dayAgo := now.UTC().AddDate(0, 0, -keepDays), now.Add(-24*time.Hour)
	keptDay := ""
	for _, name := range names {
		t, _ := timeOf(name)
		if day := t.Format(time.DateOnly); t.Before(oldest) || t.Before(dayAgo) && day == keptDay {
			old = append(old, name)
		} else {
			keptDay = day
		}
	}
	return old
}
