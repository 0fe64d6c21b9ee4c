package mover

import (
	"context"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
)

// This file deletes the old copies that a release leaves in ringkv, so that their values end like any deleted ones. It runs
// after the switch, and again in each release of a folder that is in Consul already.
//
//	list the folder ──► announce a recursive delete ──► is the table as it was? ──► commit, and spare the strays
//
// An adoption that begins after that read of the table meets the announcement, and waits for the deletion or aborts it. No
// deletion's prefix contains a subfolder with another owner: see prefixFor.

// cleanupRounds bounds the lists of a folder. Another one follows if a record has changed, as at the end of a lock's session.
const cleanupRounds = 3

// maxOneDeletionBytes is enough for the decision of a transaction that deletes one key, even if JSON escapes all of its name.
const maxOneDeletionBytes = 16 * httpapi.MaxKey

var errMovedAgain = refuse("a ringkv adopt has begun in this folder")

// A cleanup is one round of the deletion of old copies.
type cleanup struct {
	*mover
	owners *ownership.View
	// others are the subfolders that no release has copied to Consul. ringkv's keys there are live, or the only copies.
	others []string

	count int // the old copies
	// newest has the newest old copy under each prefix that one deletion can cover.
	newest map[string]record.Version
	// single has the old copies whose names begin the name of one of the others, with their versions.
	single map[string]record.Version
	strays []string // sorted
}

// wasReleased reports whether a release has copied the keys of an entry's folder to Consul, which still owns them.
func wasReleased(e ownership.Entry) bool { return e.IsReleased() && e.Release != "" }

// findOldCopies lists the old copies in the mover's folder.
func (m *mover) findOldCopies(ctx context.Context) (*cleanup, error) {
	owners, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	marks, err := m.ReadMarks(ctx, owners)
	if err != nil {
		return nil, err
	}
	if m.ID != "" { // this mover has seen all that it has left
		slices.Sort(m.newMarks)
		marks[ownership.ListName(m.ID)] = ownership.MarkList{Sorted: m.newMarks, IsComplete: true}
	}
	isReleased := func(name string) bool { return wasReleased(owners.EntryOf(name)) }
	c := &cleanup{mover: m, owners: owners, newest: map[string]record.Version{}, single: map[string]record.Version{},
		others: slices.DeleteFunc(slices.Clone(owners.FoldersBelow(m.Folder)), isReleased)}
	for keys, err := range m.Scan(ctx, owners, m.Folder, isReleased, consistent) {
		if err != nil {
			return nil, err
		}
		for _, k := range keys {
			if m.IsStray(ctx, owners, marks, k) {
				c.strays = append(c.strays, k.Key)
			} else {
				c.add(k)
			}
		}
		m.progress.add(len(keys))
	}
	return c, nil
}

func (c *cleanup) add(k coordinator.Listed) {
	c.count++
	if prefix, ok := c.prefixFor(k.Key); ok {
		c.newest[prefix] = record.Later(c.newest[prefix], k.Version)
	} else {
		c.single[k.Key] = k.Version
	}
}

// prefixFor returns the shortest prefix of an old copy's key within the mover's folder whose keys have all been released.
// That is the folder itself, unless it has other subfolders. Beside ringkv/, for example, app/k has "a", and redis/k "re".
func (c *cleanup) prefixFor(key string) (prefix string, ok bool) {
	for end := len(c.Folder); ; {
		prefix = key[:end]
		hasOther := func(folder string) bool { return strings.HasPrefix(folder, prefix) }
		if wasReleased(c.owners.EntryOf(prefix)) && !slices.ContainsFunc(c.others, hasOther) {
			return prefix, true
		}
		if end == len(key) {
			return "", false
		}
		_, size := utf8.DecodeRuneInString(key[end:])
		end += size
	}
}

// deleteOldCopies deletes the old copies in the mover's folder, and returns how many it has found.
func (m *mover) deleteOldCopies(ctx context.Context) (found int, _ error) {
	for range cleanupRounds {
		m.progress.begin(phaseCleanup, 0)
		c, err := m.findOldCopies(ctx)
		if err != nil {
			return found, err
		}
		found = max(found, c.count)
		isComplete, err := c.run(ctx)
		if err != nil {
			return found, err
		}
		if isComplete {
			return found, c.noteInTable(ctx)
		}
	}
	return found, httpapi.NotReadyf("the old copies keep changing")
}

// run deletes the old copies that the cleanup has listed. isComplete is false if it has spared one that may have changed since.
func (c *cleanup) run(ctx context.Context) (isComplete bool, _ error) {
	isComplete = true
	for prefix, newest := range c.newest {
		strays := slices.DeleteFunc(slices.Clone(c.strays), func(key string) bool { return !strings.HasPrefix(key, prefix) })
		d, err := c.Store.DeleteTree(ctx, coordinator.TreeDeletion{Prefix: prefix, NameAfter: newest,
			Decide: func(later []string) ([]string, error) {
				spared := slices.Compact(slices.Sorted(slices.Values(slices.Concat(strays, later))))
				if !changeset.CanKeep(spared) {
					return nil, coordinator.ErrTooManyNamed
				}
				return spared, c.checkOwners(ctx, ownership.Prefix(prefix))
			}})
		switch {
		case errors.Is(err, coordinator.ErrUpgrading):
			return false, refuse("the upgrade of the cluster isn't final yet")
		case errors.Is(err, coordinator.ErrTooManyNamed):
			return false, refuse("too many keys were written in ringkv while Consul had the folder: see ringkv folders")
		case err != nil:
			return false, err
		}
		isComplete = isComplete && len(d.Spared) == len(strays)
	}
	for key, version := range c.single {
		_, err := c.Store.Transact(ctx, coordinator.Transaction{Keys: []string{key}, MaxBytes: maxOneDeletionBytes,
			Decide: func(held map[string]record.Record) ([]record.Record, error) {
				if now := held[key]; now.Known() != version {
					isComplete = isComplete && !now.Exists()
					return nil, nil
				}
				return []record.Record{{Key: key, Deleted: true}}, c.checkOwners(ctx, ownership.Key(key))
			}})
		if err != nil {
			return false, err
		}
	}
	return isComplete, nil
}

// checkOwners reads the ownership table, and returns an error if some keys of s have moved since the list, or are moving. Call
// it while the deletion keeps others from those keys.
func (c *cleanup) checkOwners(ctx context.Context, s ownership.Span) error {
	view, err := c.Read(ctx)
	if err != nil {
		return err
	}
	if at := view.Locate(s); at.Moving || at.InRingkv || at.Turn != c.owners.Locate(s).Turn {
		return errMovedAgain
	}
	return c.checkPins()
}

// noteInTable sets Entry.Marked for the folders that now have only strays, and deletes their lists of marks.
func (c *cleanup) noteInTable(ctx context.Context) error {
	_, err := c.Edit(ctx, func(t *ownership.Table) (changed bool) {
		for folder, entry := range t.Folders {
			isClean := strings.HasPrefix(folder, c.Folder) && wasReleased(entry) && entry.Turn == c.owners.EntryOf(folder).Turn
			if isClean && !entry.Marked {
				entry.Marked = true
				t.Folders[folder] = entry
				changed = true
			}
		}
		return changed
	})
	if err != nil {
		return err
	}
	return c.SweepMarks(ctx)
}

// cleanUpAgain is the release of a folder that is in Consul already.
func (m *mover) cleanUpAgain(ctx context.Context) (res result, err error) {
	res.Already = true
	res.OldCopies, err = m.deleteOldCopies(ctx)
	return res, err
}
