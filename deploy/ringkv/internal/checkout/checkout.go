// Package checkout compares a directory of files, such as a Git checkout, with a folder of keys, for
// ringkv apply. A Writer does the reverse, for ringkv export -dir. The package sends no requests and prints nothing.
//
//	Open     lists the files, and what Git ignores, has left out or has replaced
//	Compare  takes each key, and reads its file only if the sizes match
//	Plan     checks the limits of one step, and then reads the files that differ
//
// So memory grows with the number of files and the size of the plan, not with the size of the checkout.
// Start reading at Open.
package checkout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/keyname"
)

// A Checkout is a directory, and what is known of its difference from a folder. Close it after use.
type Checkout struct {
	// Progress counts the files that Open lists, and then those that Plan reads. It may be nil.
	Progress *output.Progress

	root   *os.Root
	dir    string          // absolute, without symbolic links
	folder string          // the key prefix that the files are published under
	files  map[string]file // the files by their keys; Compare removes those whose key exists
	dirs   map[string]bool // the folder and its subfolders that are directories

	// leftOut has the keys and folders, without their slash, whose files Git has left out. standIns has the keys
	// whose files, by Git's index, don't have their content. Both say why.
	leftOut, standIns map[string]string
	notArchived       []attribute // the export-ignore patterns, which mean nothing in a work tree
	isWorkTree        bool
	ignored           map[string]bool         // the files and directories that Git ignores, relative to dir
	rules             map[string]*ignoreRules // those of each listed directory, relative to dir; nil where all files count
	lookalikes        lookalikes
	difference
}

type file struct {
	path string // relative to the directory, without symbolic links
	size int64
}

// Folder returns the folder that a prefix names, with its slash.
func Folder(prefix string) (string, error) {
	name := strings.TrimSuffix(prefix, "/")
	switch {
	case name == "":
		return "", errors.New("PREFIX is empty: name a folder, as in ringkv apply config app/")
	case strings.HasPrefix(name, "/"):
		return "", fmt.Errorf("PREFIX %q begins with a slash: leave that out, and name DIR first", prefix)
	case path.Clean(name) != name || keyname.CheckPath(name) != nil:
		return "", fmt.Errorf("PREFIX %q is no folder of keys, such as app/: name DIR first", prefix)
	}
	return name + "/", nil
}

// isDotted reports whether a relative path names a dot file, or something in a dot folder.
func isDotted(name string) bool { return strings.HasPrefix(name, ".") || strings.Contains(name, "/.") }

// Open lists the files below dir, whose keys are in folder. It fails if there are none, or if one can't be a
// key: to skip that would publish a part, or delete its key.
func Open(ctx context.Context, dir, folder string, in Scope) (_ *Checkout, err error) {
	c := &Checkout{folder: folder, files: map[string]file{}, dirs: map[string]bool{folder: true},
		leftOut: map[string]string{}, standIns: map[string]string{}, lookalikes: lookalikes{}, ignored: map[string]bool{},
		rules: map[string]*ignoreRules{}}
	if dir == "" {
		return nil, errors.New("DIR is empty: is a variable of the shell not set?")
	}
	if c.dir, err = resolve(dir); err == nil {
		c.root, err = os.OpenRoot(c.dir + "/") // with the slash, a named pipe fails instead of blocking
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open the directory %q: %w: name the directory with the files first, and then "+
			"the folder of keys", dir, cause(err))
	} else if err != nil {
		return nil, fmt.Errorf("open the directory %q: %w", dir, cause(err))
	}
	c.Progress = output.Begin(ctx, output.Phase{Name: "listing the directory", Unit: "file"})
	defer c.Progress.Finish()
	c.inspectAbove()
	switch err = c.walkUnignored(ctx, in); {
	case err != nil, len(c.files) > 0:
	case len(c.ignored) > 0:
		err = fmt.Errorf("%q has no files after %s", dir, c.ignoredRemark())
	default:
		err = fmt.Errorf("%q has no files other than dot files: is it the right directory, and checked out?", dir)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close releases the directory.
func (c *Checkout) Close() { _ = c.root.Close() } // nothing was written

// resolve returns the absolute path of a file, without symbolic links.
func resolve(name string) (string, error) {
	if !filepath.IsAbs(name) {
		wd, err := os.Getwd()
		if err != nil {
			return "", err
		}
		name = wd + "/" + name // not cleaned, since .. may follow a link
	}
	return filepath.EvalSymlinks(name)
}

// cause returns an error without its path, which may have control characters.
func cause(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}

// walk adds the files of the directory dir, which is published under the name as. rules are those of dir, or nil
// to take all files.
func (c *Checkout) walk(ctx context.Context, dir, as string, rules *ignoreRules) error {
	var entries []fs.DirEntry
	f, err := c.root.Open(dir)
	if err == nil {
		defer func() { _ = f.Close() }() // nothing was written
		entries, err = f.ReadDir(-1)
	}
	if errors.Is(err, fs.ErrPermission) && path.Base(dir) == "lost+found" { // belongs to a volume's file system
		return nil
	} else if err != nil {
		return fmt.Errorf("list the directory %q: %w", dir, cause(err))
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), ".git") }) {
		c.inspect(filepath.Join(c.dir, dir))
	}
	c.rules[as] = rules
	volume := c.volumeData(dir)
	for _, entry := range entries {
		name, at, kind := path.Join(as, entry.Name()), path.Join(dir, entry.Name()), entry.Type()
		if volume != "" {
			if target, _ := c.root.Readlink(at); target == "..data/"+entry.Name() {
				if info, err := c.root.Lstat(path.Join(volume, entry.Name())); err == nil {
					at, kind = path.Join(volume, entry.Name()), info.Mode().Type()
				}
			}
		}
		isIgnored := false
		if rules != nil && !isDotted(name) {
			isIgnored, err = rules.ignores(filepath.Join(c.dir, dir, entry.Name()), kind.IsDir())
		}
		if kind.IsDir() && !isDotted(name) {
			c.dirs[c.folder+name+"/"] = true
		}
		switch {
		case ctx.Err() != nil:
			err = context.Cause(ctx)
		case err != nil:
			err = fmt.Errorf("the file %q: %w", name, err)
		case isDotted(name):
		case isIgnored:
			c.ignored[name] = true
		case kind.IsDir() && rules == nil:
			err = c.walk(ctx, at, name, nil)
		case kind.IsDir():
			err = c.walk(ctx, at, name, new(rules.enter(ctx, filepath.Join(c.dir, at))))
		default:
			c.Progress.Add(1)
			if err = c.add(c.folder+name, at, kind); err != nil {
				advice := "Replace, rename or remove it"
				if kind == fs.ModeSymlink {
					advice += ". If you trust all links, apply a copy that cp -RL has made"
				}
				err = fmt.Errorf("the file %q can't be a key: %w. %s", name, err, advice)
			}
		}
		if err != nil {
			return err
		}
	}
	c.inspectBare(path.Join(c.folder, as) + "/")
	return nil
}

// volumeData returns the directory with the files of a ConfigMap or Secret that Kubernetes has mounted at dir, or
// "". The mount has links such as host -> ..data/host, and ..data -> ..2026_01_01_00_00_00.1. Kubernetes replaces
// the latter to update all files at once, so it is read only once.
func (c *Checkout) volumeData(dir string) string {
	target, err := c.root.Readlink(path.Join(dir, "..data"))
	if err != nil || target == ".." || !strings.HasPrefix(target, "..") || strings.Contains(target, "/") {
		return ""
	}
	data := path.Join(dir, target)
	if info, err := c.root.Lstat(data); err != nil || !info.IsDir() { // a link might lead into .git
		return ""
	}
	return data
}

// add notes the file of a key. A symbolic link counts as its target if that is a file which is published anyway,
// so that a link in a repository can't leak /etc/passwd or .git/config.
func (c *Checkout) add(key, name string, mode fs.FileMode) error {
	kind := "it is"
	if err := keyname.CheckPath(key); err != nil {
		return err
	}
	if mode == fs.ModeSymlink {
		kind = "it is a symbolic link to"
		target, err := filepath.EvalSymlinks(filepath.Join(c.dir, name))
		if err != nil {
			return fmt.Errorf("it is a broken symbolic link: %w", cause(err))
		}
		if name, err = filepath.Rel(c.dir, target); err != nil || !filepath.IsLocal(name) {
			return fmt.Errorf("%s %q, outside of the directory", kind, target)
		} else if name != "." && isDotted(name) {
			return fmt.Errorf("%s %q, and dot files stay out", kind, name)
		}
	}
	info, err := c.root.Lstat(name)
	switch {
	case err != nil:
		return cause(err)
	case info.IsDir():
		return errors.New(kind + " a directory")
	case !info.Mode().IsRegular():
		return errors.New(kind + " a pipe, socket or device")
	}
	c.files[key] = file{name, info.Size()}
	return nil
}

// read returns the bytes of a file, never nil.
func (c *Checkout) read(f file) ([]byte, error) {
	value, n := make([]byte, f.size+1), 0
	in, err := c.root.OpenFile(f.path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a pipe
	if err == nil {
		defer func() { _ = in.Close() }() // nothing was written
		n, err = io.ReadFull(in, value)
	}
	switch {
	case err != nil && err != io.EOF && err != io.ErrUnexpectedEOF:
		return nil, fmt.Errorf("read the file %q: %w", f.path, cause(err))
	case int64(n) != f.size:
		return nil, fmt.Errorf("the file %q has changed while it was read: try again", f.path)
	}
	return value[:n], nil
}
