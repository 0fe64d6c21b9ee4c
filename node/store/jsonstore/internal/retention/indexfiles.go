package retention

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"golang.org/x/time/rate"

	"ringkv/node/store/disk"
)

// The version index of a sealed segment is in keys-ID.bin. It stays valid when the segment is
// retained under another name, and is deleted with the last file of that ID. It counts towards the
// size of history only once its file is retained. If it is missing, the store builds it again.

const indexPrefix = "keys-"

// syncBytes is how much is written between syncs: a large sync would hold up that of a commit.
const syncBytes = 1 << 20

// IndexName returns the name of the version index of the file with that Header.ID.
func IndexName(id string) string { return indexPrefix + id + ".bin" }

// parseIndexName is the inverse of IndexName.
func parseIndexName(name string) (id string, ok bool) {
	id, ours := strings.CutPrefix(name, indexPrefix)
	id, whole := strings.CutSuffix(id, ".bin")
	return id, ours && whole
}

// WriteIndex stores a version index. It writes in steps, so that no commit waits for a sync of all
// of it. If the disk has no room, it evicts nothing and writes no index. pace must allow bursts of
// 1 MiB.
func (a *Archive) WriteIndex(ctx context.Context, id string, text []byte, pace *rate.Limiter) (
	wrote bool, err error,
) {
	temp := IndexName(id) + disk.TempSuffix
	f, err := a.disk.Create(temp)
	if err == nil {
		err = errors.Join(writeSteps(ctx, f, text, pace), f.Close())
	}
	if err == nil {
		err = a.disk.Rename(temp, IndexName(id))
	}
	switch {
	case err == nil:
		a.mu.Lock()
		defer a.unlock()
		a.indexes[id] = int64(len(text))
		delete(a.outdated, id)
		return true, nil
	case errors.Is(err, disk.ErrSync):
		return false, a.options.Fail("write "+temp, err)
	case ctx.Err() == nil:
		a.log.Warn("can't write a version index: point-in-time reads will be slower", "file", temp,
			"error", err)
	}
	_ = a.disk.Remove(temp) // if this fails, the next start does it
	return false, ctx.Err()
}

func writeSteps(ctx context.Context, f disk.File, text []byte, pace *rate.Limiter) error {
	for off, n := 0, 0; off < len(text); off += n {
		n = min(len(text)-off, syncBytes)
		if err := pace.WaitN(ctx, n); err != nil {
			return err
		}
		if _, err := f.WriteAt(text[off:off+n], int64(off)); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return fmt.Errorf("%w: %w", disk.ErrSync, err)
		}
	}
	return nil
}

func (a *Archive) loadIndexLocked(id string) {
	if f, err := a.disk.Open(IndexName(id)); err == nil {
		a.indexes[id], _ = f.Size() // a size of 0 means that there is no index
		_ = f.Close()
	}
}

// HasIndex reports whether the file with that ID has a version index on disk.
func (a *Archive) HasIndex(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.indexes[id] > 0
}

// HasCurrentIndex is like HasIndex, but false for an index that was marked as outdated.
func (a *Archive) HasCurrentIndex(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.indexes[id] > 0 && !a.outdated[id]
}

// MarkIndexOutdated marks an index for rewriting: its blocks name no newest versions, or a read has failed.
// It stays in use until then.
func (a *Archive) MarkIndexOutdated(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.indexes[id] > 0 {
		a.outdated[id] = true
	}
}

// RemoveIndex deletes the version index of the file with that ID, if there is one.
func (a *Archive) RemoveIndex(id string) {
	a.mu.Lock()
	defer a.unlock()
	a.removeIndexLocked(id)
}

func (a *Archive) removeIndexLocked(id string) {
	if a.indexes[id] == 0 {
		return
	}
	if err := a.disk.Remove(IndexName(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.log.Warn("can't remove a version index", "file", IndexName(id), "error", err)
		return
	}
	delete(a.indexes, id)
	delete(a.outdated, id)
}

// evictIndexLocked deletes one version index, and reports whether it could.
func (a *Archive) evictIndexLocked() bool {
	for _, id := range slices.Sorted(maps.Keys(a.indexes)) {
		if a.indexes[id] > 0 {
			a.removeIndexLocked(id)
			return a.indexes[id] == 0
		}
	}
	return false
}

func (a *Archive) removeAllIndexesLocked() {
	for id := range a.indexes {
		a.removeIndexLocked(id)
	}
}

// SweepIndexes deletes the version indexes that belong neither to a retained file nor to one of the
// segments, which are given by their header IDs.
func (a *Archive) SweepIndexes(segments map[string]bool) {
	a.mu.Lock()
	defer a.unlock()
	retained := map[string]bool{}
	for _, f := range a.files {
		retained[f.ID()] = true
	}
	for id := range a.indexes {
		if !segments[id] && !retained[id] {
			a.removeIndexLocked(id)
		}
	}
}
