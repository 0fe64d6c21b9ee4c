package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

const (
	nameLayout      = "ringkv-20060102T150405Z.jsonl.gz" // names sort as their times do
	encryptedSuffix = ".age"
)

func nameAt(t time.Time, encrypted bool) string {
	if encrypted {
		return t.UTC().Format(nameLayout) + encryptedSuffix
	}
	return t.UTC().Format(nameLayout)
}

// timeOf returns the time in a backup's name. ok is false for the name of any other file.
func timeOf(name string) (t time.Time, ok bool) {
	plain := strings.TrimSuffix(name, encryptedSuffix)
	t, err := time.Parse(nameLayout, plain)
	return t, err == nil && nameAt(t, false) == plain // Parse also takes fractions of a second
}

// A stored is a backup as a place lists it.
type stored struct {
	name string
	size int64
	time time.Time // the time in the name, which is by the cluster's clock
}

// list returns the backups in a place, oldest first.
func list(ctx context.Context, in blobstore.Place) ([]stored, error) {
	all, _, err := listAll(ctx, in)
	return all, err
}

// listAll is list, and also returns the change files, in the order of their ends.
func listAll(ctx context.Context, in blobstore.Place) (all []stored, changes []changeFile, err error) {
	err = in.List(ctx, func(f blobstore.File) {
		if t, ok := timeOf(f.Name); ok {
			all = append(all, stored{f.Name, f.Size, t})
		} else if file, ok := parseChangeFile(f.Name); ok {
			changes = append(changes, file)
		}
	})
	if err != nil {
		return nil, nil, fmt.Errorf("list %s: %w", in, err)
	}
	slices.SortFunc(all, func(a, b stored) int { return strings.Compare(a.name, b.name) })
	slices.SortFunc(changes, func(a, b changeFile) int { return cmp.Or(a.to.Compare(b.to), a.from.Compare(b.from)) })
	return all, changes, nil
}

// SplitName splits PLACE/NAME. A local file may have any name. If location may be only a place, name is empty:
// see Source.Choose.
func SplitName(location string) (where, name string) {
	where, name = path.Split(location)
	if _, ok := timeOf(name); !ok && !blobstore.IsLocalFile(location) {
		return location, ""
	}
	if where == "" {
		where = "."
	}
	return where, name
}

// Choose sets the name of a source that has none: that of the newest backup in its place, whether it is whole or not.
// If no backup is found there, and the place is the path of an object in S3, the source becomes that object.
func (s *Source) Choose(ctx context.Context) error {
	all, err := list(ctx, s.Place)
	switch {
	case len(all) > 0:
		s.Name = all[len(all)-1].name
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: name the place that ringkv backup was given", err)
	case err != nil && !errors.Is(err, fs.ErrPermission):
		return err
	}
	if in, name, ok := blobstore.AsObject(ctx, s.Place); ok {
		s.Place, s.Name = in, name
		return nil
	}
	deleted := ""
	if blobstore.InS3(s.Place) {
		deleted = ". In a bucket with versioning or Object Lock, deleted backups may remain as old versions: " +
			"aws s3api list-object-versions shows them, and get-object --version-id fetches one"
	}
	return cmp.Or(err, fmt.Errorf("there is no backup in %s: name the place that ringkv backup was given, or a "+
		"renamed file as PLACE/NAME%s", s.Place, deleted))
}
