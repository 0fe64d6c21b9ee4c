package backups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// Pruned is what Prune has done.
type Pruned struct {
	Deleted, DeletedChanges int // backups, and change files
	// These backups are too old, but much larger than the new one, or the last good ones of earlier clusters.
	Larger, Predecessors []Spared
}

// Spared is a backup that Prune has kept in spite of its age.
type Spared struct {
	Name      string
	Fallbacks int // earlier backups that stay with it, since it can't be verified
}

// String implements fmt.Stringer.
func (s Spared) String() string {
	if s.Fallbacks == 0 {
		return s.Name
	}
	return fmt.Sprintf("%s (and %d before it, since it can't be verified)", s.Name, s.Fallbacks)
}

// Prune deletes the backups that are more than keepDays days older than now, and thins out those that
// are older than a day to the first of each day, by UTC. newest is the backup that was just made. Change files aren't
// thinned, and go once all their changes are that old. What a later time needs for its restore stays: see bases.go.
//
// The last good backup of an earlier cluster stays at any age: no clock tells how long ago that cluster was lost.
func Prune(ctx context.Context, newest Source, now time.Time, keepDays int) (p Pruned, err error) {
	inv, err := newInventory(ctx, newest)
	if err != nil {
		return p, err
	}
	at := inv.indexOf(newest.Name)
	if at < 0 { // the lists of some services lag
		b := &backup{name: newest.Name, time: now}
		b.size, at, inv.all = inv.labelOf(ctx, b).size, len(inv.all), append(inv.all, b)
	}
	old, oldChanges, err := inv.expired(ctx, now, keepDays)
	if err != nil {
		return p, err
	}
	spared := map[*backup]bool{}
	p = inv.spareBeside(ctx, inv.all[at], old, spared)
	p.Deleted, err = inv.remove(ctx, old, spared)
	if err != nil {
		return Pruned{Deleted: p.Deleted}, err
	}
	p.DeletedChanges, err = removeChanges(ctx, newest.Place, oldChanges)
	return p, err
}

// FreeSpace is Prune for a place that has had no space for a draft, which may be nil or unfinished. It keeps what Prune
// would keep beside that draft. Since the next attempt may fail too, it also keeps the newest whole backup at any age,
// and what Prune keeps beside that.
func FreeSpace(ctx context.Context, in blobstore.Place, failed *Draft, now time.Time, keepDays int) (deleted int, _ error) {
	inv, err := newInventory(ctx, Source{Place: in})
	if err != nil {
		return 0, err
	}
	old, oldChanges, err := inv.expired(ctx, now, keepDays)
	if err != nil {
		return 0, err
	}
	deleted, err = removeChanges(ctx, in, oldChanges)
	if err != nil || len(old) == 0 {
		return deleted, err
	}
	spared := map[*backup]bool{}
	for _, b := range inv.lastGood(ctx, inv.all, func(*backup) bool { return true }) {
		spared[b] = true
		inv.spareBeside(ctx, b, old, spared)
	}
	if failed != nil && failed.label.keys > 0 {
		b := &backup{time: now, size: failed.label.size, label: failed.label, keys: failed.keys,
			isOpened: true, isParsed: true}
		inv.all = append(inv.all, b)
		inv.spareBeside(ctx, b, old, spared)
	}
	removed, err := inv.remove(ctx, old, spared)
	return deleted + removed, err
}

// spareBeside adds to spared the backups that have to stay if made is the newest, and names those that are old. As a
// rule, only made and the old ones have to be opened.
func (inv *inventory) spareBeside(ctx context.Context, made *backup, old []*backup, spared map[*backup]bool) (p Pruned) {
	spare := func(lastGood [][]*backup) (named []Spared) {
		for _, found := range lastGood {
			if !spared[found[0]] && slices.Contains(old, found[0]) { // a fallback for an unexpired one needs no remark
				named = append(named, Spared{found[0].name, len(found) - 1})
			}
			for _, b := range found {
				spared[b] = true
			}
		}
		return named
	}
	if slices.ContainsFunc(old, func(b *backup) bool { return inv.isMuchLarger(ctx, b, made) }) {
		p.Larger = spare(inv.larger(ctx, made))
	}
	witnesses := old
	if len(old) > 0 && inv.labelOf(ctx, made).origin == (origin{}) { // one in between may know more of the cluster
		witnesses = inv.all
	}
	if slices.ContainsFunc(witnesses, func(b *backup) bool { return inv.labelOf(ctx, b).origin != inv.labelOf(ctx, made).origin }) {
		for _, s := range inv.byCluster(ctx, made)[1:] {
			p.Predecessors = append(p.Predecessors, spare(inv.lastOf(ctx, s))...)
		}
	}
	return p
}

// remove deletes the old backups that aren't spared.
func (inv *inventory) remove(ctx context.Context, old []*backup, spared map[*backup]bool) (deleted int, _ error) {
	if err := cmp.Or(ctx.Err(), inv.err); err != nil {
		return 0, fmt.Errorf("%w. No backup was deleted, since it might be the last good one", err)
	}
	for _, b := range old {
		if spared[b] {
			continue
		} else if err := inv.from.Place.Remove(ctx, b.name); err != nil {
			return deleted, fmt.Errorf("delete %s in %s: %w", b.name, inv.from.Place, err)
		}
		deleted++
	}
	return deleted, nil
}

// removeChanges deletes change files in their order, so that an interruption leaves no gap.
func removeChanges(ctx context.Context, in blobstore.Place, files []changeFile) (deleted int, _ error) {
	for i, f := range files {
		if err := in.Remove(ctx, f.name); err != nil {
			return i, fmt.Errorf("delete %s in %s: %w", f.name, in, err)
		}
	}
	return len(files), nil
}

// expired returns the backups and the change files that are too old to keep.
func (inv *inventory) expired(ctx context.Context, now time.Time, keepDays int) (old []*backup, oldChanges []changeFile, _ error) {
	files, err := listChanges(ctx, inv.from.Place, time.Time{}, time.Time{})
	if err != nil {
		return nil, nil, err
	}
	oldest, dayAgo := now.UTC().AddDate(0, 0, -keepDays), now.Add(-24*time.Hour)
	bases := newBases(inv, files, oldest)
	keptDay := ""
	neededAfter := oldest // the change files that end after this time lead from a base to a time that hasn't expired
	for i, b := range inv.all {
		day := b.time.Format(time.DateOnly)
		switch isThinned := b.time.Before(dayAgo) && day == keptDay; {
		case !b.time.Before(oldest) && !isThinned:
			keptDay = day
		case !bases.isNeeded(ctx, i):
			old = append(old, b)
		case b.time.Before(neededAfter):
			neededAfter = b.time
		}
	}
	return old, slices.DeleteFunc(files, func(f changeFile) bool { return !f.to.Before(oldest) || f.to.After(neededAfter) }), nil
}
