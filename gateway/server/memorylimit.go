package server

import (
	"bytes"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"ringkv/hashring/machine"
)

// memoryTarget returns the bytes within which the gateway tries to stay: nine tenths of what it may take, or
// GOMEMLIMIT if that is less. The last tenth is for its code and its sockets. The result is huge if nothing is known.
func memoryTarget(m machine.Machine) int64 {
	target := int64(math.MaxInt64)
	if m.IsOS() {
		target = allowedMemory(os.DirFS("/")) / 10 * 9
	}
	given, err := units.RAMInBytes(m.Getenv("GOMEMLIMIT")) // fails if it is empty or off
	if err == nil && given > 0 && given < target {
		return given
	}
	return target
}

// allowedMemory returns the least of the machine's memory, and the limits of the process's control group and of the
// groups above that. root is the root directory of a Linux system. What can't be read is no limit.
func allowedMemory(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	var kibibytes int64
	info, _ := fs.ReadFile(root, "proc/meminfo")
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kibibytes); err == nil {
		least = kibibytes << 10
	}
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		switch {
		case controllers == "": // version 2
			least = min(least, groupLimit(root, "sys/fs/cgroup", group, "memory.max"))
		case slices.Contains(strings.Split(controllers, ","), "memory"):
			least = min(least, groupLimit(root, "sys/fs/cgroup/memory", group, "memory.limit_in_bytes"))
		}
	}
	return least
}

// groupLimit returns the least number in the files of a control group and its ancestors. In a container, only the
// top one may exist, and is then the container's own.
func groupLimit(root fs.FS, mount, group, file string) int64 {
	least := int64(math.MaxInt64)
	for group = path.Clean("/" + group); ; group = path.Dir(group) {
		text, _ := fs.ReadFile(root, path.Join(mount, group, file))
		if limit, err := strconv.ParseInt(string(bytes.TrimSpace(text)), 10, 64); err == nil { // no number is "max"
			least = min(least, limit)
		}
		if group == "/" {
			return least
		}
	}
}
