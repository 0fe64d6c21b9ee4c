//go:build unix

package limits

import (
	"math"
	"syscall"
)

// MaxFiles returns how many files this process may have open.
func MaxFiles() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 1024 // what any system allows
	}
	return int(min(uint64(limit.Cur), math.MaxInt32)) // signed on some systems
}
