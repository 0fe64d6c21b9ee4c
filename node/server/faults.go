//go:build faults

package server

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"ringkv/node/store/jsonstore"
)

const withFaults = true

// faulty reads from the environment where this process is to die. Tests look at what is left then.
//
//	RINGKV_FAULT_KILL=rotate-sealed:3      the third time at that point of package jsonstore
//	RINGKV_FAULT_SEGMENT_BYTES=65536       segments so small that some are full within a second; see parseConfig
func faulty(o jsonstore.Options) (jsonstore.Options, error) {
	text := os.Getenv("RINGKV_FAULT_KILL")
	if text == "" {
		return o, nil
	}
	where, nth, ok := strings.Cut(text, ":")
	count, err := strconv.ParseInt(nth, 10, 64)
	if !ok || err != nil {
		return o, fmt.Errorf("RINGKV_FAULT_KILL is %q, want point:times", text)
	}
	var hits atomic.Int64
	o.At = func(point string) {
		if point == where && hits.Add(1) == count {
			kill()
			select {} // SIGKILL may take a moment to come: nothing happens beyond this point
		}
	}
	return o, nil
}
