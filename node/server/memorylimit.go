package server

import (
	"context"
	"os"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/machine"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// This file says how much of the node's memory is for keys, and follows changes of its limit.

const (
	// baseMemory is what a node needs besides its keys: see Sizing in limits.md.
	baseMemory = 300e6
	// memoryLimitInterval is how soon a running node notices a new limit.
	memoryLimitInterval = 10 * time.Second
)

// keyMemory returns the part of a memory limit that is for keys: all but baseMemory, and at least a quarter.
func keyMemory(limit int64) int64 { return max(limit-baseMemory, limit/4) }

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
	gauge("store_memory_size_bytes", "Memory for keys: the node's limit less 300 MB. It is 0 if the limit is unknown.",
		func() int64 { room := memory(); return room.Used + room.Free })
	gauge("store_disk_room_bytes", "Live data that the disk can still take, besides the reserve and uncompacted records.",
		func() int64 { room, _ := n.replica.Room(); return room.Free })
	gauge("store_stopped_folders", "Folders in which this node wants no new keys, for lack of memory or disk space.",
		func() int64 { return int64(len(n.replica.Growth().Stops)) })
}
