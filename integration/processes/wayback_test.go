//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/load"
)

// The steps of TestUpgrade for releases without locks. The first lock changes the format of the data,
// after which the way back to such a release takes -format 4.

// lockedKeys is enough for every node to store a lock.
const lockedKeys = 20

func lockedKey(i int) string { return fmt.Sprint("leaders/", i) }

// keysAt returns a client of the KV API of a node or gateway.
func (c *Cluster) keysAt(t *testing.T, name string) *api.KV {
	t.Helper()
	return apiAt(t, c.Address(t, name)).KV()
}

func apiAt(t *testing.T, addr string) *api.Client {
	t.Helper()
	config := api.DefaultConfig()
	config.Address = addr
	client, err := api.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(config.Transport.CloseIdleConnections)
	return client
}

// lastingSession returns a session that has no TTL and no checks, and a short lock delay.
func (c *Cluster) lastingSession(t *testing.T) string {
	t.Helper()
	entry := &api.SessionEntry{LockDelay: time.Millisecond}
	id, _, err := apiAt(t, c.Consul.Addr).Session().CreateNoChecks(entry, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// expectNoLocks checks that a program refuses a lock with 501, and names the reason.
func (c *Cluster) expectNoLocks(t *testing.T, name, reason string) {
	t.Helper()
	pair := &api.KVPair{Key: "leaders/refused", Session: c.lastingSession(t)}
	_, _, err := c.keysAt(t, name).Acquire(pair, nil)
	if got := fmt.Sprint(err); !strings.Contains(got, "501") || !strings.Contains(got, reason) {
		t.Errorf("?acquire at %s: %v, want 501 with %q", name, err, reason)
	}
}

// transactedKeys are written by one transaction, whose records have format 5 as well.
var transactedKeys = []string{"accounts/a", "accounts/b"}

// lockKeys acquires the first locks of the cluster and commits its first transaction, under load.
func (c *Cluster) lockKeys(t *testing.T, _ string) {
	l := c.startUpgradeLoad(t, load.Steady, c.Gateways()...)
	l.Fault("the first locks")
	kv, session := c.keysAt(t, "g1"), c.lastingSession(t)
	for i := range lockedKeys {
		pair := &api.KVPair{Key: lockedKey(i), Value: []byte(lockedKey(i)), Session: session}
		if held, _, err := kv.Acquire(pair, nil); !held || err != nil {
			t.Fatalf("acquire %s: %v, %v", pair.Key, held, err)
		}
	}
	var ops api.KVTxnOps
	for _, key := range transactedKeys {
		ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(key)})
	}
	if ok, _, _, err := kv.Txn(ops, nil); !ok || err != nil {
		t.Fatalf("a transaction of two keys: %v, %v", ok, err)
	}
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{OnlyRaces: true})
}

// refuseOldGateway starts a gateway that would overwrite locks.
func (c *Cluster) refuseOldGateway(t *testing.T, old string) {
	c.options.Programs = old
	c.Start(t, "g9")
	load.Eventually(t, patience, "the old gateway says why it is refused", func() error {
		reply := c.client.Get(t.Context(), c.Address(t, "g9"), lockedKey(0))
		if said := reply.String() + c.process(t, "g9").Tail(16<<10); !strings.Contains(said,
			"has begun to store locks") {
			return fmt.Errorf("it says %s", said)
		}
		return nil
	})
	if reply := c.client.Put(t.Context(), c.Address(t, "g9"), lockedKey(0), "lost"); reply.Status == 200 {
		t.Errorf("the old gateway has overwritten a lock: %s", reply)
	}
	c.Stop(t, "g9")
	c.Forget("g9")
}

// refuseOldNode starts the old program in a directory that has locks.
func (c *Cluster) refuseOldNode(t *testing.T, old string) {
	c.Stop(t, "n1")
	before := filesIn(t, c.NodeData("n1"))
	// Each start writes node.json again, and an older program leaves out this member.
	before["node.json"] = strings.Replace(before["node.json"], ",\n  \"short_ceilings\": true", "", 1)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	command := c.programs["n1"]
	start := exec.CommandContext(ctx, filepath.Join(old, "kvnode"), command.Args...)
	start.Env = command.Env
	if out, err := start.CombinedOutput(); err == nil || !strings.Contains(string(out), "its format is 5") {
		t.Errorf("the old node ends with %v: %s", err, out)
	}
	if !maps.Equal(before, filesIn(t, c.NodeData("n1"))) {
		t.Error("the old node has changed the directory")
	}
	c.Start(t, "n1")
	c.WaitWhole(t)
}

// filesIn returns the contents of the files of a data directory by name, but for its lock file.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, e := range entries {
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files[e.Name()] = string(text)
	}
	delete(files, "lock")
	return files
}

// dropLocks restarts each node with -format 4, under load. The variable stays set: old programs
// ignore it.
func (c *Cluster) dropLocks(t *testing.T, today string) {
	for _, id := range c.Nodes() {
		load.Eventually(t, patience, id+" has no transaction records", func() error {
			reply := c.client.Do(t.Context(), "GET", c.Address(t, id), "/metrics", nil)
			if !strings.Contains(reply.Text, "\nringkv_replica_transaction_records 0\n") {
				return fmt.Errorf("its metrics, with status %d, don't say so", reply.Status)
			}
			return nil
		})
		command := c.programs[id]
		command.Env = append(command.Env, "RINGKV_FORMAT=4")
		c.programs[id] = command
	}
	c.restartNodes(t, c.Nodes(), today, load.Steady, load.Promise{OnlyRaces: true})
	c.expectNoLocks(t, "g1", "-format 4")
	c.expectValuesWithoutLocks(t, "")
}

func (c *Cluster) expectValuesWithoutLocks(t *testing.T, _ string) {
	kv := c.keysAt(t, "g1")
	keys := slices.Clone(transactedKeys)
	for i := range lockedKeys {
		keys = append(keys, lockedKey(i))
	}
	for _, key := range keys {
		if pair, _, err := kv.Get(key, nil); pair == nil || string(pair.Value) != key || pair.Session != "" {
			t.Errorf("%s is %+v, %v, want its value without a session", key, pair, err)
		}
	}
}
