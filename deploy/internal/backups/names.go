package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"ringkv/deploy/internal/place"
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
}

// list returns the backups in a place, oldest first.
func list(ctx context.Context, in place.Place) (all []stored, err error) {
	err = in.List(ctx, func(name string, size int64) {
		if _, ok := timeOf(name); ok {
			all = append(all, stored{name, size})
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", in, err)
	}
	slices.SortFunc(all, func(a, b stored) int { return strings.Compare(a.name, b.name) })
	return all, nil
}

// SplitName splits PLACE/NAME. A local file may have any name. If location may be only a place, name is empty:
// see Source.Choose.
func SplitName(location string) (where, name string) {
	where, name = path.Split(location)
	if _, ok := timeOf(name); !ok && !place.IsLocalFile(location) {
		return location, ""
	}
	if where == "" {
		where = "."
	}
	return where, name
}

// Choose sets the name of a source that has none: that of the newest backup in its place. If no backup is found
// there, and the place is the path of an object in S3, the source becomes that object. For doubt, see Newest.
func (s *Source) Choose(ctx context.Context, now time.Time) (doubt string, err error) {
	s.Name, doubt, err = Newest(ctx, s.Place, now)
	if errors.Is(err, errNoBackup) || errors.Is(err, fs.ErrPermission) {
		if in, name, ok := place.AsObject(ctx, s.Place); ok {
			s.Place, s.Name, err = in, name, nil
		}
	}
	return doubt, err
}

var errNoBackup = errors.New("there is no backup")

// noBackupIn returns the error for a place that has no file with a backup's name.
func noBackupIn(in place.Place) error {
	deleted := ""
	if place.InS3(in) {
		deleted = ". In a bucket with versioning or Object Lock, deleted backups may remain as old versions: " +
			"aws s3api list-object-versions shows them, and get-object --version-id fetches one"
	}
	return fmt.Errorf("%w in %s: name the place that ringkv backup was given, or a renamed file as PLACE/NAME%s",
		errNoBackup, in, deleted)
}

// Newest returns the name of the newest backup in a place, whether it is whole or not. doubt says why another
// one may be meant, and is empty if nothing suggests that.
func Newest(ctx context.Context, in place.Place, now time.Time) (name, doubt string, err error) {
	all, err := list(ctx, in)
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", fmt.Errorf("%w: name the place that ringkv backup was given", err)
	} else if err != nil {
		return "", "", err
	} else if len(all) == 0 {
		return "", "", noBackupIn(in)
	}
	name = all[len(all)-1].name
	return name, doubtOf(ctx, in, all, now), nil
}
