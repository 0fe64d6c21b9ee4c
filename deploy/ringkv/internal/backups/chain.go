package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
)

// This file says which times the change files of a place cover, and reads those files. Each has the checksum of the one
// before, and the last is vouched for by its backup:
//
//	changes 9:00-10:00 ◄── changes 10:00-11:00 ◄── (a gap) changes 11:40-12:00 ◄── backup of 12:00

// A chain has the change files of a place in the order of time, without overlaps.
type chain struct {
	from    Source // the place and the private keys; Name is ignored
	files   []changeFile
	backups []stored
}

// newChain lists a place. Files overlap if two backups have run at once, or if a clock was ahead.
func newChain(ctx context.Context, from Source) (*chain, error) {
	all, files, err := listAll(ctx, from.Place)
	c := &chain{from: from, backups: all}
	slices.SortFunc(files, func(a, b changeFile) int { return cmp.Or(b.from.Compare(a.from), b.to.Compare(a.to)) })
	for _, f := range files {
		if len(c.files) == 0 || !f.to.After(c.files[len(c.files)-1].from) {
			c.files = append(c.files, f)
		}
	}
	slices.Reverse(c.files)
	return c, err
}

// hasGapBefore reports whether file i doesn't begin where the one before ends.
func (c *chain) hasGapBefore(i int) bool { return i > 0 && !c.files[i-1].to.Equal(c.files[i].from) }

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

// A witness is a checksum that a file must have. It is zero if nothing vouches for the file.
type witness struct {
	FileSum
	source string // where the checksum comes from
}

// A link is a file of a chain, with what the next one says of it.
type link struct {
	changeFile
	witness witness
	// nextSince is where the log of the next file begins, if that continues this one. Otherwise it is zero.
	nextSince time.Time
}

// link returns file i. base is a backup that has been read already, and may be nil.
func (c *chain) link(ctx context.Context, i int, base *Copy) (link, error) {
	l := link{changeFile: c.files[i]}
	if i+1 < len(c.files) {
		next, err := c.files[i+1].readLabel(ctx, c.from.Place)
		_, isAltered := errors.AsType[*alteredError](err)
		switch {
		case isAltered: // the read of that next file reports the damage
		case err != nil:
			return l, err
		case next.Previous.Name == l.name:
			l.witness = witness{next.Previous, "the one in " + c.files[i+1].name}
		}
		if err == nil && !c.hasGapBefore(i+1) {
			l.nextSince = next.Since
		}
	}
	switch own := slices.IndexFunc(c.backups, func(b stored) bool { return b.time.Equal(l.to) }); {
	case l.witness.Name != "" || own < 0:
	case base != nil && base.Name == c.backups[own].name:
		l.witness = witness{base.About.Changes, "the one in " + base.Name}
	default:
		l.witness = c.witnessIn(ctx, c.backups[own])
	}
	return l, nil
}

// witnessIn returns what a backup says of its change file. It is zero if the backup can't be read.
func (c *chain) witnessIn(ctx context.Context, b stored) witness {
	found, _ := Check(ctx, Source{c.from.Place, b.name, c.from.Identities}, nil)
	return witness{found.About.Changes, "the one in " + b.name}
}

// eachSettled is changeFile.each. If the next file is read too, that decides which changes the last seconds had. But
// it may lack a value that was erased or dropped meanwhile, so do gets this file's values of that time as Unsettled.
func (l link) eachSettled(ctx context.Context, from Source, readsNext bool, do func(loggedChange, []byte) error) (changeHeader, error) {
	return l.each(ctx, from, l.witness, func(c loggedChange, line []byte) error {
		isRepeated := readsNext && !l.nextSince.IsZero() && c.Version.After(record.At(l.nextSince))
		c.Unsettled = isRepeated && !c.Version.After(record.At(l.to))
		if c.Unsettled && (c.isDeletion() || c.lacksValue()) {
			return nil
		}
		return do(c, line)
	})
}

// each calls do with each line of the file, if it has the checksum of the witness. Without a witness, damage may show
// only after the last call. A line is valid only during its call.
func (f changeFile) each(ctx context.Context, from Source, w witness, do func(loggedChange, []byte) error) (changeHeader, error) {
	var local output.TempBuffer // can't change between the check and the parsing
	defer local.Close()
	from.Name = f.name
	got, err := f.copyTo(ctx, from.Place, &local)
	if err != nil {
		return changeHeader{}, err
	} else if w.Name == f.name && w.SHA256 != got.SHA256 {
		return changeHeader{}, &alteredError{damageError{from, errors.New("its checksum differs from " + w.source)}}
	}
	file, err := local.Reader()
	if err != nil {
		return changeHeader{}, err
	}
	var doErr error // is no damage of the file
	header, err := f.parse(file, from.Identities, func(c loggedChange, line []byte) error {
		doErr = cmp.Or(context.Cause(ctx), do(c, line))
		return doErr
	})
	switch {
	case err == nil || doErr != nil:
		return header, doErr
	case errors.Is(err, errNoIdentity) || errors.Is(err, errWrongIdentity):
		return header, fmt.Errorf("%s %w", f.name, err)
	}
	return header, &alteredError{damageError{from, err}}
}

// removeExpiredChanges deletes the change files that end more than keepDays days before now, the oldest first.
func removeExpiredChanges(ctx context.Context, in blobstore.Place, files []changeFile, now time.Time, keepDays int) (deleted int, _ error) {
	for _, f := range files {
		if !f.to.Before(now.UTC().AddDate(0, 0, -keepDays)) {
			break
		}
		if err := in.Remove(ctx, f.name); err != nil {
			return deleted, fmt.Errorf("delete %s in %s: %w", f.name, in, err)
		}
		deleted++
	}
	return deleted, nil
}
