package machine

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// WithMemoryLimit returns m with a limit that the operator has stated. It overrules the detected one, unless it is 0.
func (m Machine) WithMemoryLimit(bytes int64) Machine {
	m.statedMemory = bytes
	return m
}

// MemoryLimit returns the bytes of memory that a program on m may use, or 0 if that is unknown.
func (m Machine) MemoryLimit() int64 {
	if m.statedMemory > 0 {
		return m.statedMemory
	}
	return m.detectMemoryLimit()
}

// RuntimeMemoryLimit is MemoryLimit for the garbage collector. It is never above the detected limit, which the kernel
// enforces whatever the operator has stated.
func (m Machine) RuntimeMemoryLimit() int64 {
	detected := m.detectMemoryLimit()
	if detected == 0 || m.statedMemory == 0 {
		return max(detected, m.statedMemory)
	}
	return min(detected, m.statedMemory)
}

func (m Machine) detectMemoryLimit() int64 {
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
		for line := range strings.Lines(string(text)) {
			if _, err := fmt.Sscanf(line, format, &n); err == nil && n > 0 && (limit == 0 || n*unit < limit) {
				limit = n * unit
			}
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
		default:
			continue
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
		// Version 1 also reports the limits of ancestors that a container can't see. Version 2 hides them.
		lower(path.Join(mount, path.Join(names...), "memory.stat"), "hierarchical_memory_limit %d", 1)
	}
	return limit
}

func exists(root fs.FS, name string) bool {
	_, err := fs.Stat(root, name)
	return err == nil
}
