package retention

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"ringkv/node/store/disk"
)

// mergeWindow is the span within which files may become one. That one has the later time, so erasure of the earlier
// one's values is late by this much at most.
const mergeWindow = time.Hour

// ErrEvicted says that a file has left history while its Replacement was being written.
var ErrEvicted = errors.New("the file was evicted meanwhile")

// A Replacement is a new file that takes the place of one retained file, or of adjacent ones. It has a line for
// each of their records that a read can use.
//
// It is durable before the manifest lists it, and the manifest lists it before the old files are deleted. So after a
// crash, there are the old files, the new one, or both. Reads merge repeated lines.
type Replacement struct {
	archive *Archive
	old     []File
	next    File
	temp    disk.File
}

// Mergeable returns the files that one Replacement may stand for: f, and before it its predecessors as long as accept
// agrees. It asks about the latest of them first.
//
// Their lines then stay until f is deleted. No other file must be deleted in between, since it could have the tombstone
// for one of them. So files of one time are taken all or none, unless that is the time of f.
func (a *Archive) Mergeable(f File, accept func(File) bool) []File {
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.indexOfLocked(f)
	if last < 0 || f.IsBackfill() {
		return []File{f}
	}
	first, window := last, f.Time.Truncate(mergeWindow)
	for i := last - 1; i >= 0; i-- {
		before := a.files[i]
		if before.IsBackfill() || before.Time.Before(window) || !accept(before) {
			break
		}
		isFirstOfItsTime := i == 0 || a.files[i-1].Time.Before(before.Time)
		if isFirstOfItsTime || before.Time.Equal(f.Time) {
			first = i
		}
	}
	return slices.Clone(a.files[first : last+1])
}

func (a *Archive) indexOfLocked(f File) int {
	return slices.IndexFunc(a.files, func(o File) bool { return o.Name == f.Name })
}

// NewReplacement begins a file with that Header.ID. It gets the times and the segment number of the last old file.
// It evicts nothing if the disk is full. End it with Commit or Abort.
func (a *Archive) NewReplacement(old []File, id string) (*Replacement, error) {
	next := old[len(old)-1]
	next.Name = strings.TrimSuffix(next.Name, next.ID()+".jsonl") + id + ".jsonl"
	next.Size = 0
	temp, err := a.disk.Create(next.Name + disk.TempSuffix)
	if err != nil {
		return nil, err
	}
	return &Replacement{archive: a, old: old, next: next, temp: temp}, nil
}

// Append adds text to the file, and syncs it.
func (r *Replacement) Append(text []byte) error {
	if _, err := r.temp.WriteAt(text, r.next.Size); err != nil {
		return err
	}
	r.next.Size += int64(len(text))
	if err := r.temp.Sync(); err != nil {
		return r.archive.options.Fail("sync "+r.next.Name+disk.TempSuffix, err)
	}
	return nil
}

// Abort deletes the new file.
func (r *Replacement) Abort() {
	_ = r.temp.Close()                                       // nothing in it is needed
	_ = r.archive.disk.Remove(r.next.Name + disk.TempSuffix) // if this fails, the next start does it
}

// Commit puts the new file in the place of the old ones. After an error, the old ones stay.
func (r *Replacement) Commit() error {
	a := r.archive
	a.mu.Lock()
	defer a.unlock()
	first := a.indexOfLocked(r.old[0])
	last := a.indexOfLocked(r.old[len(r.old)-1])
	if first < 0 || last != first+len(r.old)-1 || !r.old[0].Time.After(a.since) {
		r.Abort()
		return ErrEvicted
	}
	if err := errors.Join(r.temp.Close(), a.disk.Rename(r.next.Name+disk.TempSuffix, r.next.Name)); err != nil {
		r.Abort()
		return err
	}
	if err := a.disk.SyncDir(); err != nil {
		return a.options.Fail("sync the directory", err)
	}
	return a.swapLocked(first, last, r.next)
}

// Discard deletes a file of which no read can use a line. History stays as complete as it was.
func (a *Archive) Discard(f File) error {
	a.mu.Lock()
	defer a.unlock()
	i := a.indexOfLocked(f)
	if i < 0 {
		return ErrEvicted
	}
	return a.swapLocked(i, i)
}

// swapLocked lists durable files in the place of those from first to last, and then deletes the old ones.
func (a *Archive) swapLocked(first, last int, next ...File) error {
	before := a.files
	a.files = slices.Concat(before[:first], next, before[last+1:])
	if err := a.writeManifestLocked(); err != nil {
		a.files = before
		if errors.Is(err, disk.ErrSync) { // either manifest may be on disk, so all files stay
			return a.options.Fail("write "+manifestName, err)
		}
		for _, f := range next {
			_ = a.disk.Remove(f.Name) // if this fails, the next start finds the file, which only repeats lines
		}
		return err
	}
	for _, f := range before[first : last+1] {
		a.removeIndexLocked(f.ID())
		if err := a.disk.Remove(f.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			a.log.Warn("can't remove old values before the next start", "file", f.Name, "error", err)
		}
	}
	return nil
}
