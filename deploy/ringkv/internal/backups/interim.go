package backups

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// This file saves interim files, and replaces them. The change file of a backup begins where that of the last backup ends, and
// the interim files within it are then deleted:
//
//	interim files       ├─┼─┼─┼─┼─┼─┼─┼─┤           the one that crosses 11:00 goes with the next backup
//	the backup's file   ├────────────┤
//	                  10:00        11:00
//
// But the interim files may have what the history has lost: its first minutes, an erased or dropped value, or the owners
// before a move. Then they stay, and the backup's file begins at their end.

// An Interim is the result of SaveInterim.
type Interim struct {
	SavedChanges
	// LacksBase says that the place has no backup to which the latest changes can be applied, so one has to be made.
	LacksBase bool
}

// SaveInterim stores the changes since the cluster's last change file or backup in a place. After an error, the call may be
// repeated.
func SaveInterim(ctx context.Context, in blobstore.Place, to Recipients, from ChangeSource) (result Interim, _ error) {
	d := newChangeDraft(in, to, from, nil)
	defer d.Close()
	all, err := listRecent(ctx, in, d.label.To.Add(-time.Second))
	if err := explainListError(err); err != nil {
		return result, err
	}
	all = slices.DeleteFunc(all, func(b stored) bool { return b.time.After(d.label.To) })
	result.LacksBase = true
	if len(all) == 0 {
		return result, nil
	}
	base := all[len(all)-1]
	isOwn, err := d.isOwn(ctx, base)
	if err != nil || !isOwn {
		return result, err
	}
	files, err := listChanges(ctx, in, base.time, time.Time{})
	if err != nil {
		return result, err
	}
	p, err := d.findPrevious(ctx, files)
	if err != nil {
		return result, err
	}
	if !p.end.IsZero() { // otherwise the backup is of this very second
		if err := d.draftAfter(ctx, p); err != nil {
			return result, err
		}
		if err := d.store(ctx); err != nil {
			return result, err
		}
	}
	files = slices.DeleteFunc(files, func(f changeFile) bool { return f.to.After(d.label.To) })
	files = append(files, d.earlier...)
	if d.File.Name != "" {
		files = append(files, d.file())
	}
	c := chain{files: chainOf(files)}
	result.SavedChanges = d.SavedChanges
	result.LacksBase = c.reach(base.time).Before(d.label.To)
	return result, nil
}

// CountDeadEnds counts a cluster's backups of the hour before about.Time, except those from which change files lead to a next
// one of its own. They add up if its history is always too short, or if another cluster uses the place, too.
func CountDeadEnds(ctx context.Context, in blobstore.Place, about Manifest) (n int, _ error) {
	hourAgo := about.Time.Add(-time.Hour)
	all, err := listRecent(ctx, in, hourAgo)
	all = slices.DeleteFunc(all, func(b stored) bool { return !b.time.After(hourAgo) || b.time.After(about.Time) })
	if len(all) == 0 {
		return 0, explainListError(err)
	}
	files, err := listChanges(ctx, in, all[0].time, time.Time{})
	if err != nil {
		return 0, err
	}
	c, d := chain{files: chainOf(files)}, newChangeDraft(in, nil, ChangeSource{About: about}, nil)
	var next time.Time // of the following backup; zero if that isn't the cluster's
	for _, b := range slices.Backward(all) {
		isOwn, err := d.isOwn(ctx, b)
		if err != nil {
			return 0, err
		}
		if !isOwn {
			next = time.Time{}
			continue
		}
		if next.IsZero() || c.reach(b.time).Before(next) {
			n++
		}
		next = b.time
	}
	return n, nil
}

// isReplaced reports whether the place has the change file of a backup that contains the draft's interval.
func (d *ChangeDraft) isReplaced(ctx context.Context) bool {
	files, _ := listChanges(ctx, d.place, d.label.From, time.Time{}) // without the list, nothing is known to replace it
	return slices.Contains(replaced(append(files, d.file())), d.file())
}

// draftInterval writes the change file of a backup.
func (d *ChangeDraft) draftInterval(ctx context.Context) (err error) {
	d.listed, err = listChanges(ctx, d.place, time.Time{}, time.Time{})
	if err != nil {
		return explainListError(err)
	}
	p, err := d.findPrevious(ctx, slices.DeleteFunc(slices.Clone(d.listed), func(f changeFile) bool { return f.isInterim }))
	if err != nil || p.end.IsZero() {
		return err
	}
	if err := d.findInterims(ctx, p.from); err != nil {
		return err
	}
	hasOtherScope := func(f previous) bool {
		if f.label.Format == 0 { // the file can't be read
			return parseOwners(d.source.About.Folders).hasMoveAfter(f.file.from)
		}
		return f.label.Scope != d.label.Scope
	}
	if slices.ContainsFunc(d.interims, hasOtherScope) {
		return d.keepInterims(ctx)
	}
	if err := d.draftAfter(ctx, p); err != nil {
		return err
	}
	beginsEarlier := func(f previous) bool { return f.file.from.Before(d.From) }
	isCutShort := d.From.After(p.from) && slices.ContainsFunc(d.interims, beginsEarlier)
	if isCutShort || d.lacksInterimValue {
		return d.keepInterims(ctx)
	}
	return nil
}

// findInterims finds the cluster's interim files that end between a time and the draft's end.
func (d *ChangeDraft) findInterims(ctx context.Context, after time.Time) error {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(concurrency)
	found := make([]previous, len(d.listed))
	for i, f := range d.listed {
		if f.isInterim && f.to.After(after) && !f.to.After(d.label.To) {
			reads.Go(func() (err error) {
				found[i], err = d.asPrevious(ctx, f)
				return err
			})
		}
	}
	err := reads.Wait()
	d.interims = slices.DeleteFunc(found, func(p previous) bool { return p.end.IsZero() })
	return err
}

// lastInterim returns the last of the interim files that the draft would replace. It is zero if there is none.
func (d *ChangeDraft) lastInterim() previous {
	if len(d.interims) == 0 {
		return previous{}
	}
	return d.interims[len(d.interims)-1]
}

// keepInterims writes the file once more, so that it continues the interim files.
func (d *ChangeDraft) keepInterims(ctx context.Context) error {
	last := d.lastInterim()
	d.interims = nil
	if last.end.Equal(d.label.To) { // the next backup's file continues this one, so it mustn't be empty
		last = previous{from: last.end.Add(-time.Second), end: last.end.Add(-time.Second)}
	}
	return d.draftAfter(ctx, last)
}

// replaced returns the interim files whose whole interval is in the change files of backups.
func replaced(files []changeFile) (interims []changeFile) {
	c := chain{files: chainOf(slices.DeleteFunc(slices.Clone(files), func(f changeFile) bool { return f.isInterim }))}
	for _, f := range files {
		if !f.isInterim {
			continue
		}
		i := c.fileAt(f.from)
		for i >= 0 && c.files[i].to.Before(f.to) && i+1 < len(c.files) && !c.hasGapBefore(i+1) {
			i++
		}
		if i >= 0 && !c.files[i].to.Before(f.to) {
			interims = append(interims, f)
		}
	}
	return interims
}

// RemoveInterims deletes the cluster's interim files that the published file, or an earlier one, has replaced.
func (d *ChangeDraft) RemoveInterims(ctx context.Context) (deleted int, _ error) {
	if d.File.Name == "" {
		return 0, nil
	}
	// A later file may be of a run that is still verifying it, or of a clock that was ahead.
	files := slices.DeleteFunc(slices.Clone(d.listed), func(f changeFile) bool { return f.to.After(d.label.To) })
	removals, ctx := errgroup.WithContext(ctx)
	removals.SetLimit(concurrency)
	var n atomic.Int64
	for _, f := range replaced(append(files, d.file())) {
		if ctx.Err() != nil {
			break
		}
		removals.Go(func() error {
			label, err := f.readLabel(ctx, d.place)
			if err == nil && !d.label.origin().mayHaveMade(label.origin(), f.to) {
				return nil
			}
			if err := d.place.Remove(ctx, f.name); err != nil {
				return fmt.Errorf("delete %s in %s: %w", f.name, d.place, err)
			}
			n.Add(1)
			return nil
		})
	}
	err := removals.Wait()
	return int(n.Load()), err
}
