package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

const (
	backupPrefix    = "ringkv-"
	nameLayout      = backupPrefix + "20060102T150405Z.jsonl.gz" // names sort as their times do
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

// SplitName splits PLACE/NAME. A local file may have any name. If location may be only a place, name is empty:
// see Source.Choose.
func SplitName(location string) (where, name string) {
	where, name = path.Split(location)
	if _, ok := timeOf(name); !ok && !blobstore.IsLocalFile(location) {
		return location, ""
	}
	return cmp.Or(where, "."), name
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
