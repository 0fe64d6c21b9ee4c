package foldercache

import (
	"context"
	"maps"
	"slices"
	"strings"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/wire"
)

// This file applies changes to a folder with a separator, which has only the first key of each subfolder. A change behind
// that key doesn't matter, and one before it replaces it. Only if the first key is deleted, the subfolder is read again.

// maxFirstKeyReads is how many subfolders are read again one by one. With more, a scan of the folder costs less.
const maxFirstKeyReads = 16

// firstOf returns the cached first key of a subfolder, or "".
func (s *Snapshot) firstOf(subfolder string) string {
	n, i := s.seek(subfolder)
	if n == len(s.Chunks) || !strings.HasPrefix(s.Chunks[n].Keys[i], subfolder) {
		return ""
	}
	return s.Chunks[n].Keys[i]
}

// beforeFirstOf returns a position shortly before the cached first key of a subfolder, or "". A read from there skips the
// tombstones that a queue or a recursive delete has left behind.
func (s *Snapshot) beforeFirstOf(subfolder string) string {
	first := s.firstOf(subfolder)
	if len(first) <= len(subfolder) {
		return ""
	}
	return first[:len(first)-1]
}

// isBehindFirst reports whether a key follows the cached first key of its subfolder.
func (u *update) isBehindFirst(key string) bool {
	subfolder, nested := wire.Subfolder(key, u.spec.Prefix, u.spec.Separator)
	if !nested {
		return false
	}
	first := u.next.firstOf(subfolder)
	return first != "" && key > first
}

// firstKeysOnly returns what sorted changes, none of which isBehindFirst, mean for the first keys. It adds the subfolders
// that lose theirs to u.unknownFirst.
func (u *update) firstKeysOnly(changes []coordinator.Entry) (kept []coordinator.Entry) {
	replaced := "" // the last subfolder that has got a first key
	for _, e := range changes {
		subfolder, nested := wire.Subfolder(e.Key, u.spec.Prefix, u.spec.Separator)
		switch {
		case !nested:
			kept = append(kept, e)
		case subfolder == replaced:
		case e.Deleted():
			u.unknownFirst[subfolder] = true
		default:
			kept, replaced = append(kept, u.replaceFirst(subfolder, e)...), subfolder
		}
	}
	return kept
}

// replaceFirst returns the sorted changes that make e the first key of a subfolder. The zero Entry stands for none.
func (u *update) replaceFirst(subfolder string, e coordinator.Entry) (changes []coordinator.Entry) {
	if e.Key != "" {
		changes = append(changes, e)
	}
	if old := u.next.firstOf(subfolder); old != "" && old != e.Key {
		changes = append(changes, coordinator.Entry{Key: old})
	}
	slices.SortFunc(changes, func(a, b coordinator.Entry) int { return strings.Compare(a.Key, b.Key) })
	return changes
}

// readFirstKeys reads the subfolders in u.unknownFirst again.
func (u *update) readFirstKeys(ctx context.Context) error {
	for _, subfolder := range slices.Sorted(maps.Keys(u.unknownFirst)) {
		first, cursor, err := u.cache.store.FirstKey(ctx, subfolder, u.next.beforeFirstOf(subfolder), u.cursor, u.opt.ReadOptions)
		if err == nil {
			err = u.store(u.replaceFirst(subfolder, first))
		}
		if err != nil {
			return err
		}
		u.cursor = cursor
		delete(u.unknownFirst, subfolder)
	}
	return nil
}
