package machine

import (
	"testing"
	"testing/fstest"
)

func TestReadMemoryLimit(t *testing.T) {
	const machine, unlimited = 8 << 30, "9223372036854771712\n"
	for name, tc := range map[string]struct {
		groups string
		files  map[string]string // below /sys/fs/cgroup
		want   int64
	}{
		"no control group": {"", nil, machine},
		"version 2, without a limit": {"0::/system.slice/kvnode.service\n",
			map[string]string{"system.slice/kvnode.service/memory.max": "max\n"}, machine},
		"version 2, in a container": {"0::/\n", map[string]string{"memory.max": "400\n"}, 400},
		"version 2, with a lower parent": {"0::/a/b\n",
			map[string]string{"a/b/memory.max": "500\n", "a/memory.max": "300\n", "c/memory.max": "1\n"}, 300},
		"version 2, with memory.high": {"0::/a\n", map[string]string{"a/memory.max": "500\n", "a/memory.high": "450\n"}, 450},
		"version 1, nested": {"5:cpu:/c\n4:memory:/a/b\n0::/\n", map[string]string{
			"memory/memory.limit_in_bytes": unlimited, "memory/a/memory.limit_in_bytes": "600\n",
			"memory/a/b/memory.limit_in_bytes": unlimited, "memory/c/memory.limit_in_bytes": "1\n"}, 600},
		"version 1, in a container that sees the host's path": {"4:memory:/docker/1f\n",
			map[string]string{"memory/memory.limit_in_bytes": "700\n"}, 700},
		"version 1, nested in such a container": {"4:cpu,memory:/docker/1f/a\n", map[string]string{
			"memory/memory.limit_in_bytes": "700\n", "memory/a/memory.limit_in_bytes": "200\n"}, 200},
		"version 1, with a parent outside the container": {"4:memory:/ecs/task/1f\n", map[string]string{
			"memory/memory.limit_in_bytes": unlimited,
			"memory/memory.stat":           "cache 1\nhierarchical_memory_limit 800\nhierarchical_memsw_limit 900\n"}, 800},
	} {
		root := fstest.MapFS{
			"proc/meminfo":     {Data: []byte("MemTotal:        8388608 kB\nMemFree:  1 kB\n")},
			"proc/self/cgroup": {Data: []byte(tc.groups)},
		}
		for file, text := range tc.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := readMemoryLimit(root); got != tc.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, tc.want)
		}
	}
	if got := readMemoryLimit(fstest.MapFS{}); got != 0 {
		t.Errorf("without Linux's files, the limit is %d, want 0", got)
	}
}

func TestStatedMemoryOverrulesTheDetectedLimit(t *testing.T) {
	for _, c := range []struct{ detected, stated, limit, runtime int64 }{
		{0, 0, 0, 0}, {400, 0, 400, 400}, {0, 300, 300, 300}, {400, 300, 300, 300}, {400, 500, 500, 400},
	} {
		m := Machine{Network: struct{ Network }{}, Memory: c.detected}.WithMemoryLimit(c.stated)
		if m.MemoryLimit() != c.limit || m.RuntimeMemoryLimit() != c.runtime {
			t.Errorf("the limit is %d, and %d for the runtime, want %+v", m.MemoryLimit(), m.RuntimeMemoryLimit(), c)
		}
	}
}
