package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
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

// list returns the names of the backups in a place, oldest first.
func list(ctx context.Context, in place.Place) (names []string, err error) {
	err = in.List(ctx, func(name string) {
		if _, ok := timeOf(name); ok {
			names = append(names, name)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", in, err)
	}
	slices.Sort(names)
	return names, nil
}

// SplitName splits PLACE/NAME. A local file may have any name. If location is only a place, name is empty.
func SplitName(location string) (where, name string) {
	where, name = path.Split(location)
	if _, ok := timeOf(name); !ok {
		if info, err := os.Stat(location); err != nil || info.IsDir() {
			return location, ""
		}
	}
	if where == "" {
		where = "."
	}
	return where, name
}

// Newest returns the name of the newest backup in a place, whether it is whole or not.
func Newest(ctx context.Context, in place.Place) (string, error) {
	names, err := list(ctx, in)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%w: name the place that ringkv backup was given", err)
	} else if err != nil {
		return "", err
	} else if len(names) == 0 {
		return "", fmt.Errorf("there is no backup in %s: name the place that ringkv backup was given", in)
	}
	return names[len(names)-1], nil
}
