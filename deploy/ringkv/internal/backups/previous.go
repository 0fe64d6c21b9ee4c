package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// This file finds where a new change file begins. The place says so, and not the cluster, so a backup that has failed or has
// gone to another place leaves no gap.

// maxCandidates bounds the labels that are read in search of a cluster's last file, in a place that another has used.
const maxCandidates = 24

// A previous is what a new change file continues: a change file, or else the cluster's backups. It is zero for nothing.
type previous struct {
	file  changeFile  // zero for backups
	label changeLabel // zero if it can't be read
	// The new file begins at from, if the history reaches back so far. If that doesn't even reach end, there is a gap. The two
	// differ only for backups.
	from, end time.Time
}

// checksum returns the label's Previous for the new file. It has only the name if the file can't be read.
func (p previous) checksum(ctx context.Context, in blobstore.Place) (sum FileSum, _ error) {
	if p.file.name == "" {
		return FileSum{}, nil
	}
	err := p.file.read(ctx, in, func(content io.Reader) (err error) {
		sum, err = p.file.checksum(content)
		return err
	})
	if isInaccessible(err) {
		return FileSum{Name: p.file.name}, nil
	}
	return sum, err
}

// goesOnAfter reports whether an error of the log only means that the file after p has to begin later.
func (p previous) goesOnAfter(err error) (*TooOld, bool) {
	old, isTooOld := errors.AsType[*TooOld](err)
	mayCloseGap := isTooOld && old.Partial && old.Begins.After(p.end) // a node that hasn't responded may have the rest
	return old, isTooOld && !mayCloseGap
}

// explainListError returns nil for the error of a folder that the first backup will create.
func explainListError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrPermission): // S3 may allow only to put and get
		return fmt.Errorf("the last backup can't be found: %w", err)
	}
	return err
}

// asPrevious returns a file as a previous. That is zero if the file is of another cluster, or altered, so that the new file
// takes its place. A file that can't be read is judged by its name.
func (d *ChangeDraft) asPrevious(ctx context.Context, f changeFile) (previous, error) {
	label, err := f.readLabel(ctx, d.place)
	if _, isAltered := errors.AsType[*alteredError](err); isAltered {
		return previous{}, nil
	} else if err != nil && !isInaccessible(err) {
		return previous{}, err
	}
	if !d.label.origin().mayHaveMade(label.origin(), f.to) {
		return previous{}, nil
	}
	return previous{file: f, label: label, from: f.to, end: f.to}, nil
}

// isOwn reports whether a backup is of the draft's cluster. One that can't be read is judged by its name.
func (d *ChangeDraft) isOwn(ctx context.Context, b stored) (bool, error) {
	label, err := readLabel(ctx, d.place, b.name)
	if err != nil && !isInaccessible(err) {
		return false, &readError{Source{Place: d.place, Name: b.name}, err}
	}
	return (err != nil || label.keys > 0) && d.label.origin().mayHaveMade(label.origin, b.time), nil
}

// findPrevious returns the cluster's last file that ends before the draft does, or else its backups before that time. It
// goes back to the earliest of those, since the others may have failed to save their changes.
func (d *ChangeDraft) findPrevious(ctx context.Context, files []changeFile) (p previous, _ error) {
	files = slices.DeleteFunc(slices.Clone(files), func(f changeFile) bool { return !f.to.Before(d.label.To) })
	for _, f := range slices.Backward(files[max(0, len(files)-maxCandidates):]) {
		if p, err := d.asPrevious(ctx, f); err != nil || !p.end.IsZero() {
			return p, err
		}
	}
	all, err := list(ctx, d.place)
	if err != nil {
		return previous{}, err
	}
	all = slices.DeleteFunc(all, func(b stored) bool { return !b.time.Before(d.label.To) })
	for _, b := range slices.Backward(all[max(0, len(all)-maxCandidates):]) {
		isOwn, err := d.isOwn(ctx, b)
		if err != nil {
			return previous{}, err
		}
		if isOwn {
			p.from = b.time
			p.end = cmp.Or(p.end, b.time)
		}
	}
	return p, nil
}
