//go:build !linux

package disk

import "syscall"

// blockSize returns the unit of a file system's block counts.
func blockSize(disk *syscall.Statfs_t) int64 { return int64(disk.Bsize) }

// preadNoWait fails, since only Linux has such a call.
func preadNoWait(int, []byte, int64) (int, error) { return 0, syscall.ENOSYS }
