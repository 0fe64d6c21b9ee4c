package clustercmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/load"
	"ringkv/integration/inprocess"
)

// A node that is started under the service of another cluster changes nothing in either of them.
func TestStrayNodeStaysOut(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, production clitest.Cluster) {
		staging := newStaging(t, production)
		live, test := inprocess.NumberedKeys("app/", 200, "production"), inprocess.NumberedKeys("app/", 50, "staging")
		production.Store(t, "g1", live)
		staging.Store(t, "g9", test)
		productionID, stagingID := production.ClusterOf(t, "n1"), staging.ClusterOf(t, "n9")
		placement := production.StoredPlacement(t)

		stray := func(cluster string) {
			staging.Start(t, "n9", "RINGKV_SERVICE="+clitest.NodeService)
			conflict := awaitConflict(staging, t, "n9")
			if !strings.Contains(conflict, productionID) {
				t.Errorf("the conflict is %q, want it to name %s", conflict, productionID)
			}
			awaitFailingCheck(production, t, "n9", conflict)
			awaitStatusText(production, t, "n9 belongs to another cluster, "+cluster)
			production.ExpectKeys(t, "g1", "app/", live)
			production.Restart(t, "g1")
			production.WaitReady(t, "g1")
			production.ExpectKeys(t, "g1", "app/", live)
			production.WaitWhole(t)
			awaitStatusText(production, t, "n9 belongs to another cluster, "+cluster)

			staging.Stop(t, "n9")
			staging.Start(t, "n9")
			staging.WaitWhole(t)
			staging.ExpectKeys(t, "g9", "app/", test)
			production.ExpectKeys(t, "g1", "app/", live)
			if id := staging.ClusterOf(t, "n9"); id != stagingID {
				t.Errorf("n9 is back in the cluster %s, want %s", id, stagingID)
			}
			if now := production.StoredPlacement(t); now != placement {
				t.Errorf("production's placement is %s, and was %s", now, placement)
			}
		}
		staging.Stop(t, "n9")
		stray(stagingID)

		staging.Stop(t, "n9")
		if err := os.Remove(filepath.Join(staging.NodeData("n9"), "placement.json")); err != nil {
			t.Fatal(err)
		}
		stray("unknown")
	})
}

// newStaging starts a cluster with the service staging, a node n9 and a gateway g9. A change of weight has
// put its generation above that of a new cluster.
func newStaging(t *testing.T, production clitest.Cluster) clitest.Cluster {
	t.Helper()
	own := []string{"RINGKV_SERVICE=staging"}
	alone := []string{own[0], "-bootstrap-expect", "1"}
	staging := production
	staging.Cluster = production.Neighbor(t, inprocess.Options{NodeArgs: alone, GatewayArgs: own})
	staging.Start(t, "n9")
	staging.Start(t, "g9")
	staging.WaitWhole(t)
	staging.Restart(t, "n9", "RINGKV_WEIGHT=2")
	load.Eventually(t, inprocess.Patience, "staging has a later generation", func() error {
		ring, err := staging.Client.Ring(t, staging.Address(t, "g9"))
		if err == nil && ring.Generation == 0 {
			err = errors.New("it has generation 0")
		}
		return err
	})
	staging.WaitWhole(t)
	return staging
}

// awaitFailingCheck waits until all of a node's checks in Consul have run, and one fails with this reason.
func awaitFailingCheck(c clitest.Cluster, t *testing.T, id, reason string) {
	t.Helper()
	health := c.ConsulClient(t, inprocess.ConsulAddress).Health()
	load.Eventually(t, inprocess.Patience, "a check of "+id+" fails with the reason", func() error {
		checks, _, err := health.Node("consul", nil)
		ran, fails := true, false
		for _, check := range checks {
			if check.ServiceID == clitest.NodeService+"-"+id {
				critical := check.Status == api.HealthCritical
				ran = ran && (!critical || check.Output != "")
				fails = fails || (critical && strings.Contains(check.Output, reason))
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
	clitest.WithCluster(t, inprocess.Options{Nodes: 5, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		old := inprocess.NumberedKeys("app/", 300, "old")
		c.Store(t, "g1", old)
		oldID := c.ClusterOf(t, "n1")

		c.Kill(t, append(c.Nodes(), "g1")...) // g2 has power of its own
		survivor := c.WatchFolder(t, "g2", "app/")
		c.Consul.Empty()
		c.Wipe(t, "n5")
		c.Start(t, "n5", "-bootstrap-expect", "1")
		c.Start(t, "g1")
		newID := c.ClusterOf(t, "n5")
		c.WaitReady(t, "g1")
		c.Expect(0, "", "restore", "-open") // it is closed if g2 has registered again by now
		written := inprocess.Keys{"app/0": "new", "app/only-new": "new"}
		c.Store(t, "g1", written)
		watcher := c.WatchFolder(t, "g1", "app/")
		watcher.Await(t, written)

		known := false // g1 has learned of an old node
		refused := func() error {
			for _, path := range []string{"/kv/app/1", "/v1/kv/app/?recurse", "/v1/kv/app/?keys", "/export"} {
				r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil)
				if known && (r.Status == 200 || r.Status == 404) {
					t.Fatalf("GET %s = %.300v, although an old node is back", path, r)
				}
				// Consul's routes answer as Consul does, in plain text.
				if r.Status < 500 || !strings.Contains(r.Text, "two clusters") ||
					(!strings.HasPrefix(path, "/v1/") && (r.Status != 503 || r.Error != "no_ring")) {
					return fmt.Errorf("GET %s = %.300v, want no_ring", path, r)
				}
			}
			return nil
		}
		for _, id := range []string{"n1", "n2", "n3", "n4"} {
			c.Start(t, id)
			awaitFailingCheck(c, t, id, awaitConflict(c, t, id))
			load.Eventually(t, inprocess.Patience, "g1 refuses requests after the start of "+id, refused)
			known = true
		}
		c.Restart(t, "g1")
		load.Eventually(t, inprocess.Patience, "g1 refuses requests after a restart", refused)
		c.ExpectKeys(t, "g2", "app/", old)

		status := awaitStatusText(c, t, oldID, newID+" (n5)", "stop the nodes")
		way := regexp.MustCompile("keys of " + oldID + ", then run `consul kv delete -http-addr=CONSUL_AGENT ([^` ]+)`").
			FindStringSubmatch(status)
		if way == nil {
			t.Fatalf("the status names no command that leads to %s: %s", oldID, status)
		}
		c.Stop(t, "n5")
		if _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Delete(way[1], nil); err != nil {
			t.Fatal(err)
		}

		watcher.Await(t, old)
		watcher.ExpectOnly(t, written, old)
		for _, gateway := range c.Gateways() {
			c.ExpectKeys(t, gateway, "app/", old)
		}
		if r := c.Client.Get(t.Context(), c.Address(t, "g1"), "app/only-new"); r.Status != 404 {
			t.Errorf("a key of the new cluster is %v, want 404", r)
		}
		survivor.Await(t, old)
		survivor.ExpectOnly(t, old)

		expectLines(t, "the export of the founder's directory", c.Expect(0, "", "export", "-data", c.NodeData("n5")), written)
		c.Stop(t, "n4")
		code, out, why := c.Ringkv("export", "-incomplete", "-data", c.NodeData("n4")+","+c.NodeData("n5"))
		if code == 0 || out != "" || !strings.Contains(why, oldID) || !strings.Contains(why, newID) {
			t.Errorf("the export of two clusters' directories = %d, %.200q, %s, want a refusal that names both", code, out, why)
		}
	})
}

// A cluster without Consul has an identity, too.
func TestFixedListsDoNotMix(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true}, func(t *testing.T, c clitest.Cluster) {
		nodes, all := c.Nodes(), append(c.Nodes(), "g1")
		// fill stores keys in a cluster that has just been founded, kills it, and moves its directories to dir.
		fill := func(dir string, keys inprocess.Keys) (cluster string) {
			cluster = c.ClusterOf(t, "n1")
			for _, id := range nodes {
				if other := c.ClusterOf(t, id); other != cluster {
					t.Fatalf("n1 is in the cluster %s, and %s in %s", cluster, id, other)
				}
			}
			c.Store(t, "g1", keys)
			c.AwaitNode(t, "n3", "has keys", func(s clitest.NodeStatus) bool { return s.Keys > 0 })
			c.Kill(t, all...)
			for _, id := range nodes {
				moveData(t, c.NodeData(id), filepath.Join(dir, id))
			}
			return cluster
		}
		startWith := func(dir, id string, extra ...string) {
			moveData(t, filepath.Join(dir, id), c.NodeData(id))
			c.Start(t, id, extra...)
		}
		foreignDir, foreignKeys := c.NodeData("foreign"), inprocess.NumberedKeys("app/", 40, "foreign")
		ownDir, ownKeys := c.NodeData("own"), inprocess.NumberedKeys("app/", 20, "own")
		ownID := fill(ownDir, ownKeys)
		for _, name := range all {
			c.Start(t, name)
		}
		c.WaitWhole(t)
		foreignID := fill(foreignDir, foreignKeys) // later, so that its values would win
		if foreignID == ownID {
			t.Fatalf("two clusters have the ID %s", ownID)
		}

		startWith(foreignDir, "n3")
		c.Start(t, "g1")
		startWith(ownDir, "n1")
		startWith(ownDir, "n2")
		c.WaitReady(t, "g1")
		c.ExpectKeys(t, "g1", "app/", ownKeys)
		awaitConflict(c, t, "n3")
		awaitStatusText(c, t, c.Address(t, "n3")+" belongs to another cluster, "+foreignID)
		ownKeys["app/later"] = "own"
		c.Store(t, "g1", inprocess.Keys{"app/later": "own"})
		c.ExpectKeys(t, "g1", "app/", ownKeys)
		backups := t.TempDir()
		c.Expect(0, "", "backup", backups)
		files, err := filepath.Glob(filepath.Join(backups, "*.gz"))
		if len(files) != 1 {
			t.Fatalf("the backups are %v (%v), want one", files, err)
		}
		expectLines(t, "the backup", clitest.Zcat(t, files[0]), ownKeys)
		expectLines(t, "/log/app/", c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), "/log/app/?values=100", nil).Text, ownKeys)

		c.Kill(t, "n2") // n3 must not stand in for it
		now := time.Now().UTC().Format(time.RFC3339Nano)
		for _, path := range []string{"/kv/app/0", "/export", "/log/app/?values=100", "/at/" + now + "/export"} {
			if r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), path, nil); r.Status == 200 {
				t.Errorf("with one node of its cluster, GET %s = %.300v", path, r)
			}
		}
		c.Start(t, "n2")

		c.Kill(t, "n3")
		dirs := []string{filepath.Join(foreignDir, "n1"), filepath.Join(foreignDir, "n2"), c.NodeData("n3")}
		expectLines(t, "the directories of the other cluster", c.Expect(0, "", "export", "-data", strings.Join(dirs, ",")), foreignKeys)

		c.Wipe(t, "n3")
		startWith(ownDir, "n3", "-nodes", c.Address(t, "n2")+","+c.Address(t, "n3"))
		if err := c.AwaitExit(t, "n3"); !strings.Contains(fmt.Sprint(err), "start with the same -nodes") {
			t.Fatalf("with another list, n3 ends with %v, want a refusal", err)
		}
		c.Start(t, "n3")
		c.WaitRing(t, c.Address(t, "n1"), c.Address(t, "n2"), c.Address(t, "n3"))
		c.ExpectKeys(t, "g1", "app/", ownKeys)
	})
}

func moveData(t *testing.T, from, to string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.Rename(from, to)); err != nil {
		t.Fatal(err)
	}
}

// expectLines checks that the lines of an export or a log leave exactly these keys below app/.
func expectLines(t *testing.T, what, text string, want inprocess.Keys) {
	t.Helper()
	got := inprocess.Keys{}
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var l struct{ Key, Value, Change string }
		if err := decoder.Decode(&l); err != nil {
			t.Fatalf("%s: %v: %s", what, err, text)
		} else if l.Change == "delete" {
			delete(got, l.Key)
		} else if strings.HasPrefix(l.Key, "app/") {
			got[l.Key] = l.Value
		}
	}
	if err := want.Differences(got); err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

// awaitStatusText waits until ringkv status prints all of these texts. It returns the output as one
// line, with single spaces.
func awaitStatusText(c clitest.Cluster, t *testing.T, texts ...string) (status string) {
	t.Helper()
	load.Eventually(t, inprocess.Patience, fmt.Sprintf("ringkv status says %q", texts), func() error {
		_, out, errs := c.Ringkv("status")
		status = strings.Join(strings.Fields(out), " ")
		if slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(status, s) }) {
			return fmt.Errorf("it says:\n%s%s", out, errs)
		}
		return nil
	})
	return status
}

// awaitConflict waits until a node says that it stays out, and returns why.
func awaitConflict(c clitest.Cluster, t *testing.T, id string) string {
	t.Helper()
	return c.AwaitNode(t, id, "stays out", func(s clitest.NodeStatus) bool { return s.Conflict != "" }).Conflict
}
