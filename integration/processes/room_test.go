//go:build integration && linux

package processes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/consultest"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// smallDisks mounts a file system for each node. data is for Options.Data.
func smallDisks(t *testing.T, size string, ids ...string) (mounts map[string]string, data func(id string) string) {
	mounts = map[string]string{}
	for _, id := range ids {
		mounts[id] = mountTmpfs(t, size)
	}
	return mounts, func(id string) string {
		if mounts[id] == "" {
			return ""
		}
		return filepath.Join(mounts[id], "data")
	}
}

// usedPercent returns how full a file system is.
func usedPercent(t *testing.T, dir string) uint64 {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		t.Error(err)
		return 100
	}
	return 100 - 100*stat.Bavail/stat.Blocks
}

// awaitState waits until the status at g1 has a level, and says all of these texts.
func (c *Cluster) awaitState(t *testing.T, level diagnosis.Level, says ...string) {
	t.Helper()
	load.Eventually(t, patience, fmt.Sprintf("the status is %s, and says %q", level, says), func() error {
		var s diagnosis.Status
		if err := c.client.Ask(t, c.Address(t, "g1"), "/cluster", &s); err != nil {
			return err
		}
		text := strings.Join(strings.Fields(s.Text()), " ")
		isMissing := func(part string) bool { return !strings.Contains(text, part) }
		if s.State != level || slices.ContainsFunc(says, isMissing) {
			return fmt.Errorf("it is %s:\n%s", s.State, s.Text())
		}
		return nil
	})
}

var junkValue = strings.Repeat("j", 32<<10)

// writeJunk has eight clients give large values to existing keys, each until it is refused or has enough. New keys
// would be stopped before the disks are full. It returns the keys that were acknowledged, and those that were refused
// with the outcome none, and so are still empty.
func (c *Cluster) writeJunk(t *testing.T, enough func() bool) (acked, refused []string) {
	var mu sync.Mutex
	var clients sync.WaitGroup
	gateway := c.Address(t, "g1")
	const keysEach = 500
	for client := range 8 {
		clients.Go(func() {
			for i := range keysEach {
				if r := c.client.Put(t.Context(), gateway, fmt.Sprint("junk/", client, "/", i), ""); r.Status != 200 {
					t.Errorf("PUT of an empty key: %v", r)
				}
			}
		})
	}
	clients.Wait()
	for client := range 8 {
		clients.Go(func() {
			for i := 0; i < keysEach && !enough(); i++ {
				key := fmt.Sprint("junk/", client, "/", i)
				r := c.client.Put(t.Context(), gateway, key, junkValue)
				mu.Lock()
				if r.Status == 200 {
					acked = append(acked, key)
				} else if r.Outcome == "none" {
					refused = append(refused, key)
				}
				mu.Unlock()
				if r.Outcome == "none" && strings.Contains(r.Text, "full disk") {
					return
				}
			}
		})
	}
	clients.Wait()
	return acked, refused
}

// keepReading reads and lists until stop is called. None of that may fail.
func (c *Cluster) keepReading(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var reader sync.WaitGroup
	gateway := c.Address(t, "g1")
	reader.Go(func() {
		poll.Every(ctx, 100*time.Millisecond, nil, func(context.Context) {
			for _, path := range []string{"/kv/kept/0", "/v1/kv/kept/?recurse", "/v1/kv/?keys"} {
				if r := c.client.Do(t.Context(), "GET", gateway, path, nil); r.Status != 200 && ctx.Err() == nil {
					t.Errorf("GET %s: %v", path, r)
					cancel()
				}
			}
		})
	})
	stop = func() { cancel(); reader.Wait() }
	t.Cleanup(stop)
	return stop
}

// A client writes until all disks are full. Each way out then works alone.
func TestARunawayWriterIsNoOutage(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for name, wayOut := range map[string]func(t *testing.T, c *Cluster, acked []string){
		"its keys are deleted": func(t *testing.T, c *Cluster, _ []string) {
			if r := c.client.Do(t.Context(), "DELETE", c.Address(t, "g1"), "/v1/kv/junk/?recurse", nil); r.Status != 200 {
				t.Fatalf("DELETE ?recurse: %v", r)
			}
			c.expectKeys(t, "g1", "junk/", load.KeySet{})
		},
		"ringkv rm deletes its keys": func(t *testing.T, c *Cluster, _ []string) {
			if out, err := c.ringkv(t, "g1", "rm", "-r", "-yes", "-json", "junk/"); err != nil || !strings.Contains(out, `"atomic":true`) {
				t.Fatalf("rm -r: %v, after %s", err, out[max(0, len(out)-500):])
			}
			c.expectKeys(t, "g1", "junk/", load.KeySet{})
		},
		"a node is added": func(t *testing.T, c *Cluster, acked []string) {
			c.Start(t, "n4")
			c.WaitWhole(t)
			for _, key := range acked {
				if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Value != junkValue {
					t.Fatalf("GET %s, which was acknowledged: %.200s", key, r)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			mounts, data := smallDisks(t, "64m", "n1", "n2", "n3")
			c, kept := NewCluster(t, Options{Data: data}), load.NumberedKeys("kept/", 60, "v")
			c.store(t, "g1", kept)
			stop := c.keepReading(t)
			acked, refused := c.writeJunk(t, func() bool { return false })
			c.awaitState(t, diagnosis.Down, "No keys can be written now: too many disks are full", "enlarge the disk, add a node")
			for _, key := range refused {
				if r := c.client.Get(t.Context(), c.Address(t, "g1"), key); r.Status != 200 || r.Value != "" {
					t.Errorf("GET %s, which was refused: %.200s", key, r)
				}
			}
			if _, err := c.ringkv(t, "g1", "backup", t.TempDir()); err != nil {
				t.Error(err)
			}
			c.Kill(t, "n2")
			fill(t, mounts["n2"]) // what little is left
			c.Start(t, "n2")
			c.WaitWhole(t)

			wayOut(t, c, acked)
			c.awaitState(t, diagnosis.Well, "One node may fail")
			c.put(t, "new", junkValue)
			stop()
			c.expectKeys(t, "g1", "kept/", kept)
		})
	}
}

// Four nodes have disks at 80 %, and one stays away for longer than -rebalance-after.
func TestAnEvictionFillsNoDisk(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	mounts, data := smallDisks(t, "64m", "n1", "n2", "n3", "n4")
	c := NewCluster(t, Options{Nodes: 4, Data: data, NodeArgs: []string{"-rebalance-after", "2s"}})
	c.writeJunk(t, func() bool { // one node may lag, since a write needs only two replicas
		return usedPercent(t, mounts["n1"]) >= 80 || usedPercent(t, mounts["n2"]) >= 80
	})
	c.awaitState(t, diagnosis.Well, "its copies won't fit on the other nodes")
	generation := c.generation(t)
	c.Kill(t, "n4")
	load.Eventually(t, patience, "the controller says that there is no room", func() error {
		for _, id := range []string{"n1", "n2", "n3"} {
			if strings.Contains(c.process(t, id).Tail(64<<10), "n4 down for too long, but there is no room") {
				return nil
			}
		}
		return errors.New("no log has that")
	})
	c.awaitState(t, diagnosis.Short, "n4 stays in the placement", "n1 lacks")
	consultest.Await(t, "the metrics have the room that is lacking", func() bool {
		return metric(t, c, "ringkv_cluster_room_lacking_bytes") > 0
	})
	c.put(t, "new", junkValue)
	c.Start(t, "n4")
	c.awaitState(t, diagnosis.Well, "One node may fail")
	if now := c.generation(t); now != generation {
		t.Errorf("the generation has gone from %d to %d", generation, now)
	}
}

// Another program fills two disks of three, and somebody adds a node, which can't help with that.
func TestStatusKnowsFullDisks(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	mounts, data := smallDisks(t, "200m", "n2", "n3")
	c, kept := NewCluster(t, Options{Data: data}), load.NumberedKeys("kept/", 60, "v")
	c.store(t, "g1", kept)
	stop := c.keepReading(t)
	fill(t, mounts["n2"])
	fill(t, mounts["n3"])
	c.awaitState(t, diagnosis.Down, "No keys can be written", "n3 rejects writes", "which other files fill")
	if r := c.client.Do(t.Context(), "GET", c.Address(t, "n2"), "/metrics", nil); !strings.Contains(r.Text, "\nringkv_store_disk_full 1\n") {
		t.Error("the metrics of n2 have no full disk")
	}
	if r := c.client.Put(t.Context(), c.Address(t, "g1"), "kept/new", "v"); r.Status != 503 || r.Outcome != "none" {
		t.Errorf("PUT with two full disks: %v", r)
	}
	c.Start(t, "n4")
	c.WaitWhole(t)
	c.expectKeys(t, "g1", "kept/", kept)
	for _, dir := range mounts {
		command(t, "mount", "-o", "remount,size=400m", dir)
	}
	c.awaitState(t, diagnosis.Well, "One node may fail") // without a write that would show it
	c.put(t, "new", "2")
	stop()
}

// Each fault of a disk has its own cause and advice in the status.
func TestStatusNamesWhatIsWrongWithADisk(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	disk := newDisk(t)
	disk.mount(t, 5)
	c := NewCluster(t, Options{Data: func(id string) string {
		return map[string]string{"n1": filepath.Join(disk.dir, "data")}[id]
	}})
	stop2, stop3 := inject(t, c.process(t, "n2"), "fsync:delay_enter=2300000"), inject(t, c.process(t, "n3"), "fsync:delay_enter=2300000")
	c.awaitState(t, diagnosis.Down, "too many disks are slow", "n2 has a slow disk")
	stop2()
	stop3()
	c.awaitState(t, diagnosis.Well, "One node may fail")

	if err := os.RemoveAll(c.NodeData("n2")); err != nil {
		t.Fatal(err)
	}
	c.awaitState(t, diagnosis.Short, "n2 failed", "n2 can't serve: the data directory was deleted")
	c.Stop(t, "n2")
	c.Wipe(t, "n2")
	c.Start(t, "n2")
	c.awaitState(t, diagnosis.Well, "One node may fail")

	c.Freeze(t, "n1")                                    // an fsync that is under way may fail with EIO instead
	command(t, "mount", "-o", "remount,abort", disk.dir) // as ext4 does after an I/O error
	c.Thaw(t, "n1")
	c.awaitState(t, diagnosis.Short, "n1 failed", "its file system is read-only")
}
