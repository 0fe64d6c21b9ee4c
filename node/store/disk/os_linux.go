package disk

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// blockSize returns the unit of a file system's block counts. Bsize is only its preferred size of a
// transfer, which is 256 times as much on virtiofs.
func blockSize(disk *syscall.Statfs_t) int64 { return int64(disk.Frsize) }

var _ Allocator = osFile{}

// Allocate implements Allocator.
func (f osFile) Allocate(off, n int64) error {
	for {
		if err := syscall.Fallocate(int(f.Fd()), 0, off, n); err != syscall.EINTR {
			return err
		}
	}
}

// preadNoWait reads as much as the page cache has. The kernel may begin to read the rest in the background.
func preadNoWait(fd int, p []byte, off int64) (int, error) {
	return unix.Preadv2(fd, [][]byte{p}, off, unix.RWF_NOWAIT)
}
