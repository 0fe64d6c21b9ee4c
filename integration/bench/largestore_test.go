//go:build linux

package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
)

func TestAnUntrueStatusFailsTheMove(t *testing.T) {
	end := time.Unix(1000, 0)
	moving := func(progress, secondsLeft float64) diagnosis.Status {
		return diagnosis.Status{State: diagnosis.Short, Move: &diagnosis.Move{Progress: progress}, MoveLeft: secondsLeft}
	}
	for name, c := range map[string]struct {
		statuses []diagnosis.Status
		isTrue   bool
	}{
		"close":            {[]diagnosis.Status{moving(0.2, 50), moving(0, 300)}, true},
		"without a time":   {[]diagnosis.Status{moving(0.1, 0)}, true},
		"too far":          {[]diagnosis.Status{moving(0.7, 120), moving(0.1, 120)}, false},
		"too short a time": {[]diagnosis.Status{moving(0.1, 6)}, false},
		"too long a time":  {[]diagnosis.Status{moving(0.1, 400)}, false},
		"well too early":   {[]diagnosis.Status{moving(0.1, 120), {State: diagnosis.Well}}, false},
		"without a move":   {[]diagnosis.Status{{State: diagnosis.Short}}, false},
	} {
		var samples []moveSample
		for _, status := range c.statuses {
			samples = append(samples, moveSample{end.Add(-120 * time.Second), 0.1, status})
		}
		if err := judgeMove(samples, end).err(); (err == nil) != c.isTrue {
			t.Errorf("%s, at a tenth of the keys and 120 s before the end: got %v", name, err)
		}
	}
}

func TestControlGroupsOfBothVersions(t *testing.T) {
	mount := t.TempDir()
	for name, text := range map[string]string{
		"a/cgroup.subtree_control":              "cpu io memory\n",
		"a/b/cgroup.subtree_control":            "memory pids\n",
		"a/io.stat":                             "8:16 rbytes=1 rios=1\n8:1 rbytes=8192 wbytes=5 rios=2 wios=7\n",
		"blkio/blkio.throttle.io_serviced":      "8:16 Read 1\n8:1 Write 7\n8:1 Read 2\nTotal 10\n",
		"blkio/blkio.throttle.io_service_bytes": "8:1 Read 8192\n",
	} {
		file := filepath.Join(mount, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for memberships, want := range map[string]string{"0::/a/b/c\n": "a", "7:blkio:/\n4:memory:/m\n0::/\n": "memory/m"} {
		g, err := parentGroup(mount, memberships)
		if err != nil || g.memoryDir != filepath.Join(mount, want) {
			t.Fatalf("%q: got %v, %v, want %s", memberships, g, err, want)
		}
		g.device = "8:1"
		if reads, err := g.reads(); err != nil || reads != (diskReads{2, 8192}) {
			t.Errorf("%q: got %v, %v, want 2 reads of 8192 bytes", memberships, reads, err)
		}
	}
	if g, err := parentGroup(mount, "0::/other\n"); err == nil {
		t.Errorf("got %v without controllers, want an error", g)
	}
}
