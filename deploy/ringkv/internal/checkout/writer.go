package checkout

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"ringkv/hashring/base/keyname"
)

// A Writer turns the keys of a folder into the files from which Open makes the same keys. Close it after use.
//
// It creates each file and directory exclusively. So the file system decides which names are the same, as by letter
// case or Unicode form, and no key's file replaces another's.
type Writer struct {
	dir    string
	folder string
	root   writableDir     // nil until the first key
	dirs   map[string]bool // the directories that the Writer has created, as their keys spell them
	// created has the files and directories that the Writer has created directly in dir.
	created []string
	markers []string // the directories of the keys that end in a slash
}

// A writableDir is the part of os.Root that a Writer uses.
type writableDir interface {
	Mkdir(name string, perm fs.FileMode) error
	OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error)
	Close() error
}

// A NameError says why one key can't be a file. The Writer still takes other keys.
type NameError string

// Error implements error.
func (e NameError) Error() string { return string(e) }

// NewWriter fails unless dir is empty or doesn't exist. Only the first key creates it.
func NewWriter(dir, folder string) (*Writer, error) {
	f, err := os.Open(dir + "/") // with the slash, a named pipe fails instead of blocking
	if err == nil {
		defer func() { _ = f.Close() }() // nothing was written
		_, err = f.Readdirnames(1)
	}
	switch {
	case err == nil:
		return nil, fmt.Errorf("the directory %q isn't empty: name a new or an empty one", dir)
	case err != io.EOF && !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("open the directory %q: %w", dir, cause(err))
	}
	return &Writer{dir: dir, folder: folder, dirs: map[string]bool{}}, nil
}

// Close releases the directory.
func (w *Writer) Close() {
	if w.root != nil {
		_ = w.root.Close() // each file is closed already
	}
}

// Write creates the file of a key, or its directory if the key ends in a slash.
func (w *Writer) Write(key string, value []byte) error {
	name, err := w.nameOf(key)
	if err != nil {
		return err
	}
	if err := w.open(); err != nil {
		return fmt.Errorf("create the directory %q: %w", w.dir, cause(err))
	}
	if err := w.createParents(name); err != nil {
		return err
	}
	if strings.HasSuffix(key, "/") {
		if len(value) > 0 {
			return NameError("it ends in a slash, and a directory can't hold its value")
		}
		w.markers = append(w.markers, name)
		return nil
	}
	return w.createFile(name, value)
}

func (w *Writer) createFile(name string, value []byte) error {
	f, err := w.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return explainCreation(name, err)
	}
	w.noteCreated(name)
	_, err = f.Write(value)
	if err = cmp.Or(err, f.Close()); err != nil {
		return fmt.Errorf("write the file %q: %w", name, cause(err))
	}
	return nil
}

func (w *Writer) noteCreated(name string) {
	if !strings.Contains(name, "/") {
		w.created = append(w.created, name)
	}
}

// Discard removes all that the Writer has created in its directory.
func (w *Writer) Discard() error {
	for _, name := range w.created {
		if err := os.RemoveAll(w.dir + "/" + name); err != nil {
			return err
		}
	}
	return nil
}

// nameOf returns the path of a key within the directory. It is empty for the folder's own key.
func (w *Writer) nameOf(key string) (string, error) {
	name, inFolder := strings.CutPrefix(key, w.folder)
	_, notLocal := filepath.Localize(strings.TrimSuffix(name, "/"))
	switch {
	case !inFolder:
		return "", NameError("it isn't in the folder")
	case name == "":
	case notLocal != nil || keyname.CheckPath(key) != nil:
		return "", NameError(`its name has a control character, or a part that is empty, "." or ".."`)
	case isDotted(name): // a key such as .git/config could also make Git run commands
		return "", NameError("it is named like a dot file, which apply ignores")
	}
	return name, nil
}

func (w *Writer) open() error {
	if w.root != nil {
		return nil
	}
	if err := os.MkdirAll(w.dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(w.dir)
	if err == nil {
		w.root = root
	}
	return err
}

// createParents creates a directory for each slash of a name.
func (w *Writer) createParents(name string) error {
	for i, r := range name {
		if r != '/' || w.dirs[name[:i]] {
			continue
		}
		if err := w.root.Mkdir(name[:i], 0o700); err != nil {
			return explainCreation(name[:i], err)
		}
		w.dirs[name[:i]] = true
		w.noteCreated(name[:i])
	}
	return nil
}

// explainCreation returns a NameError if the creation of a file or a directory has failed because of its name.
func explainCreation(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrExist):
		return NameError(fmt.Sprintf("another key has taken the name %q, or one that this file system treats as the same", name))
	case errors.Is(err, syscall.ENAMETOOLONG), errors.Is(err, syscall.EILSEQ), errors.Is(err, syscall.EINVAL):
		return NameError("the file system rejects its name: " + cause(err).Error())
	}
	return fmt.Errorf("create %q: %w", name, cause(err))
}
