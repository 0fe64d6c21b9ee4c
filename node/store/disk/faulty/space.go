package faulty

import (
	"fmt"
	"maps"
	"syscall"
)

// Resize sets the capacity of the disk in bytes. With 0, as on a new disk, it is unlimited. A write
// that doesn't fit stores as much as does, and fails with ENOSPC. Files are never sparse.
func (d *Disk) Resize(size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.size = size
}

// Occupy lets another program take so many more bytes, or all that are free if those are fewer. A
// negative number gives bytes back, at most those that were taken.
func (d *Disk) Occupy(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.occupied = max(d.occupied+min(bytes, d.freeLocked()), 0)
}

// Space returns the free bytes and the capacity, without asking Before. Both are 0 while the disk is
// unlimited.
func (d *Disk) Space() (free, size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.freeLocked(), d.size
}

// freeLocked counts a file once, however many names it has, and also if it is only open.
func (d *Disk) freeLocked() int64 {
	if d.size == 0 {
		return 0
	}
	files := maps.Clone(d.handles)
	for _, ino := range d.names {
		files[ino]++
	}
	free := d.size - d.occupied
	for ino := range files {
		free -= int64(len(ino.data))
	}
	return max(free, 0)
}

// growLocked returns how far the file can reach on its way to the offset end, with ENOSPC if that is less.
func (f *file) growLocked(end int64) (int64, error) {
	if most := int64(len(f.ino.data)) + f.d.freeLocked(); f.d.size > 0 && end > most {
		return most, fmt.Errorf("%s: %w", f.name, syscall.ENOSPC)
	}
	return end, nil
}
