package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// Pruned is what Prune has done.
type Pruned struct {
	Deleted int
	Spared  []string      // backups that are too old, but much larger than the new one
	Kept    []Predecessor // those that are too old, too
}

// A Predecessor is the last backup of an earlier cluster.
type Predecessor struct {
	Name  string
	Until time.Time // when it may be deleted
}

// Prune deletes the backups that are more than keepDays days older than now, and thins out those that
// are older than a day to the first of each day, by UTC. newest is the backup that was just made, and about its manifest.
// The age of an earlier cluster's last backup counts from its successor's first one.
func Prune(ctx context.Context, newest Source, about Manifest, now time.Time, keepDays int) (p Pruned, err error) {
	inv, err := newInventory(ctx, newest)
	if err != nil {
		return p, err
	}
	old, at := expired(inv.all, now, keepDays), inv.indexOf(newest.Name)
	if at < 0 { // the lists of some services lag
		b := &backup{stored: stored{name: newest.Name, time: about.Time}}
		inv.keysOf(ctx, b)
		b.size, at, inv.all = b.label.size, len(inv.all), append(inv.all, b)
	}
	var lastGood []*backup
	for _, b := range slices.Backward(old) { // as a rule, no other backup has to be opened
		if inv.isMuchLarger(ctx, b, inv.all[at]) {
			lastGood = inv.larger(ctx, at)
			break
		}
	}
	keptUntil := map[*backup]time.Time{}
	for len(old) > 0 && now.Before(about.FirstBackup.AddDate(0, 0, keepDays)) { // a cluster may be lost twice in a row
		b := inv.predecessor(ctx, about)
		if b == nil || !keptUntil[b].IsZero() {
			break
		}
		keptUntil[b] = about.FirstBackup.AddDate(0, 0, keepDays)
		about = Manifest{Cluster: b.cluster, FirstBackup: time.Unix(b.label.firstBackup, 0).UTC()}
	}
	if err := cmp.Or(ctx.Err(), inv.err); err != nil {
		return p, fmt.Errorf("%w. No backup was deleted, since it might be the last good one", err)
	}
	for _, b := range old {
		if slices.Contains(lastGood, b) {
			p.Spared = append(p.Spared, b.name)
		} else if until, kept := keptUntil[b]; kept {
			p.Kept = append(p.Kept, Predecessor{b.name, until})
		} else if err := newest.Place.Remove(ctx, b.name); err != nil {
			return p, fmt.Errorf("delete %s in %s: %w", b.name, newest.Place, err)
		} else {
			p.Deleted++
		}
	}
	return p, nil
}

// expired returns the backups that are too old to keep.
func expired(all []*backup, now time.Time, keepDays int) (old []*backup) {
	oldest, dayAgo := now.UTC().AddDate(0, 0, -keepDays), now.Add(-24*time.Hour)
	keptDay := ""
	for _, b := range all {
		if day := b.time.Format(time.DateOnly); b.time.Before(oldest) || b.time.Before(dayAgo) && day == keptDay {
			old = append(old, b)
		} else {
			keptDay = day
		}
	}
	return old
}
