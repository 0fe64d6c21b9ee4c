//go:build integration && linux

package processes

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/base/poll"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

var (
	nodeMemory = flag.Int64("node-memory", 128<<20, "the memory limit of the small nodes that clients fill with keys")
	nameLength = flag.Int("name-length", 1000, "the length of the names in TestNoWayToGrowKillsANode")
)

// limitedGroup makes a memory control group of version 1 below the test's own, and returns its directory.
func limitedGroup(t *testing.T, limit int64) string {
	groups, _ := os.ReadFile("/proc/self/cgroup") // without the file, nothing matches
	own := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(groups)
	if own == nil {
		t.Skip("the machine has no memory control groups of version 1")
	}
	dir, err := os.MkdirTemp(filepath.Join("/sys/fs/cgroup/memory", string(own[1])), "ringkv-test-")
	if err != nil {
		t.Skipf("the test may not make a control group: %v", err)
	}
	t.Cleanup(func() {
		load.Eventually(t, patience, "the control group is removed", func() error { return os.Remove(dir) })
	})
	if err := os.WriteFile(filepath.Join(dir, "memory.limit_in_bytes"), fmt.Append(nil, limit), 0); err != nil {
		t.Fatal(err)
	}
	return dir
}

// startBystanders runs clients that must see no error until stop is called: one renews a session and its lock, and
// writes a new key, one watches that key's folder, and one reads.
func (c *Cluster) startBystanders(t *testing.T) (stop func()) {
	consul, err := api.NewClient(&api.Config{Address: c.Address(t, "g1")})
	if err != nil {
		t.Fatal(err)
	}
	session, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{TTL: "30s"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c.put(t, "kept/0", "v")
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var rounds, index atomic.Uint64
	run := func(name string, pause time.Duration, step func() error) {
		clients.Go(func() {
			poll.Every(ctx, pause, nil, func(context.Context) {
				if err := step(); err != nil && ctx.Err() == nil {
					t.Errorf("%s: %v", name, err)
				}
			})
		})
	}
	run("the lock's holder", time.Second, func() error {
		if entry, _, err := consul.Session().Renew(session, nil); err != nil || entry == nil {
			return fmt.Errorf("the session is %v: %w", entry, err)
		}
		if held, _, err := consul.KV().Acquire(&api.KVPair{Key: "service/leader", Session: session}, nil); !held {
			return fmt.Errorf("the lock is lost: %w", err)
		}
		_, err := consul.KV().Put(&api.KVPair{Key: fmt.Sprint("service/rounds/", rounds.Add(1))}, nil)
		return err
	})
	run("the watch", 10*time.Millisecond, func() error {
		_, meta, err := consul.KV().List("service/", (&api.QueryOptions{WaitIndex: index.Load()}).WithContext(ctx))
		if err == nil {
			index.Store(meta.LastIndex)
		}
		return err
	})
	run("the reader", 50*time.Millisecond, func() error {
		if r := c.client.Get(ctx, c.Address(t, "g1"), "kept/0"); r.Value != "v" {
			return fmt.Errorf("GET = %v", r)
		}
		return nil
	})
	stop = func() { cancel(); clients.Wait() }
	t.Cleanup(stop)
	return stop
}

// runAway has clients create keys with names of 80 bytes in jobs/, each until it is stopped. Each run has its own
// names.
func (c *Cluster) runAway(t *testing.T, run, clients int, value string) {
	var writers sync.WaitGroup
	var next atomic.Int64
	for range clients {
		writers.Go(func() {
			for !t.Failed() {
				r := c.client.Put(t.Context(), c.Address(t, "g1"), fmt.Sprintf("jobs/%d%074d", run, next.Add(1)), value)
				if r.Error == "folder_stopped" && r.Outcome == "none" {
					return
				} else if r.Status != 200 && r.Error != "overloaded" {
					t.Errorf("the runaway gets %v", r)
				}
			}
		})
	}
	writers.Wait()
	t.Logf("the folder was stopped after %d writes", next.Load())
}

// removeStoppedFolder deletes the folder that the status names, and waits until the folder takes keys again.
func (c *Cluster) removeStoppedFolder(t *testing.T, room string) {
	c.awaitState(t, diagnosis.Well, `the folder "jobs/" takes no new keys, since its growth would fill the `+room)
	began := time.Now()
	if _, err := c.ringkv(t, "g1", "rm", "-r", "-yes", "-q", "jobs/"); err != nil {
		t.Fatal(err)
	}
	removed := time.Now()
	load.Eventually(t, 3*patience, "the folder takes keys again", func() error {
		if r := c.client.Put(t.Context(), c.Address(t, "g1"), "jobs/again", "v"); r.Status != 200 {
			return fmt.Errorf("PUT = %v", r)
		}
		return nil
	})
	t.Logf("rm -r took %v, and the folder took keys %v later", removed.Sub(began), time.Since(removed))
}

func TestKeysWithoutEndKillNoNode(t *testing.T) {
	tier.Verify(t)
	for name, factors := range map[string][]int64{"equal nodes": {1, 1, 1}, "one small node": {4, 4, 1}} {
		t.Run(name, func(t *testing.T) {
			groups := map[string]string{}
			for i, factor := range factors {
				groups[fmt.Sprint("n", i+1)] = limitedGroup(t, factor**nodeMemory)
			}
			c := NewCluster(t, Options{ControlGroups: groups})
			stop := c.startBystanders(t)
			c.runAway(t, 1, 64, "v")
			c.logPeakMemory(t)
			c.Kill(t, "n3")
			c.store(t, "g1", load.NumberedKeys("missed/", 100, "v"))
			c.Start(t, "n3")
			c.WaitWhole(t)
			if onlyN3HadStopped := factors[2] < factors[0]; onlyN3HadStopped {
				// The restart has cleared the stop on n3, but the gateway refuses new keys until n3 has answered.
				c.awaitOK(t, "PUT", "g1", "/kv/jobs/resumed", "v")
			}
			c.runAway(t, 2, 64, "v")
			c.removeStoppedFolder(t, "memory")
			stop()
			c.logPeakMemory(t)
			c.awaitState(t, diagnosis.Well, "One node may fail")
		})
	}
}

// logPeakMemory logs the highest resident memory of each node, and fails the test if one has died.
func (c *Cluster) logPeakMemory(t *testing.T) {
	for _, id := range c.Nodes() {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.process(t, id).PID())) // a dead process has none
		peak := regexp.MustCompile(`VmHWM:\s*(.*)`).FindSubmatch(status)
		if peak == nil {
			t.Fatalf("%s has died", id)
		}
		t.Logf("%s took %s at most", id, peak[1])
	}
}

func TestLargeValuesUnderNewNamesFillNoDisk(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	_, data := smallDisks(t, "256m", "n1", "n2", "n3")
	c, value := NewCluster(t, Options{Data: data}), strings.Repeat("j", 200<<10)
	stop := c.startBystanders(t)
	c.runAway(t, 1, 8, value)
	c.put(t, "other/large", value)
	c.removeStoppedFolder(t, "disk")
	stop()
}
