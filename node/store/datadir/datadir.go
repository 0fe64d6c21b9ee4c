// Package datadir manages a node's data directory and identity. It locks the directory, proves that
// it can be written to, and keeps in node.json which node and disk it belongs to. placement.json names its
// cluster.
//
// It knows nothing of records. Start reading at Open. A storage engine keeps its files in Dir.Disk.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofrs/flock"

	"ringkv/node/store/disk"
	"ringkv/node/store/internal/reserve"
)

const (
	lockFile = "lock"
	aside    = "damaged-" // begins the names of files that SetAside has renamed
)

var (
	// ErrInUse is returned by Open if another process has the directory open.
	ErrInUse = errors.New("the data directory is in use by another node: " +
		"stop that one, or give this one another -data")
	// ErrWrongNode is returned by Open if the directory belongs to a node of another id.
	ErrWrongNode = errors.New("the data directory belongs to another node: " +
		"start that one, or give this one another -data")
	// ErrDamaged is returned by Open if node.json can't be trusted.
	ErrDamaged = errors.New("node.json is damaged: restore it from a copy, or, if the other " +
		"replicas are well, move the data directory away; the node then starts as a new one, and " +
		"they fill it")
)

// A Dir is an open data directory.
type Dir struct {
	disk     disk.Disk
	lock     *flock.Flock // the kernel releases it when the process dies
	identity Identity

	afterOlder bool
}

// Open opens the directory at path, and makes it if it isn't there. id is the node's id. If id is
// empty, Open takes the stored one, or makes one up.
//
// Errors: ErrInUse, ErrWrongNode, store.ErrFormat, ErrDamaged, or what the disk says.
func Open(path, id string) (*Dir, error) {
	d, err := disk.OpenOS(path)
	if err != nil {
		return nil, err
	}
	dir := &Dir{disk: d, lock: flock.New(filepath.Join(path, lockFile))}
	locked, err := dir.lock.TryLock()
	switch {
	case err != nil:
		err = fmt.Errorf("lock it: %w", err)
	case !locked:
		err = ErrInUse
	default:
		err = dir.prepare(id)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the data directory %s: %w", path, err),
			dir.lock.Close())
	}
	return dir, nil
}

func (d *Dir) prepare(id string) error {
	identity, err := d.loadIdentity(id)
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		identity, err = newOnEmpty(d.disk, id)
	}
	if err != nil {
		return err
	}
	if identity.History.IsZero() {
		identity.History = time.Now().UTC()
	}
	// Also an identity that is there already: this proves that files can be written and renamed. Such
	// a node starts on a full disk all the same, and the engine makes room once it is open.
	if err := identity.save(d.disk); err != nil && (isNew || !disk.IsFull(err)) {
		return fmt.Errorf("try to write to it: %w", err)
	}
	d.identity = identity
	return d.finishSetAside()
}

// oldValues begins the names of the engine's files with old values.
const oldValues = "past-"

// Identity returns who the directory belongs to.
func (d *Dir) Identity() Identity { return d.identity }

// AfterOlderRelease reports whether node.json had no short_ceilings, as in the directories of 0.4 or earlier.
func (d *Dir) AfterOlderRelease() bool { return d.afterOlder }

// Disk returns the directory for an engine that keeps files in it. Don't use it after Close.
func (d *Dir) Disk() disk.Disk { return d.disk }

// Close releases the lock. First close the engine that keeps files in the directory.
func (d *Dir) Close() error { return d.lock.Close() }

// SetAside makes the directory that of a new node. It deletes no data: it puts the prefix that it
// returns before the name of every file, but for old values. The node keeps its id and gets a new
// disk id. Nobody else may have a file of the directory open.
//
// A crash doesn't stop it halfway. The new node.json comes first and names the prefix. As long as
// it does, Open goes on with the renaming.
func (d *Dir) SetAside() (prefix string, err error) {
	prefix = aside + time.Now().UTC().Format("20060102T150405.000") + "-"
	// The reserve holds no data. On a full disk, its room pays for the files that follow.
	if err := d.disk.Remove(reserve.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	old, err := disk.ReadFile(d.disk, identityFile, identityLimit)
	if err != nil {
		return "", err
	}
	if err := disk.WriteFile(d.disk, prefix+identityFile, old); err != nil {
		return "", err
	}
	next := NewIdentity(d.identity.Node)
	next.SetAside = prefix
	next.IsUpgradeFinal = d.identity.IsUpgradeFinal
	if err := next.save(d.disk); err != nil {
		return "", err
	}
	d.identity = next
	return prefix, d.finishSetAside()
}

func (d *Dir) finishSetAside() error {
	prefix := d.identity.SetAside
	if prefix == "" {
		return nil
	}
	names, err := d.disk.List()
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == lockFile || name == identityFile || strings.HasPrefix(name, aside) ||
			strings.HasPrefix(name, oldValues) { // retention still deletes these when they expire
			continue
		}
		if err := d.disk.Rename(name, prefix+name); err != nil {
			return fmt.Errorf("set damaged data aside: %w", err)
		}
	}
	if err := d.disk.SyncDir(); err != nil {
		return fmt.Errorf("set damaged data aside: %w", err)
	}
	d.identity.SetAside = ""
	return d.identity.save(d.disk)
}
