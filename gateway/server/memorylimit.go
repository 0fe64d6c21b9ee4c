package server

import (
	"math"

	"github.com/docker/go-units"

	"ringkv/hashring/machine"
)

// memoryTarget returns the bytes within which the gateway tries to stay: nine tenths of what it may take, or
// GOMEMLIMIT if that is less. The last tenth is for its code and its sockets. The result is huge if nothing is known.
func memoryTarget(m machine.Machine) int64 {
	target := int64(math.MaxInt64)
	if limit := m.MemoryLimit(); limit > 0 {
		target = limit / 10 * 9
	}
	given, err := units.RAMInBytes(m.Getenv("GOMEMLIMIT")) // fails if it is empty or off
	if err == nil && given > 0 && given < target {
		return given
	}
	return target
}
