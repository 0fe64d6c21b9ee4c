package clustercmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// These tests are about honest clients of a cluster that is short of memory.

// fillTo creates keys until they take so many percent of n1's memory.
func fillTo(c clitest.Cluster, percent int64, name func(int) string) {
	c.T.Helper()
	for i := 0; i%5 != 0 || percentUsed(c, "n1") < percent; i++ {
		expectTaken(c, name(i))
	}
}

func percentUsed(c clitest.Cluster, id string) int64 {
	m := c.MemoryOf(id)
	return 100 * (m.Size - m.Free) / m.Size
}

// fetchStatusText returns a new status, in one line.
func fetchStatusText(c clitest.Cluster) string {
	time.Sleep(2 * time.Second)
	_, status, _ := c.Ringkv("status")
	return strings.Join(strings.Fields(status), " ")
}

func expectOutOfSync(c clitest.Cluster, id, cause string) {
	c.T.Helper()
	if r := c.Client.Do(c.T.Context(), "GET", c.Address(c.T, id), "/in-sync", nil); r.Status != 503 ||
		!strings.Contains(r.Text, cause) {
		c.T.Errorf("/in-sync of %s = %v, want %q", id, r, cause)
	}
	for line := range strings.Lines(c.Log(c.T, id)) {
		if strings.Contains(line, cause) && strings.Contains(line, "WARN") {
			return
		}
	}
	c.T.Errorf("%s has logged no warning with %q", id, cause)
}

func TestAKeyCountsTheSameUnlessItIsHeld(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			const keys, perKey, perLock = 60, 240, 208
			var sets api.TxnOps
			for i := range keys {
				sets = append(sets, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: longName("app/", i)}})
			}
			used := func() int64 {
				time.Sleep(5 * time.Second)
				m := c.MemoryOf("n1")
				return m.Size - m.Free
			}
			before := used()
			if ok, _, _, err := c.ConsulClient(t, c.Addr).Txn().Txn(sets, nil); !ok {
				t.Fatal(err)
			}
			unlocked := used()
			if got := (unlocked - before) / keys; got < perKey || got > perKey+10 { // the transaction's decision counts, too
				t.Errorf("a key of a transaction counts %d bytes, want %d", got, perKey)
			}
			if held, err := newLocker(c)(longName("app/", 0)); !held {
				t.Fatal(err)
			}
			c.Restart(t, "n1")
			c.WaitWhole(t)
			if got := used() - unlocked; got != perLock {
				t.Errorf("after a restart, a lock counts %d bytes more, want %d", got, perLock)
			}
		})
}

func TestVaultElectsALeaderInAStoppedFolder(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			expectTaken(c, "vault/core/keyring")
			fillUntilStopped(c, func(i int) string { return longName(fmt.Sprintf("vault/mount%d/", i%4), i) })
			status := fetchStatusText(c)
			if !strings.Contains(status, `the folder "vault/" takes no new keys`) || strings.Contains(status, "rm -r") ||
				strings.Contains(status, "delete") {
				t.Errorf("want the stop, and no advice to delete: %s", status)
			}
			kv, lock := c.ConsulClient(t, c.Addr).KV(), newLocker(c)
			for term := range 2 {
				if held, err := lock("vault/core/lock"); !held {
					t.Fatal(err)
				}
				if _, err := kv.Put(&api.KVPair{Key: fmt.Sprint("vault/core/leader/", term)}, nil); err != nil {
					t.Fatalf("term %d: %v", term, err)
				}
				c.Expect(0, "deleted", "rm", longName("vault/mount0/", 4*term))
				expectStopped(c, "vault/mount0/more")
				if term == 0 {
					c.Kill(t, "n3")
				}
			}
		})
}

func TestAnEvictionStopsNoFolder(t *testing.T) {
	tier.CI(t)
	o := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	o.NodeArgs = []string{"-rebalance-after", "10s"}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		for i := range 442 {
			expectTaken(c, longName("a/b/c/", i))
		}
		c.Kill(t, "n4")
		time.Sleep(2 * time.Minute)
		if status := fetchStatusText(c); percentUsed(c, "n1") < 81 || strings.Contains(status, "takes no new keys") {
			t.Errorf("n1 is at %d %%, want 81 and no stop: %s", percentUsed(c, "n1"), status)
		}
		expectTaken(c, "a/b/c/new", "a/b/c/newer")
	})
}

func TestDeletedKeysWaitForANodeThatIsDown(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			fillTo(c, 70, inFolder("kept/"))
			c.Kill(t, "n3")
			fillUntilStopped(c, func(i int) string {
				c.Client.Do(t.Context(), "DELETE", c.Addr, "/kv/"+longName("app/jobs/", i-1), nil)
				return longName("app/jobs/", i)
			})
			status := fetchStatusText(c)
			if !strings.Contains(status, "deleted keys keep their memory until n3 is back or removed") ||
				strings.Contains(status, "delete ") || strings.Contains(status, "some minutes") {
				t.Errorf("the status is: %s", status)
			}
			c.Start(t, "n3")
			time.Sleep(5 * time.Minute)
			expectTaken(c, "app/jobs/again")
		})
}

func TestAStoreThatDoesNotFitHaltsAnUpdateAndGrantsLocks(t *testing.T) {
	o := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		fillTo(c, 70, inFolder("kept/"))
		o.Memory["n1"] /= 2
		c.Restart(t, "n1")
		time.Sleep(30 * time.Second)
		expectOutOfSync(c, "n1", "takes no new keys: its keys need")
		c.Expect(0, "the keys of n1 fill their memory", "status")
		expectStopped(c, "kept/new")
		if held, err := newLocker(c)("service/pg/leader"); !held {
			t.Errorf("the lock is refused: %v", err)
		}
	})
}

func TestAStopOfTheTopLevelSlowsNoOtherFolder(t *testing.T) {
	o := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	o.Zones = &inprocess.Zones{AB: 2 * time.Millisecond, AC: 150 * time.Millisecond, BC: 150 * time.Millisecond}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		timeToPut := func(key string) time.Duration {
			time.Sleep(3 * time.Second)
			began := time.Now()
			expectTaken(c, key)
			return time.Since(began)
		}
		expectTaken(c, "calm/key", "outside")
		usual := timeToPut("calm/key")
		fillUntilStopped(c, inFolder("job-"))
		if first, next := timeToPut("calm/key"), timeToPut("calm/key"); first > 2*usual || next > usual {
			t.Errorf("beside the stop, writes take %v and %v, and took %v before", first, next, usual)
		}
		if took := timeToPut("outside"); took > 2*usual {
			t.Errorf("a write of an existing key under the stop takes %v, and took %v before", took, usual)
		}
		expectStopped(c, "job-new")
		c.Client.Do(t.Context(), "DELETE", c.Addr, "/v1/kv/job-?recurse", nil)
		time.Sleep(5 * time.Minute)
		for range 4 { // these writes bring the news
			timeToPut("outside")
		}
		if took := timeToPut("new"); took > usual {
			t.Errorf("after the stop, a write takes %v, and took %v before", took, usual)
		}
	})
}
