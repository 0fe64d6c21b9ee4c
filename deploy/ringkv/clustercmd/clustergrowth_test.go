package clustercmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// longName returns a name of 80 bytes.
func longName(prefix string, i int) string { return fmt.Sprintf("%s%0*d", prefix, 80-len(prefix), i) }

func inFolder(folder string) func(int) string {
	return func(i int) string { return longName(folder, i) }
}

func tryPut(c clitest.Cluster, key string) load.Reply {
	return c.Client.Put(c.T.Context(), c.Addr, key, "v")
}

func expectTaken(c clitest.Cluster, keys ...string) {
	c.T.Helper()
	for _, key := range keys {
		if r := tryPut(c, key); r.Status != 200 {
			c.T.Fatalf("PUT %s = %v, want 200", key, r)
		}
	}
}

func expectStopped(c clitest.Cluster, key string) {
	c.T.Helper()
	if r := tryPut(c, key); r.Status != 507 || r.Error != "folder_stopped" || r.Outcome != "none" {
		c.T.Fatalf("PUT %s = %v, want folder_stopped with the outcome none", key, r)
	}
	if r := c.Client.Get(c.T.Context(), c.Addr, key); r.Status != 404 {
		c.T.Fatalf("GET %s, which was refused = %v", key, r)
	}
}

// fillUntilStopped creates keys until one is refused, and returns how many were taken.
func fillUntilStopped(c clitest.Cluster, name func(int) string) int {
	c.T.Helper()
	for i := range 2000 {
		if r := tryPut(c, name(i)); r.Error == "folder_stopped" {
			expectStopped(c, name(i))
			return i
		} else if r.Status != 200 {
			c.T.Fatalf("PUT %s = %v", name(i), r)
		}
	}
	c.T.Fatal("the client is never stopped")
	return 0
}

// removeStopped deletes a folder that the status names as stopped, and waits until it takes keys again.
func removeStopped(c clitest.Cluster, want string, within time.Duration, flags ...string) {
	c.T.Helper()
	time.Sleep(2 * time.Second) // the gateway reuses a status for a second
	if _, status, _ := c.Ringkv("status"); !strings.Contains(status, fmt.Sprintf("the folder %q takes no new keys", want)) {
		c.T.Fatalf("the status doesn't name %s:\n%s", want, status)
	}
	c.Expect(0, "", append(append([]string{"rm", "-r", "-yes", "-q"}, flags...), want)...)
	for removed := time.Now(); tryPut(c, want+"again").Status != 200; {
		if time.Since(removed) > within {
			c.T.Fatalf("%v after rm -r, PUT = %v", within, tryPut(c, want+"again"))
		}
		time.Sleep(10 * time.Second)
	}
}

func newLocker(c clitest.Cluster) func(key string) (bool, error) {
	c.T.Helper()
	consul := c.ConsulClient(c.T, c.Addr)
	session, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{}, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	return func(key string) (bool, error) {
		held, _, err := consul.KV().Acquire(&api.KVPair{Key: key, Session: session}, nil)
		return held, err
	}
}

func TestAFolderThatGrowsIsStopped(t *testing.T) {
	for name, o := range map[string]inprocess.Options{
		"equal nodes":    clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		"one small node": clitest.WithMemory(clitest.LargeMemory, clitest.LargeMemory, clitest.SmallMemory),
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
				watcher, lock := c.WatchFolder(t, "g1", "app/config/"), newLocker(c)
				taken := fillUntilStopped(c, inFolder("app/jobs/"))
				if m := c.MemoryOf("n3"); m.Free < m.Size*15/100 || m.Free > m.Size*18/100 {
					t.Errorf("after %d keys, %d of %d bytes are free, want a sixth", taken, m.Free, m.Size)
				}
				expectTaken(c, "app/config/a", "other/b", "c", longName("app/jobs/", 0))
				watcher.Await(t, inprocess.Keys{"app/config/a": "v"})
				if held, err := lock("app/jobs/leader"); !held || err != nil {
					t.Errorf("a lock on a new key of the folder = %v, %v", held, err)
				}
				c.Expect(0, "deleted", "rm", longName("app/jobs/", 1))
				c.Expect(0, `the folder "app/jobs/" takes no new keys, since its growth would fill the memory of`, "status")
				c.Expect(0, "MEMORY FREE", "status")

				c.Kill(t, "n3")
				time.Sleep(30 * time.Second)
				expectStopped(c, "app/jobs/while-down")
				expectTaken(c, "other/while-down")
				c.Start(t, "n3")
				c.WaitWhole(t)
				time.Sleep(time.Minute)
				if r := c.Client.Local(t.Context(), c.Address(t, "n3"), "other/while-down"); r.Status != 200 {
					t.Errorf("n3 hasn't taken the repair: %v", r)
				}
				fillUntilStopped(c, inFolder("app/jobs/more"))
				removeStopped(c, "app/jobs/", 5*time.Minute, "-include-locked")
			})
		})
	}
}

// The small node's replies come after each quorum, and after the next write has begun.
func TestAFarSmallNodeStopsAFolder(t *testing.T) {
	o := clitest.WithMemory(clitest.LargeMemory, clitest.LargeMemory, clitest.SmallMemory)
	o.Zones = &inprocess.Zones{AB: 2 * time.Millisecond, AC: 20 * time.Millisecond, BC: 20 * time.Millisecond}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		if taken := fillUntilStopped(c, inFolder("jobs/")); taken > 500 {
			t.Errorf("the folder has taken %d keys, want 478 and those in flight", taken)
		}
	})
}

func TestEachRouteRefusesANewKeyInAStoppedFolder(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			expectTaken(c, "jobs/old", "jobs/gone", "other/source")
			c.Expect(0, "", "rm", "jobs/gone")
			fillUntilStopped(c, inFolder("jobs/"))
			before := c.MemoryOf("n1")

			const set = `{"KV":{"Verb":"set","Key":"%s","Value":"dg=="}}`
			for _, r := range []struct {
				method, path, body, header string
				status                     int
			}{
				{"PUT", "/kv/jobs/new", "v", "If-None-Match: *", 507},
				{"PUT", "/v1/kv/jobs/new", "v", "", 500},
				{"PUT", "/v1/kv/jobs/new?cas=0", "v", "", 500},
				{"PUT", "/v1/txn", fmt.Sprintf("["+set+"]", "jobs/new"), "", 500},
				{"PUT", "/v1/txn", fmt.Sprintf("["+set+","+set+"]", "other/new", "jobs/new"), "", 500},
				{"POST", "/apply/jobs/", `{"keys":[{"key":"jobs/new","value":"v"}]}`, "Content-Type: application/json", 507},
				{"POST", "/import", `{"key":"jobs/new","value":"v"}` + "\n", "", 507},
				{"POST", "/import?replace", `{"key":"jobs/new","value":"v"}` + "\n", "", 507},
			} {
				var headers []string
				if r.header != "" {
					headers = append(headers, r.header)
				}
				got := c.Client.Do(t.Context(), r.method, c.Addr, r.path, &r.body, headers...)
				mayHaveHappened := got.Outcome == "unknown" || strings.Contains(got.Text, "may have happened")
				if got.Status != r.status || !strings.Contains(got.Text, "folder_stopped") || mayHaveHappened {
					t.Errorf("%s %s = %v, want %d folder_stopped without effect", r.method, r.path, got, r.status)
				}
			}
			got := c.Client.Do(t.Context(), "PUT", c.Addr, "/v1/kv/jobs/absent?cas=7", new("v"))
			if !strings.HasPrefix(got.Text, "false") {
				t.Errorf("a condition that fails = %v, want false", got)
			}
			var failing api.TxnOps
			for i := range 64 {
				failing = append(failing, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVCAS, Key: fmt.Sprint("jobs/absent", i), Index: 7}})
			}
			if ok, _, _, err := c.ConsulClient(t, c.Addr).Txn().Txn(failing, nil); ok || err != nil {
				t.Errorf("a transaction whose conditions fail = %v, %v, want false", ok, err)
			}
			file := filepath.Join(t.TempDir(), "keys.jsonl")
			if err := os.WriteFile(file, []byte(`{"key":"jobs/new","value":"a value"}`+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			for _, args := range [][]string{
				{"put", "jobs/new", "v"}, {"import", file}, {"cp", "other/source", "jobs/new"},
			} {
				c.Expect(1, `the folder "jobs/" takes no new keys`, args...)
			}
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("the commands took %v, so they have retried", took)
			}
			if after := c.MemoryOf("n1"); after != before {
				t.Errorf("the refused requests have changed n1 from %+v to %+v", before, after)
			}

			for path, body := range map[string]string{
				"/v1/kv/jobs/old": "w",
				"/v1/txn":         fmt.Sprintf("["+set+","+set+"]", "other/new", "jobs/old"),
			} {
				if got := c.Client.Do(t.Context(), "PUT", c.Addr, path, &body); got.Status != 200 {
					t.Errorf("PUT %s of an existing key = %v", path, got)
				}
			}
			c.Addr = c.Address(t, "n2") // a node coordinates, too. It learns of the stop from its first write
			expectTaken(c, "jobs/old")
			expectStopped(c, "jobs/new")
		})
}

func TestOtherWaysToGrowAreStopped(t *testing.T) {
	for name, runAway := range map[string]func(c clitest.Cluster){
		"keys outside folders":  func(c clitest.Cluster) { fillUntilStopped(c, inFolder("")) },
		"a folder for each key": func(c clitest.Cluster) { fillUntilStopped(c, func(i int) string { return longName("", i) + "/k" }) },
		"locks": func(c clitest.Cluster) {
			lock := newLocker(c)
			for i := range 2000 {
				if _, err := lock(longName("locks/", i)); err != nil && strings.Contains(err.Error(), "folder_stopped") {
					return
				} else if err != nil {
					c.T.Fatal(err)
				}
			}
			c.T.Fatal("the client is never stopped")
		},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
				func(t *testing.T, c clitest.Cluster) {
					expectTaken(c, "app/a")
					runAway(c)
					expectTaken(c, "app/b")
					c.Expect(0, "takes no new keys", "status")
				})
		})
	}
}

// The other nodes take far more keys than the small one has room for, and repair would bring it all of them.
func TestASmallNodeThatWasDownTakesNoMoreThanFits(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	clitest.WithCluster(t, clitest.WithMemory(clitest.LargeMemory, clitest.LargeMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			c.Store(t, "g1", inprocess.NumberedKeys("other/", 50, "old"))
			c.Kill(t, "n3")
			for i := range 1100 {
				expectTaken(c, longName("jobs/", i))
				if i%3 == 0 { // n3 has no memory for tombstones either
					c.Client.Do(t.Context(), "DELETE", c.Addr, "/kv/"+longName("jobs/", i), nil)
				}
			}
			others := inprocess.NumberedKeys("other/", 50, "new")
			c.Store(t, "g1", others)
			c.Start(t, "n3")
			time.Sleep(2 * time.Minute)
			if m := c.MemoryOf("n3"); m.Free == 0 || m.Keys+m.Tombstones < 400 {
				t.Fatalf("n3 has %+v, want most of its memory used, and some free", m)
			}
			for key, want := range others {
				if r := c.Client.Local(t.Context(), c.Address(t, "n3"), key); r.Value != want {
					t.Errorf("n3 has %s = %v, want %q", key, r, want)
				}
			}
			expectOutOfSync(c, "n3", "no memory for the keys that it has missed")
			expectTaken(c, "other/a")
			const usualCollection = 20 * time.Minute // the tombstones that n3 lacks take the memory that it frees early
			removeStopped(c, "jobs/", usualCollection)
			time.Sleep(usualCollection)
			c.Expect(0, "All keys have three copies", "status")
			if m := c.MemoryOf("n3"); m.Keys != c.MemoryOf("n1").Keys {
				t.Errorf("n3 has %+v, and n1 has %+v", m, c.MemoryOf("n1"))
			}
		})
}

func TestRemovingKeyByKeyTakesNoMemory(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			c.Store(t, "g1", inprocess.NumberedKeys("jobs/", 50, "v"))
			time.Sleep(time.Second)
			before := c.MemoryOf("n1")
			c.Expect(0, "50 of 50 keys deleted", "rm", "-r", "-yes", "-key-by-key", "jobs/")
			if after := c.MemoryOf("n1"); after.Tombstones != before.Tombstones+50 {
				t.Errorf("n1 had %+v, and now has %+v, want one tombstone for each key", before, after)
			}
		})
}

func TestAnHonestFolderIsWarnedAndGetsRoom(t *testing.T) {
	o := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		name := inFolder("vault/logical/kv/")
		for i := range 420 {
			expectTaken(c, name(i))
		}
		time.Sleep(2 * time.Second)
		if out := c.Expect(0, "raise the nodes' memory limit", "status"); strings.Contains(out, "takes no new keys") {
			t.Errorf("the warning comes only with the stop:\n%s", out)
		}
		fillUntilStopped(c, name)
		for _, id := range c.Nodes() {
			o.Memory[id] *= 2
			c.Stop(t, id)
			c.Start(t, id)
			c.WaitWhole(t)
		}
		expectTaken(c, name(2000))
		time.Sleep(time.Minute)
		if out := c.Expect(0, "All keys have three copies", "status"); strings.Contains(out, "To do") {
			t.Errorf("the status still warns:\n%s", out)
		}
	})
}

func TestNoRebalanceBeginsThatMemoryCannotHold(t *testing.T) {
	tier.CI(t)
	o := clitest.WithMemory(clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory, clitest.SmallMemory)
	o.Memory["n5"], o.NodeArgs = clitest.SmallMemory/4, []string{"-rebalance-after", "10s"}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		for i := range 500 {
			expectTaken(c, longName("app/", i))
		}
		generation := c.Generation(t)
		c.Expect(0, "its copies won't fit on the other nodes", "status")
		if out, err := c.Operate(t, "n4", "leave"); err == nil || !strings.Contains(err.Error(), "of memory") {
			t.Errorf("kvnode leave = %q, %v, want a refusal for memory", out, err)
		}
		c.Start(t, "n5")
		time.Sleep(time.Minute)
		c.Expect(0, "give it more memory, or a lower -weight", "status")
		c.Kill(t, "n4")
		time.Sleep(time.Minute)
		c.Expect(1, "n4 stays in the placement", "status")
		if now := c.Generation(t); now != generation {
			t.Errorf("the generation has gone from %d to %d", generation, now)
		}
	})
}

func TestALargeStoppedFolderCanBeRemoved(t *testing.T) {
	clitest.WithCluster(t, clitest.WithMemory(3*clitest.SmallMemory, 3*clitest.SmallMemory, 3*clitest.SmallMemory),
		func(t *testing.T, c clitest.Cluster) {
			if keys := fillUntilStopped(c, inFolder("jobs/")); keys <= changeset.MaxKeys {
				t.Fatalf("the folder has stopped at %d keys, which is few enough for one transaction", keys)
			}
			removeStopped(c, "jobs/", 5*time.Minute)
		})
}
