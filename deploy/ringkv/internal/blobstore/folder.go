package blobstore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	partPrefix = ".part-" // begins the name of a file that is being written
	// abandonedAfter is the time without a write after which a part's writer is taken for dead.
	abandonedAfter = 24 * time.Hour
)

// A folder is a directory, which the first Put creates.
type folder string

func (f folder) String() string { return string(f) }

func (f folder) path(name string) string { return filepath.Join(string(f), name) }

// Put also removes the parts that killed programs have left, once it has succeeded or has run out of space.
func (f folder) Put(ctx context.Context, name string, content *io.SectionReader) error {
	if err := makeDir(filepath.Clean(string(f))); err != nil {
		return err
	}
	part, err := os.CreateTemp(string(f), partPrefix) // only its owner can read it
	if err != nil {
		return err
	}
	if _, err = io.Copy(part, content); err == nil {
		err = part.Sync()
	}
	if err = errors.Join(err, part.Close()); err == nil {
		err = renameToNew(part.Name(), f.path(name))
	}
	_ = os.Remove(part.Name()) // if it stays, a later Put removes it
	if err == nil || IsFull(err) {
		f.removeAbandoned(ctx)
	}
	if err != nil {
		return err
	}
	return syncDir(string(f))
}

// renameToNew gives a file a name that must not be taken. The old name may remain.
func renameToNew(from, to string) error {
	err := os.Link(from, to) // unlike a rename, it never replaces
	if err == nil || errors.Is(err, fs.ErrExist) {
		return err
	}
	// Some file systems have no hard links.
	if _, err := os.Lstat(to); err == nil {
		return fs.ErrExist
	}
	return os.Rename(from, to)
}

// removeAbandoned ignores errors: a part that stays costs only space, and the next Put tries again.
func (f folder) removeAbandoned(ctx context.Context) {
	_ = f.List(ctx, Range{Prefix: partPrefix}, func(file File) bool {
		if !file.Modified.IsZero() && time.Since(file.Modified) > abandonedAfter {
			_ = os.Remove(f.path(file.Name))
		}
		return true
	})
}

// makeDir creates a directory and its parents, durably.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(parent)
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil // network file systems such as SMB can't sync a directory
	}
	return errors.Join(err, dir.Close())
}

func (f folder) Get(_ context.Context, name string) (io.ReadCloser, int64, error) {
	file, err := os.Open(f.path(name))
	if err != nil {
		return nil, 0, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return file, info.Size(), nil
}

func (f folder) List(_ context.Context, names Range, found func(File) bool) error {
	entries, err := os.ReadDir(string(f))
	for _, entry := range entries {
		if entry.IsDir() || !names.Has(entry.Name()) {
			continue
		}
		file := File{Name: entry.Name()} // if it can't be examined, reading it tells why
		if info, err := os.Stat(f.path(file.Name)); err == nil {
			file.Size, file.Modified = info.Size(), info.ModTime()
		}
		if !found(file) {
			break
		}
	}
	return err
}

func (f folder) Remove(_ context.Context, name string) error {
	if err := os.Remove(f.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
