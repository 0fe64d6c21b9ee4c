package server

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/humantext"
	"ringkv/hashring/base/machine"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/placement"
)

// This file says how much of the node's memory is for keys, and follows changes of its limit.

const (
	// A node needs fixedMemory and a part of its limit besides its keys, but at most maxBaseMemory. The part is for
	// buffers and segments, which are smaller under a low limit. See Sizing in limits.md.
	fixedMemory, baseShare, maxBaseMemory = 80e6, 4, 300e6
	// memoryLimitInterval is how soon a running node notices a new limit.
	memoryLimitInterval = 10 * time.Second
)

// keyMemory returns the part of a memory limit that is for keys. It is a quarter at least.
func keyMemory(limit int64) int64 {
	base := min(fixedMemory+limit/baseShare, maxBaseMemory)
	return max(limit-base, limit/4)
}

// segmentBytesFor returns the size of segments under a memory limit, or 0 for the store's default. Building the version
// index of a segment with long names takes over twice its size, and a query may do that beside the background.
func segmentBytesFor(limit int64) int64 {
	const smallest, enoughForDefault = 2 << 20, 1 << 30
	if limit == 0 || limit >= enoughForDefault {
		return 0
	}
	return max((limit-fixedMemory)/16, smallest)
}

// memoryProblem says why the node lacks the memory to count as a copy of its keys; empty if it doesn't.
func (n *node) memoryProblem() string {
	const advice = "Raise its memory limit, or state the memory that it has with -memory"
	memory := n.replica.Growth().Memory
	used, size := humantext.Size(memory.Used), humantext.Size(memory.Used+memory.Free)
	switch {
	case n.storage.Stats().MemoryExceeded:
		return fmt.Sprintf("this node takes no new keys: its keys need %s of memory, and it has %s for them. %s",
			used, size, advice)
	case n.replica.RefusesCopies():
		return fmt.Sprintf("this node has no memory for the keys that it has missed: its keys take %s of %s. %s",
			used, size, advice)
	}
	return ""
}

// warnOfMemory logs each time that a memoryProblem begins, until ctx is done.
func (n *node) warnOfMemory(ctx context.Context) error {
	for warned := false; ctx.Err() == nil; poll.Pause(ctx, memoryLimitInterval) {
		problem := n.memoryProblem()
		if problem != "" && !warned {
			n.Log.Warn(problem)
		}
		warned = problem != ""
	}
	return nil
}

// limitRuntime has the garbage collector keep the process below a limit, unless GOMEMLIMIT does. The last tenth is for
// the program's code and the kernel.
func limitRuntime(limit int64) {
	if limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit - limit/10)
	}
}

// followMemoryLimit applies changes of the memory limit until ctx is done.
func (n *node) followMemoryLimit(ctx context.Context) error {
	current := n.cfg.memory
	poll.Every(ctx, memoryLimitInterval, nil, func(context.Context) {
		limitRuntime(machine.Of(ctx).RuntimeMemoryLimit())
		limit := machine.Of(ctx).MemoryLimit()
		if limit == current || limit == 0 {
			return
		}
		current = limit
		n.storage.limitMemory(keyMemory(limit))
		n.Log.Info("the memory limit has changed", "bytes", limit, "for_keys", keyMemory(limit))
	})
	return nil
}

// registerGrowthMetrics adds the room for keys to the metrics.
func (n *node) registerGrowthMetrics() {
	gauge := func(name, help string, value func() int64) {
		n.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "ringkv_" + name, Help: help},
			func() float64 { return float64(value()) }))
	}
	memory := func() placement.Room { return n.replica.Growth().Memory }
	gauge("store_memory_free_bytes", "Memory that is left for keys, by the node's estimate.",
		func() int64 { return max(memory().Free, 0) })
	gauge("store_memory_size_bytes", "Memory for keys: the node's limit less up to 300 MB. It is 0 if the limit is unknown.",
		func() int64 { room := memory(); return room.Used + room.Free })
	gauge("store_disk_room_bytes", "Live data that the disk can still take, besides the reserve and uncompacted records.",
		func() int64 { room, _ := n.replica.Room(); return room.Free })
	gauge("store_stopped_folders", "Folders that have reached their growth limit on this node.",
		func() int64 { return int64(len(n.replica.Growth().Stops)) })
}
