package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"ringkv/hashring/poll"
)

// spendMemory has the garbage collector run less often: a gateway's heap is small, and collecting
// would take a tenth of its CPU. Near the memory limit it runs as often as it has to. GOGC and
// GOMEMLIMIT win (https://go.dev/doc/gc-guide).
//
// What is in use must fit below the limit: otherwise the collector takes most of a core, without an
// end. Tens of thousands of clients need more than usual, so the limit follows them. spendMemory
// returns nil when ctx is done.
func spendMemory(ctx context.Context, usual int64) error {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	debug.SetMemoryLimit(usual)
	used := []metrics.Sample{{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/stacks:bytes"}}
	poll.Every(ctx, time.Second, nil, func(context.Context) {
		metrics.Read(used)
		debug.SetMemoryLimit(memoryLimit(usual, int64(used[0].Value.Uint64()+used[1].Value.Uint64())))
	})
	return nil
}

// memoryLimit leaves room for garbage: half as much as is in use, and some for the runtime itself.
func memoryLimit(usual, used int64) int64 { return max(usual, used+used/2+32<<20) }
