package server

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/machine"
	"ringkv/hashring/placement"
	"ringkv/hashring/poll"
)

// This file finds out how much memory the node has, and how much of it is for keys.

const (
	// baseMemory is what a node needs besides its keys: see Sizing in limits.md.
	baseMemory = 300e6
	// memoryLimitInterval is how soon a running node notices a new limit.
	memoryLimitInterval = 10 * time.Second
)

// keyMemory returns the part of a memory limit that is for keys: all but baseMemory, and at least a quarter.
func keyMemory(limit int64) int64 { return max(limit-baseMemory, limit/4) }

// memoryLimit returns the bytes of memory that a program on m may use, or 0 if that is unknown.
func memoryLimit(m machine.Machine) int64 {
	if !m.IsOS() {
		return m.Memory
	}
	return readMemoryLimit(os.DirFS("/"))
}

// readMemoryLimit returns the lowest of the machine's memory and the limits of this process's control group and its
// ancestors. root is the root of the file system. The result is 0 where Linux's files are missing.
func readMemoryLimit(root fs.FS) (limit int64) {
	lower := func(file, format string, unit int64) {
		var n int64
		text, _ := fs.ReadFile(root, file) // a missing file is no limit, and neither is "max"
		if _, err := fmt.Sscanf(string(text), format, &n); err == nil && n > 0 && (limit == 0 || n*unit < limit) {
			limit = n * unit
		}
	}
	lower("proc/meminfo", "MemTotal: %d", 1<<10)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // an ID, the controllers, and the group
		var mount string
		var files []string
		switch {
		case len(fields) < 3:
			continue
		case fields[1] == "": // version 2. Beyond memory.high, the kernel all but halts a process
			mount, files = "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		// A container may have its own group mounted as the root, and still see the host's path. So each tail of the
		// path is tried, with its ancestors.
		names := strings.Split(path.Clean("/"+fields[2]), "/")[1:]
		for len(names) > 0 && !exists(root, path.Join(mount, path.Join(names...))) {
			names = names[1:]
		}
		for depth := range len(names) + 1 {
			for _, file := range files {
				lower(path.Join(mount, path.Join(names[:depth]...), file), "%d", 1)
			}
		}
	}
	return limit
}

func exists(root fs.FS, name string) bool {
	_, err := fs.Stat(root, name)
	return err == nil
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
		limit := readMemoryLimit(os.DirFS("/"))
		if limit == current || limit == 0 {
			return
		}
		current = limit
		limitRuntime(limit)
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
