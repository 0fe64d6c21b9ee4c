package server

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestAllowedMemory(t *testing.T) {
	const meminfo, machine = "MemTotal:        1000 kB\nMemFree: 5 kB\n", 1000 << 10
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no Linux": {nil, math.MaxInt64},
		"no limit": {map[string]string{"proc/meminfo": meminfo, "proc/self/cgroup": "0::/a\n",
			"sys/fs/cgroup/a/memory.max": "max\n"}, machine},
		"a limit of systemd's slice": {map[string]string{"proc/meminfo": meminfo, "proc/self/cgroup": "0::/a/b\n",
			"sys/fs/cgroup/a/memory.max": "400\n", "sys/fs/cgroup/a/b/memory.max": "500\n"}, 400},
		"a container of version 1": {map[string]string{"proc/meminfo": meminfo,
			"proc/self/cgroup":                           "5:cpu:/x\n4:memory:/docker/1f\n0::/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "300\n"}, 300},
		"no limit in version 1": {map[string]string{"proc/meminfo": meminfo, "proc/self/cgroup": "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"}, machine},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := allowedMemory(root); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestTheCollectorHasRoomToCopyStacks(t *testing.T) {
	const mib = 1 << 20
	cases := []struct{ heap, stacks, want int64 }{{10, 0, 360}, {90, 140, 290}, {130, 150, 328}, {200, 150, 360}}
	for _, c := range cases {
		if got := ceiling(360*mib, c.heap*mib, c.stacks*mib); got != c.want*mib {
			t.Errorf("with a heap of %d and stacks of %d MiB: %d MiB, want %d", c.heap, c.stacks, got/mib, c.want)
		}
	}
}
