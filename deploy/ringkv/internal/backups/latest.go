package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"ringkv/hashring/protocol/record"
)

// This file finds the latest state in a place: that at the end of the change files which follow the newest backup.

// LatestTime returns the end of the last change file. It is zero if none ends after the backup that Choose has taken.
func LatestTime(ctx context.Context, from Source) (time.Time, error) {
	made, isBackup := timeOf(from.Name)
	if !isBackup {
		return time.Time{}, nil
	}
	files, err := listChanges(ctx, from.Place, made, time.Time{})
	if errors.Is(err, fs.ErrPermission) { // PLACE is the address of one object
		return time.Time{}, nil
	}
	c := &chain{from: from, files: chainOf(files)}
	if err != nil || len(c.files) == 0 || !c.files[len(c.files)-1].to.After(made) {
		return time.Time{}, err
	}
	reached := c.reach(made)
	for i, f := range c.files {
		if !f.from.After(reached) {
			continue
		}
		gap := fmt.Errorf("%s has no changes between %s and %s", from.Place, formatTime(reached), formatTime(f.from))
		if i > 0 {
			gap = c.explainGap(ctx, i)
		}
		return time.Time{}, fmt.Errorf("%w. So the latest changes have no backup to be applied to. For the last state before "+
			"that gap, add -at %s. ringkv log -from shows the changes after it", gap, formatTime(reached))
	}
	return reached, nil
}

// FetchLatest is FetchAt for the time from LatestTime. But the Copy also has the folders whose changes weren't saved.
func FetchLatest(ctx context.Context, from Source, at record.Version, prefix string) (*Copy, error) {
	found, err := FetchAt(ctx, from, at, prefix)
	if err != nil {
		return nil, err
	}
	found.AsInBackup = found.Excluded
	found.Excluded = nil
	return found, nil
}
