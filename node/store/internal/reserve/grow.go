package reserve

import (
	"cmp"
	"crypto/rand"
	"errors"

	"ringkv/node/store/disk"
)

// This file gives the reserve real blocks. The file's length proves nothing: tools such as rsync -S copy it as a
// sparse file, and ZFS answers fallocate with one.

// maxWritten is how many bytes one Refill writes where the file system can't preallocate. A reserve may have
// gigabytes, and a node's start, its check of the disk and writes to a full disk all wait for Refill.
const maxWritten = 16 << 20

var errPaused = errors.New("the next Refill goes on")

// growLocked extends the file in steps, and keeps those for which there was room. It doesn't sync: what
// a power cut takes away, the next start adds again.
func (r *Reserve) growLocked(size int64) error {
	for step := max(1, min(size/64, 1<<20)); r.Held() < size; {
		if r.written >= maxWritten {
			return errPaused
		}
		n := min(step, size-r.Held())
		if err := r.allocateLocked(r.Held(), n); err != nil {
			return cmp.Or(r.truncateLocked(r.Held()), err)
		}
		r.held.Add(n)
	}
	return nil
}

// allocateLocked adds n bytes that take up room to the file, which ends at off.
func (r *Reserve) allocateLocked(off, n int64) error {
	if a, ok := r.file.(disk.Allocator); ok {
		switch err := a.Allocate(off, n); {
		case err == nil && !isSparse(r.file, off+n):
			return nil
		case err != nil && !errors.Is(err, errors.ErrUnsupported):
			return err
		}
	}
	noise := make([]byte, n) // zeros would take no room on a file system that compresses
	rand.Read(noise)
	r.written += n
	_, err := r.file.WriteAt(noise, off)
	return err
}

// isSparse reports whether a file is known to take up less room than its length.
func isSparse(f disk.File, length int64) bool {
	c, ok := f.(disk.BlockCounter)
	if !ok {
		return false
	}
	allocated, err := c.Allocated()
	return err == nil && allocated < length
}
