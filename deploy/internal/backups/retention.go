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
	Kept    []Predecessor // backups that are too old, but the last ones of earlier clusters
}

// A Predecessor is one of the last backups of an earlier cluster.
type Predecessor struct {
	Name  string
	Until time.Time // the earliest time of its deletion; zero if only its size keeps it
}

// Prune deletes the backups that are more than keepDays days older than now, and thins out those that
// are older than a day to the first of each day, by UTC. newest is the backup that was just made.
func Prune(ctx context.Context, newest Source, now time.Time, keepDays int) (p Pruned, err error) {
	inv, err := newInventory(ctx, newest)
	if err != nil {
		return p, err
	}
	old, at := expired(inv.all, now, keepDays), inv.indexOf(newest.Name)
	if at < 0 { // the lists of some services lag
		b := &backup{stored: stored{name: newest.Name, time: now}}
		b.size, at, inv.all = inv.labelOf(ctx, b).size, len(inv.all), append(inv.all, b)
	}
	// As a rule, only the new backup and the old ones have to be opened.
	made := inv.all[at]
	// The value says whether to name the backup. A fallback for an unexpired backup stays without a remark.
	spared := map[*backup]bool{}
	if slices.ContainsFunc(old, func(b *backup) bool { return inv.isMuchLarger(ctx, b, made) }) {
		for _, found := range inv.larger(ctx, made) {
			for _, b := range found {
				spared[b] = spared[b] || slices.Contains(old, found[0])
			}
		}
	}
	var successors map[*backup]*backup
	if slices.ContainsFunc(old, func(b *backup) bool { return inv.labelOf(ctx, b).origin != inv.labelOf(ctx, made).origin }) {
		successors = inv.successors(ctx, made)
	}
	keptUntil := map[*backup]time.Time{}
	for b, next := range successors {
		since := next.time
		if next.modified.After(since) && next.modified.Before(now.AddDate(0, 0, 1)) { // the cluster's clock was behind
			since = next.modified
		}
		keptUntil[b] = since.AddDate(0, 0, keepDays)
		if _, isSpared := spared[next]; !isSpared && successors[next] == nil && now.Before(keptUntil[b]) {
			spared[next] = false // or the age would count from a later backup next time, and so on for ever
		}
	}
	if err := cmp.Or(ctx.Err(), inv.err); err != nil {
		return p, fmt.Errorf("%w. No backup was deleted, since it might be the last good one", err)
	}
	for _, b := range old {
		if isNamed, isSpared := spared[b]; isSpared {
			if isNamed {
				p.Spared = append(p.Spared, b.name)
			}
		} else if until := keptUntil[b]; now.Before(until) {
			p.Kept = append(p.Kept, Predecessor{b.name, until})
		} else if !until.IsZero() && inv.isLarger(ctx, b, made) { // all clocks may have been behind
			p.Kept = append(p.Kept, Predecessor{Name: b.name})
		} else if err := newest.Place.Remove(ctx, b.name); err != nil {
			return p, fmt.Errorf("delete %s in %s: %w", b.name, newest.Place, err)
		} else {
			p.Deleted++
		}
	}
	return p, nil
}

// successors maps the last backups of earlier clusters to the next backup of a later one. Their age counts from that,
// since the outage may have lasted longer than keepDays.
func (inv *inventory) successors(ctx context.Context, newest *backup) map[*backup]*backup {
	successors := map[*backup]*backup{}
	for _, s := range inv.byCluster(ctx, newest)[1:] {
		later := inv.all[slices.Index(inv.all, s.backups[len(s.backups)-1])+1:]
		next := later[slices.IndexFunc(later, func(b *backup) bool { return b.label != label{} || b == newest })]
		for _, b := range slices.Concat(inv.lastOf(ctx, s)...) {
			successors[b] = cmp.Or(successors[b], next)
		}
	}
	return successors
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
