//go:build integration && linux

package processes

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// These tests hold the nodes' count of their memory against real limits.

func limitedNodes(t *testing.T, nodes int, limit int64) Options {
	o := Options{Nodes: nodes, ControlGroups: map[string]string{}}
	for i := range nodes {
		o.ControlGroups[fmt.Sprint("n", i+1)] = limitedGroup(t, limit)
	}
	return o
}

// hashedNames returns names of one length that share no more than their folder, as those of Vault do.
func hashedNames(folder string, length int) func(int) string {
	return func(i int) string {
		hash := fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, i)))
		return (folder + strings.Repeat(hash, length/len(hash)+1))[:length]
	}
}

// A wayToGrow is a kind of request that leaves new records.
type wayToGrow struct {
	keys, clients int // in one request, and at a time
	request       func(keys []string) (method, path, body string)
}

func formatEach(keys []string, format, separator string) string {
	parts := make([]string, len(keys))
	for i, key := range keys {
		parts[i] = fmt.Sprintf(format, key)
	}
	return strings.Join(parts, separator)
}

func byTransactions(operation string) wayToGrow {
	return wayToGrow{64, 4, func(keys []string) (string, string, string) {
		return "PUT", "/v1/txn", "[" + formatEach(keys, operation, ",") + "]"
	}}
}

var waysToGrow = map[string]wayToGrow{
	"PUT":                  {1, 64, func(keys []string) (string, string, string) { return "PUT", "/kv/" + keys[0], "v" }},
	"failing cas":          {1, 64, func(keys []string) (string, string, string) { return "PUT", "/v1/kv/" + keys[0] + "?cas=7", "v" }},
	"transactions":         byTransactions(`{"KV":{"Verb":"set","Key":%q,"Value":"dg=="}}`),
	"failing transactions": byTransactions(`{"KV":{"Verb":"cas","Key":%q,"Value":"dg==","Index":7}}`),
	"imports": {200, 4, func(keys []string) (string, string, string) {
		return "POST", "/import", formatEach(keys, `{"key":%q,"value":"a value"}`, "\n")
	}},
}

// grow sends requests for so many keys, or until one is stopped, and reports whether that has happened.
func (c *Cluster) grow(t *testing.T, way wayToGrow, name func(int) string, count int) bool {
	var clients sync.WaitGroup
	var sent atomic.Int64
	var stopped atomic.Bool
	for range way.clients {
		clients.Go(func() {
			for !t.Failed() && !stopped.Load() && sent.Load() < int64(count) {
				keys, end := make([]string, way.keys), int(sent.Add(int64(way.keys)))
				for i := range keys {
					keys[i] = name(end - 1 - i)
				}
				method, path, body := way.request(keys)
				switch r := c.client.Do(t.Context(), method, c.Address(t, "g1"), path, &body); {
				case strings.Contains(r.Text, "folder_stopped"):
					stopped.Store(true)
				case r.Status != 200 && r.Status != 409 && !strings.Contains(r.Text, "overloaded"):
					t.Errorf("the writer gets %.500v", r.String())
				}
			}
		})
	}
	clients.Wait()
	return stopped.Load()
}

func (c *Cluster) reportOf(t *testing.T, id string) (r diagnosis.Report, percentUsed int64) {
	if err := c.client.Ask(t, c.Address(t, id), "/status", &r); err != nil {
		t.Fatal(err)
	}
	return r, 100 - 100**r.MemoryFree/r.MemorySize
}

// electLeaders sends the requests by which Vault and Patroni get a leader, and then lets those leaders die.
func (c *Cluster) electLeaders(t *testing.T, folder string) {
	consul, err := api.NewClient(&api.Config{Address: c.Address(t, "g1")})
	if err != nil {
		t.Fatal(err)
	}
	session, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{Behavior: "delete", LockDelay: 1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"core/lock", "pg/leader", "pg/members/" + session} {
		load.Eventually(t, patience, "the last leader's lock has ended", func() error {
			held, _, err := consul.KV().Acquire(&api.KVPair{Key: folder + key, Session: session}, nil)
			if err != nil {
				t.Fatalf("acquire %s: %v", key, err)
			} else if !held {
				return fmt.Errorf("%s is held", key)
			}
			return nil
		})
	}
	for _, key := range []string{"core/leader/" + session, "pg/history", "pg/status"} {
		if _, err := consul.KV().Put(&api.KVPair{Key: folder + key}, nil); err != nil {
			t.Fatalf("put %s: %v", key, err)
		}
	}
	if _, err := consul.Session().Destroy(session, nil); err != nil {
		t.Fatal(err)
	}
}

// peakLiveHeap returns the most MiB that a collection has left in a node with gctrace. Resident memory says less, since
// the collector lets garbage fill the limit.
func (c *Cluster) peakLiveHeap(t *testing.T, id string) (peak int) {
	for _, match := range regexp.MustCompile(`->(\d+) MB`).FindAllStringSubmatch(c.process(t, id).Tail(8<<20), -1) {
		live, _ := strconv.Atoi(match[1])
		peak = max(peak, live)
	}
	return peak
}

func TestNoWayToGrowKillsANode(t *testing.T) {
	tier.Verify(t)
	for name, way := range waysToGrow {
		t.Run(name, func(t *testing.T) {
			o := limitedNodes(t, 3, *nodeMemory)
			o.NodeEnv = []string{"GODEBUG=gctrace=1"}
			c := NewCluster(t, o)
			c.electLeaders(t, "jobs/")
			stop := c.startBystanders(t)
			empty, _ := c.reportOf(t, "n1")
			moreThanFit := int(empty.MemorySize) / (100 + *nameLength)
			stopped := c.grow(t, way, hashedNames("jobs/", *nameLength), moreThanFit)
			_, percent := c.reportOf(t, "n1")
			if leavesKeys := !strings.HasPrefix(name, "failing"); (leavesKeys && !stopped) || percent > 94 {
				t.Errorf("the keys take %d %% of their memory, and the client was stopped: %v", percent, stopped)
			}
			c.electLeaders(t, "jobs/")
			if _, err := c.ringkv(t, "g1", "backup", t.TempDir()); err != nil { // the nodes build their version indexes
				t.Error(err)
			}
			stop()
			t.Logf("n1 had %d MiB of live heap at most, with its keys at %d %% of %d MiB", c.peakLiveHeap(t, "n1"), percent,
				empty.MemorySize>>20)
			c.logPeakMemory(t)
		})
	}
}

func TestAnEvictionStopsNoRealFolder(t *testing.T) {
	tier.Verify(t)
	o := limitedNodes(t, 4, 128<<20)
	o.NodeArgs = []string{"-rebalance-after", "5s"}
	c, name := NewCluster(t, o), hashedNames("a/b/c/", 1000)
	const keys = 17_000 // 82 % of one node
	c.grow(t, waysToGrow["PUT"], name, keys)
	c.Kill(t, "n4")
	for _, id := range []string{"n1", "n2", "n3"} {
		load.Eventually(t, 3*patience, id+" has all keys", func() error {
			if r, percent := c.reportOf(t, id); r.Keys < keys || percent < 82 {
				return fmt.Errorf("it has %d, in %d %% of their memory", r.Keys, percent)
			}
			return nil
		})
	}
	if c.grow(t, waysToGrow["PUT"], hashedNames("a/b/c/new", 80), 500) {
		t.Error("the folder is stopped")
	}
}

// A cluster that the last release has nearly filled still takes new keys after the upgrade.
func TestAnUpgradeKeepsTheRoomForKeys(t *testing.T) {
	tier.Verify(t)
	o := limitedNodes(t, 3, 400e6)
	o.Programs = buildReleased(t)
	c := NewCluster(t, o)
	c.grow(t, waysToGrow["transactions"], hashedNames("app/", 80), 280_000)
	for _, name := range append(c.Nodes(), c.Gateways()...) {
		c.replace(t, name, program(""))
		c.WaitWhole(t)
	}
	r, percent := c.reportOf(t, "n1")
	t.Logf("n1 counts %d keys as %d %% of their memory", r.Keys, percent)
	if c.grow(t, waysToGrow["PUT"], hashedNames("app/new", 80), 1000) {
		t.Error("new keys are refused")
	}
	c.electLeaders(t, "service/")
	c.logPeakMemory(t)
}
