package server

import "math"

// memoryTarget returns the bytes within which the gateway tries to stay: nine tenths of a memory limit. The last tenth
// is for its code and its sockets. The result is huge if the limit is 0, which means unknown.
func memoryTarget(limit int64) int64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return limit / 10 * 9
}
