package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
)

// CheckPlain returns an error if a place must not get files without encryption, because its newest backup is encrypted, or
// the last change file after that. A place that may not be listed is judged by whether it has the cluster's last backup, whose
// name is lastName.
func CheckPlain(ctx context.Context, in blobstore.Place, lastName string, now time.Time) error {
	all, err := listRecent(ctx, in, now)
	newest := ""
	switch {
	case len(all) > 0:
		newest, err = newestSince(ctx, in, all[len(all)-1])
		if err != nil {
			return err
		}
	case errors.Is(err, fs.ErrPermission):
		if hasFile(ctx, in, lastName) {
			newest = lastName
		}
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if !strings.HasSuffix(newest, encryptedSuffix) {
		return nil
	}
	return fmt.Errorf("%s in %s is encrypted, so no plain file is stored there: add -encrypt-to with the keys of the "+
		"scheduled backups, or name another PLACE", newest, in)
}

// newestSince returns the name of the last change file if that ends after a plain backup, and otherwise the backup's name.
func newestSince(ctx context.Context, in blobstore.Place, b stored) (string, error) {
	if strings.HasSuffix(b.name, encryptedSuffix) {
		return b.name, nil
	}
	files, err := listChanges(ctx, in, b.time, time.Time{})
	if err != nil && !errors.Is(err, fs.ErrPermission) { // S3 may allow only lists of some names
		return "", err
	}
	if len(files) == 0 || !files[len(files)-1].to.After(b.time) {
		return b.name, nil
	}
	return files[len(files)-1].name, nil
}

// hasFile reports whether a place confirms that it has a backup.
func hasFile(ctx context.Context, in blobstore.Place, name string) bool {
	if _, isBackup := timeOf(name); !isBackup {
		return false
	}
	_, err := readLabel(ctx, in, name)
	return err == nil
}
