package machine

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// MemoryLimit returns the bytes of memory that a program on m may use, or 0 if that is unknown.
func (m Machine) MemoryLimit() int64 {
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
