//go:build integration && linux

package processes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/process"
	"ringkv/hashring/membership"
	"ringkv/hashring/membership/consultest"
	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// nodeService is the default of -service.
const nodeService = "ringkv-node"

// beforeClusterIDs is the commit of release 0.4, for buildReleased.
const beforeClusterIDs = "9779ff6d"

// A node that is started under the service of another cluster changes nothing in either of them.
func TestStrayNodeStaysOut(t *testing.T) {
	t.Parallel()
	production := NewCluster(t, Options{})
	staging := newStaging(t, production.Consul)
	live, test := numberedKeys("app/", 200, "production"), numberedKeys("app/", 50, "staging")
	production.store(t, "g1", live)
	staging.store(t, "g1", test)
	productionID, stagingID := production.clusterOf(t, "n1"), staging.clusterOf(t, "n9")
	placement := production.storedPlacement(t)

	stray := func(t *testing.T, cluster string) {
		staging.Start(t, "n9", "RINGKV_SERVICE="+nodeService)
		conflict := staging.awaitConflict(t, "n9")
		if !strings.Contains(conflict, productionID) {
			t.Errorf("the conflict is %q, want it to name %s", conflict, productionID)
		}
		production.awaitFailingCheck(t, "n9", conflict)
		production.awaitStatusText(t, "g1", "n9 belongs to another cluster, "+cluster)
		production.expectKeys(t, "g1", "app/", live)
		production.restart(t, "g1")
		production.expectKeys(t, "g1", "app/", live)
		production.WaitWhole(t)
		production.awaitStatusText(t, "g1", "n9 belongs to another cluster, "+cluster)

		staging.Stop(t, "n9")
		staging.Start(t, "n9")
		staging.WaitWhole(t)
		staging.expectKeys(t, "g1", "app/", test)
		production.expectKeys(t, "g1", "app/", live)
		if id := staging.clusterOf(t, "n9"); id != stagingID {
			t.Errorf("n9 is back in the cluster %s, want %s", id, stagingID)
		}
		if now := production.storedPlacement(t); now != placement {
			t.Errorf("production's placement is %s, and was %s", now, placement)
		}
	}
	t.Run("with its placement", func(t *testing.T) {
		staging.Stop(t, "n9")
		stray(t, stagingID)
	})
	t.Run("without its placement", func(t *testing.T) {
		staging.Stop(t, "n9")
		staging.removePlacement(t, "n9")
		stray(t, "unknown")
	})
}

// A node that has strayed into a cluster of release 0.4 doesn't give it its placement, also once it is
// back in its own. That release goes on asking a node for as long as its address answers.
func TestStrayNodeLeavesAReleaseAlone(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	production := NewCluster(t, Options{Programs: buildReleased(t, beforeClusterIDs)})
	staging := newStaging(t, production.Consul)
	live := numberedKeys("app/", 20, "production")
	production.store(t, "g1", live)
	before := production.storedPlacement(t)

	staging.Stop(t, "n9")
	staging.Start(t, "n9", "RINGKV_SERVICE="+nodeService)
	production.awaitFailingCheck(t, "n9", staging.awaitConflict(t, "n9"))
	staging.Stop(t, "n9")
	staging.Start(t, "n9")
	staging.WaitWhole(t)

	production.Start(t, "n4") // before any change, the controller asks all nodes for their placement
	load.Eventually(t, patience, "production's placement changes", func() error {
		if production.storedPlacement(t) == before {
			return errors.New("it is the same")
		}
		return nil
	})
	if now := production.storedPlacement(t); !strings.Contains(now, `"n1"`) || strings.Contains(now, `"n9"`) {
		t.Fatalf("production's placement is %s", now)
	}
	production.expectKeys(t, "g1", "app/", live)
}

// newStaging starts a cluster with the service staging, a node n9 and a gateway. A change of weight has
// put its generation above that of a new cluster.
func newStaging(t *testing.T, consul *consultest.Agent) *Cluster {
	t.Helper()
	own := []string{"RINGKV_SERVICE=staging"}
	staging := NewCluster(t, Options{Nodes: none, Gateways: none, Consul: consul,
		NodeEnv: own, GatewayEnv: own})
	staging.Start(t, "n9")
	staging.Start(t, "g1")
	staging.WaitWhole(t)
	staging.restart(t, "n9", "RINGKV_WEIGHT=2")
	load.Eventually(t, patience, "staging has a later generation", func() error {
		ring, err := staging.client.Ring(t, staging.Address(t, "g1"))
		if err == nil && ring.Generation == 0 {
			err = errors.New("it has generation 0")
		}
		return err
	})
	return staging
}

// removePlacement deletes a stopped node's copy of the placement.
func (c *Cluster) removePlacement(t *testing.T, id string) {
	t.Helper()
	if err := os.Remove(filepath.Join(c.NodeData(id), "placement.json")); err != nil {
		t.Fatal(err)
	}
}

// storedPlacement returns the placement in Consul.
func (c *Cluster) storedPlacement(t *testing.T) string {
	t.Helper()
	pair, _, err := c.Consul.Client.KV().Get(membership.Key(nodeService), nil)
	if err != nil || pair == nil {
		t.Fatalf("the placement in Consul is %v (%v)", pair, err)
	}
	return string(pair.Value)
}

// awaitFailingCheck waits until all of a node's checks in Consul have run, and one fails with this reason.
func (c *Cluster) awaitFailingCheck(t *testing.T, id, reason string) {
	t.Helper()
	load.Eventually(t, patience, "a check of "+id+" fails with the reason", func() error {
		checks, _, err := c.Consul.Client.Health().Checks(nodeService, nil)
		ran, fails := true, false
		for _, check := range checks {
			if check.ServiceID == nodeService+"-"+id {
				critical := check.Status == api.HealthCritical
				ran = ran && (!critical || check.Output != "")
				fails = fails || critical && strings.Contains(check.Output, reason)
				err = errors.Join(err, fmt.Errorf("%s is %s: %s", check.CheckID, check.Status, check.Output))
			}
		}
		if ran && fails {
			return nil
		}
		return errors.Join(errors.New("none does"), err)
	})
}

// A power cut costs Consul its data and one of five nodes its disk. That node boots first, and founds a
// new cluster. No key of either cluster is lost, and ringkv status names the way back to the old one.
func TestClusterFoundedByMistake(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 5, Gateways: 2})
	old := numberedKeys("app/", 300, "old")
	c.store(t, "g1", old)
	oldID := c.clusterOf(t, "n1")

	c.Kill(t, append(c.Nodes(), "g1")...) // g2 has power of its own
	survivor := c.watchFolder(t, "g2", "app/")
	c.Consul.Empty()
	c.Wipe(t, "n5")
	c.Start(t, "n5")
	c.Start(t, "g1")
	newID := c.clusterOf(t, "n5")
	written := keySet{"app/0": "new", "app/only-new": "new"}
	c.store(t, "g1", written)
	watcher := c.watchFolder(t, "g1", "app/")
	watcher.await(t, written)

	known := false // g1 has learned of an old node
	refused := func() error {
		for _, path := range []string{"/kv/app/1", "/v1/kv/app/?recurse", "/v1/kv/app/?keys", "/export"} {
			r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil)
			if known && (r.Status == 200 || r.Status == 404) {
				t.Fatalf("GET %s = %.300v, although an old node is back", path, r)
			}
			// Consul's routes answer as Consul does, in plain text.
			if r.Status < 500 || !strings.Contains(r.Text, "two clusters") ||
				!strings.HasPrefix(path, "/v1/") && (r.Status != 503 || r.Error != "no_ring") {
				return fmt.Errorf("GET %s = %.300v, want no_ring", path, r)
			}
		}
		return nil
	}
	for _, id := range []string{"n1", "n2", "n3", "n4"} {
		c.Start(t, id)
		c.awaitFailingCheck(t, id, c.awaitConflict(t, id))
		load.Eventually(t, patience, "g1 refuses requests after the start of "+id, refused)
		known = true
	}
	c.restart(t, "g1")
	load.Eventually(t, patience, "g1 refuses requests after a restart", refused)
	c.expectKeys(t, "g2", "app/", old)

	status := c.awaitStatusText(t, "g1", oldID, newID+" (n5)", "stop the nodes")
	way := regexp.MustCompile("keys of " + oldID + ", then run `consul ([^`]+)`").FindStringSubmatch(status)
	if way == nil {
		t.Fatalf("the status names no command that leads to %s: %s", oldID, status)
	}
	c.Stop(t, "n5")
	words := strings.Fields(way[1])
	command(t, consulProgram(t), slices.Insert(words, 2, "-http-addr", c.Consul.Addr)...)

	watcher.await(t, old)
	watcher.expectOnly(t, written, old)
	for _, gateway := range c.Gateways() {
		c.expectKeys(t, gateway, "app/", old)
	}
	if r := c.client.Get(t.Context(), c.Address(t, "g1"), "app/only-new"); r.Status != 404 {
		t.Errorf("a key of the new cluster is %v, want 404", r)
	}
	survivor.await(t, old)
	survivor.expectOnly(t, old)

	out, err := c.ringkv(t, "g1", "export", "-data", c.NodeData("n5"))
	if err := errors.Join(err, written.differences(lastValues(t, out, "app/"))); err != nil {
		t.Errorf("the export of the founder's directory: %v", err)
	}
	c.Stop(t, "n4")
	out, err = c.ringkv(t, "g1", "export", "-incomplete", "-data", c.NodeData("n4")+","+c.NodeData("n5"))
	if why := fmt.Sprint(err); out != "" || !strings.Contains(why, oldID) || !strings.Contains(why, newID) {
		t.Errorf("the export of two clusters' directories = %.200q, %v, want a refusal that names both", out, err)
	}
}

// A folderWatcher follows a folder by blocking queries, and remembers each list that it has got.
type folderWatcher struct {
	mu    sync.Mutex // guards lists
	lists []keySet
}

func (c *Cluster) watchFolder(t *testing.T, gateway, prefix string) *folderWatcher {
	w, kv := &folderWatcher{}, c.consulClient(t, gateway).KV()
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() { w.follow(t.Context(), kv, prefix) })
	return w
}

func (w *folderWatcher) follow(ctx context.Context, kv *api.KV, prefix string) {
	for index := uint64(0); ctx.Err() == nil; {
		keys, meta, err := listKeys(kv, prefix, (&api.QueryOptions{WaitIndex: index}).WithContext(ctx))
		if err != nil {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		index = meta.LastIndex
		w.mu.Lock()
		w.lists = append(w.lists, keys)
		w.mu.Unlock()
	}
}

// await waits until the last list has exactly these keys.
func (w *folderWatcher) await(t *testing.T, want keySet) {
	t.Helper()
	load.Eventually(t, patience, "the watcher has the keys", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.lists) == 0 {
			return errors.New("it has no list")
		}
		return want.differences(w.lists[len(w.lists)-1])
	})
}

// expectOnly checks that each list so far was one of these.
func (w *folderWatcher) expectOnly(t *testing.T, allowed ...keySet) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, got := range w.lists {
		if !slices.ContainsFunc(allowed, func(want keySet) bool { return maps.Equal(got, want) }) {
			t.Errorf("list %d of the watcher has %d keys: %v", i, len(got), allowed[len(allowed)-1].differences(got))
		}
	}
}

// A cluster without Consul has an identity, too.
func TestFixedListsDoNotMix(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: none, Gateways: none, Consul: &consultest.Agent{}})
	nodes := []string{"n1", "n2", "n3"}
	var addrs []string
	for _, name := range append(nodes, "g1") {
		c.programs[name] = c.commandLocked(t, name) // nothing else uses c yet
		addrs = append(addrs, c.Address(t, name))
	}
	list := "RINGKV_NODES=" + strings.Join(addrs[:len(nodes)], ",")
	// A node's id is its address.
	start := func(id, data, list string) {
		c.programs[id] = process.Command{Name: id, Path: program("kvnode"), Log: c.programs[id].Log,
			Args: []string{"-addr", c.Address(t, id), "-data", data}}
		c.Start(t, id, list)
	}
	found := func(dir string, keys keySet) (cluster string) {
		for _, id := range nodes {
			start(id, filepath.Join(dir, id), list)
		}
		c.Start(t, "g1", list)
		cluster = c.clusterOf(t, "n1")
		for _, id := range nodes {
			if other := c.clusterOf(t, id); other != cluster {
				t.Fatalf("n1 is in the cluster %s, and %s in %s", cluster, id, other)
			}
		}
		c.store(t, "g1", keys)
		return cluster
	}
	foreignDir, foreignKeys := t.TempDir(), numberedKeys("app/", 40, "foreign")
	ownDir, ownKeys := t.TempDir(), numberedKeys("app/", 20, "own")
	ownID := found(ownDir, ownKeys)
	c.Kill(t, everyone(c)...)
	foreignID := found(foreignDir, foreignKeys) // later, so that its values would win
	if foreignID == ownID {
		t.Fatalf("two clusters have the ID %s", ownID)
	}
	c.awaitNode(t, "n3", "has keys", func(s nodeStatus) bool { return s.Keys > 0 })
	c.Kill(t, everyone(c)...)

	start("n3", filepath.Join(foreignDir, "n3"), list)
	c.Start(t, "g1", list)
	start("n1", filepath.Join(ownDir, "n1"), list)
	start("n2", filepath.Join(ownDir, "n2"), list)
	c.expectKeys(t, "g1", "app/", ownKeys)
	c.awaitConflict(t, "n3")
	c.awaitStatusText(t, "g1", c.Address(t, "n3")+" belongs to another cluster, "+foreignID)
	ownKeys["app/later"] = "own"
	c.store(t, "g1", keySet{"app/later": "own"})
	c.expectKeys(t, "g1", "app/", ownKeys)
	c.expectInBackup(t, "g1", "app/", ownKeys)

	c.Kill(t, "n2") // n3 must not stand in for it
	now := time.Now().UTC().Format(time.RFC3339Nano)
	for _, path := range []string{"/kv/app/0", "/export", "/log/app/?values=100", "/at/" + now + "/export"} {
		if r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil); r.Status == 200 {
			t.Errorf("with one node of its cluster, GET %s = %.300v", path, r)
		}
	}
	start("n2", filepath.Join(ownDir, "n2"), list)

	c.Kill(t, "n3")
	out, err := c.ringkv(t, "g1", "export", "-data", strings.Join(files(t, foreignDir, "n?"), ","))
	if err := errors.Join(err, foreignKeys.differences(lastValues(t, out, "app/"))); err != nil {
		t.Errorf("the directories of the other cluster: %v", err)
	}

	start("n3", filepath.Join(ownDir, "n3"), "RINGKV_NODES="+strings.Join(addrs[1:len(nodes)], ","))
	if why := c.refusal(t, "n3"); !strings.Contains(why, "start with the same -nodes") {
		t.Fatalf("with another list, n3 says %q, want a refusal", why)
	}
	start("n3", filepath.Join(ownDir, "n3"), list)
	c.WaitRing(t, slices.Sorted(slices.Values(addrs[:len(nodes)]))...)
	c.expectKeys(t, "g1", "app/", ownKeys)
}

// Only the cluster's own Consul can say that a session has ended.
func TestForeignConsulFreesNoLock(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: none, Gateways: none})
	agent := newMovingAgent(t, c.Consul.Addr)
	c.Start(t, "n1")
	c.Start(t, "n2")
	c.Start(t, "n3", "CONSUL_HTTP_ADDR="+agent.Listener.Addr().String())
	c.Start(t, "g1")
	c.Start(t, "g2", "CONSUL_HTTP_ADDR="+agent.Listener.Addr().String())
	c.WaitWhole(t)
	client, locks := c.consulClient(t, "g1"), numberedKeys("locks/", 20, "held")
	holder := newSession(t, client, api.SessionBehaviorDelete)
	for key, value := range locks {
		acquire(t, client, &api.KVPair{Key: key, Value: []byte(value), Session: holder})
	}
	contenders := map[string]string{"g1": newSession(t, client, api.SessionBehaviorRelease)}

	foreign := consultest.Start(t)
	agent.moveTo(foreign.Addr)
	if err := c.Consul.Client.Agent().ServiceDeregister(nodeService + "-n3"); err != nil {
		t.Fatal(err)
	}
	contenders["g2"] = newSession(t, foreign.Client, api.SessionBehaviorRelease)
	contenders["n3"] = contenders["g2"]
	// n3 asks about the session in each round, and it is the first replica of some of the keys.
	load.Eventually(t, patience, "n3 has asked the other Consul three times", func() error {
		if pairs, _, err := client.KV().List("locks/", nil); err == nil && len(pairs) < len(locks) {
			t.Fatalf("%d of %d locks are left", len(pairs), len(locks))
		}
		if n := agent.lookups.Load(); n < 3 {
			return fmt.Errorf("%d lookups", n)
		}
		return nil
	})
	for name, session := range contenders {
		kv := c.consulClient(t, name).KV()
		for key := range locks {
			if held, _, _ := kv.Acquire(&api.KVPair{Key: key, Session: session}, nil); held {
				t.Errorf("a second session has acquired %s at %s", key, name)
			}
		}
	}
	c.expectKeys(t, "g1", "locks/", locks)

	agent.moveTo(c.Consul.Addr)
	c.Consul.Empty()
	c.watchFolder(t, "g1", "locks/").await(t, keySet{})
	becomeLeader(t, client, "locks/0")
}

// newSession returns a session without checks, and with the shortest lock delay.
func newSession(t *testing.T, client *api.Client, behavior string) string {
	t.Helper()
	id, _, err := client.Session().CreateNoChecks(
		&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// acquire takes a free lock. It repeats a request that a busy machine has made fail.
func acquire(t *testing.T, client *api.Client, pair *api.KVPair) {
	t.Helper()
	load.Eventually(t, patience, "a session acquires "+pair.Key, func() error {
		held, _, err := client.KV().Acquire(pair, nil)
		if err == nil && !held {
			t.Fatalf("%s isn't free", pair.Key)
		}
		return err
	})
}

// A movingAgent is a proxy that stands for a Consul agent, which can be made part of another Consul.
type movingAgent struct {
	*httptest.Server
	consul  atomic.Pointer[url.URL]
	lookups atomic.Int64 // of single sessions, since the last move
}

func newMovingAgent(t *testing.T, consul string) *movingAgent {
	a, transport := &movingAgent{}, &http.Transport{}
	a.Server = httptest.NewServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			if strings.HasPrefix(r.In.URL.Path, "/v1/session/info/") {
				a.lookups.Add(1)
			}
			r.SetURL(a.consul.Load())
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	a.moveTo(consul)
	t.Cleanup(func() {
		_ = a.Config.Close() // unlike Close, it doesn't wait for blocking queries
		transport.CloseIdleConnections()
	})
	return a
}

func (a *movingAgent) moveTo(consul string) {
	a.consul.Store(&url.URL{Scheme: "http", Host: consul})
	a.CloseClientConnections()
	a.lookups.Store(0)
}

// The first lock and the first transaction of a cluster need no more nodes than later ones do.
func TestFirstLockWithANodeDown(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, first := range map[string]func(session string) (path, body string){
		"lock": func(session string) (string, string) { return "/v1/kv/first?acquire=" + session, "held" },
		"transaction": func(string) (string, string) {
			return "/v1/txn", `[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"b"}}]`
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := NewCluster(t, Options{})
			path, body := first(c.lastingSession(t))
			c.Stop(t, "n3") // it takes its registration along, which names its wire version
			c.restart(t, "g1")
			c.WaitRing(t, "n1", "n2")
			load.Eventually(t, patience, "PUT "+path, func() error {
				r := c.client.Do(t.Context(), "PUT", c.Address(t, "g1"), path, &body)
				if r.Status == 501 || strings.TrimSpace(r.Text) == "false" {
					t.Fatalf("PUT %s = %v", path, r)
				}
				if r.Status != 200 {
					return errors.New(r.String())
				}
				return nil
			})
		})
	}
}

// commit sets keys in one transaction. It repeats one that a busy machine has made fail.
func commit(t *testing.T, client *api.Client, keys keySet) {
	t.Helper()
	var ops api.TxnOps
	for key, value := range keys {
		ops = append(ops, &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)}})
	}
	load.Eventually(t, patience, "a transaction commits", func() error {
		ok, response, _, err := client.Txn().Txn(ops, nil)
		if err == nil && !ok {
			err = fmt.Errorf("it was rolled back: %+v", response.Errors)
		}
		return err
	})
}
