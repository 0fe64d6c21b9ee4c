package main

import "syscall"

// blockSize returns the unit of a file system's block counts. Bsize is only its preferred size of a
// transfer, which is 256 times as much on virtiofs.
func blockSize(disk *syscall.Statfs_t) int64 { return int64(disk.Frsize) }
