package disk

import (
	"syscall"
	"testing"
)

// virtiofs counts blocks of 4 KiB, and prefers transfers of 1 MiB.
func TestDiskSpaceIsCountedInFragments(t *testing.T) {
	if got := blockSize(&syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4 << 10}); got != 4<<10 {
		t.Errorf("blockSize = %d, want 4096", got)
	}
}
