// Package reserve keeps room on a full disk. The room is held by a file without content, so another
// program that fills the disk can't take it. A write that finds the disk full shortens the file and
// tries again, but only down to a floor that depends on what the write is for:
//
//	size of the file ──────────────────────────────────────────────────────────────► 0
//	│ values, until gateways │ repairs that reads │ tombstones, promises, │ compaction │
//	│ know of the full disk  │ and locks need     │ states of slots       │            │
//
// The disk counts as full from the first such write until the file is whole again, with some free space
// beside it. So the kernel decides, and quotas and the blocks that only root may use are accounted for.
//
// The package doesn't know how large the file should be, nor how to free room: package jsonstore does.
package reserve

import (
	"cmp"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"

	"ringkv/node/store/disk"
)

// Name is the name of the file. It looks like that of an unfinished hint file, but the store keeps it at a start.
const Name = "hint-reserve" + disk.TempSuffix

// A Floor is how many quarters of the reserve a write has to leave.
type Floor int64

// The floors, by what is written.
const (
	Compaction Floor = iota
	Metadata
	Repair
	Value
)

// A Reserve is safe for concurrent use. Until the first Refill it has no size, and is never full.
type Reserve struct {
	disk disk.Disk
	full atomic.Bool

	mu      sync.Mutex // guards file and written, and is held while size or held change
	file    disk.File  // nil until it is opened
	written int64      // bytes that the latest Refill has written
	size    atomic.Int64
	held    atomic.Int64 // length of the file, all of which takes up room
}

// New returns the reserve on d. It changes nothing on disk.
func New(d disk.Disk) *Reserve { return &Reserve{disk: d} }

// Full reports whether the disk counts as full.
func (r *Reserve) Full() bool { return r.full.Load() }

// Size returns how many bytes the reserve should have.
func (r *Reserve) Size() int64 { return r.size.Load() }

// Held returns how many bytes it has.
func (r *Reserve) Held() int64 { return r.held.Load() }

// Covers reports whether n bytes can be taken without passing the floor.
func (r *Reserve) Covers(floor Floor, n int64) bool { return r.Held()-n >= r.Size()/4*int64(floor) }

// Spend calls write, which needs about n bytes. While the disk is full, it takes room from the reserve
// and calls write again.
func (r *Reserve) Spend(floor Floor, n int, write func() error) error {
	for {
		if err := write(); !disk.IsFull(err) || !r.take(floor, int64(n)) {
			return err
		}
	}
}

// take gives n bytes back to the file system, or a few blocks if that is more. It reports whether it could.
func (r *Reserve) take(floor Floor, n int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Size() > 0 {
		r.full.Store(true)
	}
	n = max(n, 1, min(r.Size()/256, 64<<10))
	return r.Covers(floor, n) && r.openLocked() == nil && r.truncateLocked(r.Held()-n) == nil
}

// Refill gives the reserve a size, and finds out whether the disk is full. free is the room that the file system
// reports. An error is one other than a full disk. On a file system that can't preallocate, it takes several calls
// to fill a large reserve.
func (r *Reserve) Refill(size, free int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.size.Store(size)
	r.written = 0
	err := r.openLocked()
	if err == nil {
		free -= size - r.Held()
		err = r.growLocked(size)
	}
	// A disk becomes full with less free space than it takes to end that, so that the state doesn't flap.
	if err == nil && r.Full() {
		err = r.growLocked(size + size/4)
	} else if err == nil && free < size/16 {
		err = r.growLocked(size + size/16)
	}
	if err == errPaused { // whether the disk is full remains as it was, until a later call gets to the end
		return nil
	}
	if err == nil || disk.IsFull(err) {
		r.full.Store(err != nil)
		err = nil
	}
	if r.Held() > size {
		err = cmp.Or(r.truncateLocked(size), err)
	}
	return err
}

func (r *Reserve) openLocked() error {
	if r.file != nil {
		return nil
	}
	f, err := r.disk.Open(Name)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = r.disk.Create(Name)
	}
	if err != nil {
		return err
	}
	held, err := f.Size()
	if err == nil && isSparse(f, held) { // the holes may be anywhere, so the file begins anew
		held, err = 0, f.Truncate(0)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r.file = f
	r.held.Store(held)
	return nil
}

func (r *Reserve) truncateLocked(size int64) error {
	err := r.file.Truncate(size)
	if err == nil {
		r.held.Store(size)
	}
	return err
}

// Close closes the file, which stays for the next start.
func (r *Reserve) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}
