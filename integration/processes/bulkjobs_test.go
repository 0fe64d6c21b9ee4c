//go:build integration && linux

package processes

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"ringkv/hashring/placement"
	"ringkv/integration/harness/tier"
)

// keyMemoryOf returns how much of a node's memory for keys is used, and its size.
func (c *Cluster) keyMemoryOf(t *testing.T, id string) (used, size int64) {
	var status struct {
		Free int64 `json:"memory_free_bytes"`
		Size int64 `json:"memory_size_bytes"`
	}
	if err := c.client.Ask(t, c.Address(t, id), "/status", &status); err != nil {
		t.Fatal(err)
	}
	return status.Size - status.Free, status.Size
}

// fillFolder creates keys with names of 1,000 bytes until there are most of them, or the folder is stopped.
func (c *Cluster) fillFolder(t *testing.T, folder string, most int64) {
	var writers errgroup.Group
	var next atomic.Int64
	for range 32 {
		writers.Go(func() error {
			for i := next.Add(1); i <= most; i = next.Add(1) {
				r := c.client.Put(t.Context(), c.Address(t, "g1"), fmt.Sprintf("%s%0*d", folder, 1000-len(folder), i), "v")
				if r.Error == "folder_stopped" {
					break
				} else if r.Status != 200 && r.Error != "overloaded" {
					return fmt.Errorf("PUT = %.300v", r)
				}
			}
			return nil
		})
	}
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
}

func TestAFullStoreFitsIntoAnEqualCluster(t *testing.T) {
	tier.Verify(t)
	const limit, mount = 160e6, "vault/logical/m1/"
	newCluster := func(t *testing.T) *Cluster {
		return NewCluster(t, Options{ControlGroups: map[string]string{
			"n1": limitedGroup(t, limit), "n2": limitedGroup(t, limit), "n3": limitedGroup(t, limit)}})
	}
	run := func(t *testing.T, c *Cluster, args ...string) string {
		t.Helper()
		out, err := c.ringkv(t, "g1", args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	source, place := newCluster(t), t.TempDir()
	_, size := source.keyMemoryOf(t, "n1")
	capacity := size / placement.KeyMemory(1, 1000)
	source.fillFolder(t, "vault/logical/m0/", capacity*40/100)
	source.fillFolder(t, mount, capacity*15/100) // more than will be free
	source.fillFolder(t, "jobs/", capacity)
	source.fillFolder(t, "app/", capacity/100)
	want := run(t, source, "ls", "-r")
	expectAllKeys := func(t *testing.T, c *Cluster) {
		t.Helper()
		got := run(t, c, "ls", "-r")
		used, _ := c.keyMemoryOf(t, "n1")
		t.Logf("%d keys take %d %% of the memory for keys", strings.Count(got, "\n"), 100*used/size)
		if got != want || 100*used/size < 88 {
			t.Errorf("want the source's %d keys, and at least 88 %%", strings.Count(want, "\n"))
		}
		c.logPeakMemory(t)
	}
	run(t, source, "backup", place)

	t.Run("restore", func(t *testing.T) {
		target := newCluster(t)
		run(t, target, "restore", place)
		expectAllKeys(t, target)
	})
	t.Run("mirror", func(t *testing.T) {
		target := newCluster(t)
		run(t, target, "mirror", "-once", "-all", "-from", source.Address(t, "g1"))
		expectAllKeys(t, target)
	})
	t.Run("undo", func(t *testing.T) {
		before := time.Now().Format(time.RFC3339Nano)
		run(t, source, "rm", "-r", "-yes", "-q", mount)
		run(t, source, "undo", "-yes", "-q", "-to", before, mount)
		expectAllKeys(t, source)
	})
}

func TestARestoreChecksTheRoomOfDisks(t *testing.T) {
	tier.Verify(t)
	withDisk := func(size string) *Cluster {
		_, data := smallDisks(t, size, "n1")
		return NewCluster(t, Options{Nodes: 1, Replicas: 1, Data: data})
	}
	source, place := withDisk("256m"), t.TempDir()
	source.runAway(t, 1, 8, strings.Repeat("j", 200<<10))
	if _, err := source.ringkv(t, "g1", "backup", place); err != nil {
		t.Fatal(err)
	}
	equal := withDisk("256m")
	for range 2 {
		if _, err := equal.ringkv(t, "g1", "restore", place); err != nil {
			t.Errorf("the restore to an equal disk: %v", err)
		}
	}
	smaller := withDisk("210m")
	if _, err := smaller.ringkv(t, "g1", "restore", place); !strings.Contains(fmt.Sprint(err), "MiB of disk space") {
		t.Errorf("the restore to a smaller disk = %v, want a refusal", err)
	}
	smaller.expectKeys(t, "g1", "jobs/", nil)
}
