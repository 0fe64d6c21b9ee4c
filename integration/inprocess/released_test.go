//go:build !smallring

package inprocess_test

import (
	"archive/zip"
	"encoding/json"
	"io/fs"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/rollout"
	"ringkv/hashring"
	"ringkv/integration/inprocess"
	"ringkv/node/replica"
	"ringkv/node/store/datadir"
	"ringkv/node/store/jsonstore"
)

// The cluster of release 0.7 ran with Consul and -replicas 1:
//
//	n1 deletes collected/ ─► a copy, n1-outdated ─► tombstone collection, after 10 minutes ─► changed/ is written twice
//	─► a rollout in app/ reaches m1 and m2 ─► m1 to m3 read, m4 doesn't ─► n2 joins ─► SIGTERM before n2's backfill
//
// So only n1 has the history of the slots that have moved to n2. The archive has the data directories without their
// hints and reserve, consul.json from `consul kv export ringkv/`, and expected.json. Never replace it.
var release07 = release{archive: "testdata/acfa3fe3.zip", replicas: 1, nodes: []string{"n1", "n2"}}

// The cluster of release 0.8 ran in this package, with all backfills stalled:
//
//	changed/ is written ─► n4 joins ─► changed/ is written ─► n4 dies, and is evicted ─► changed/ is written
//	─► m1 watches app/, m2 watches two keys, m3 reads one ─► a rollout reaches m1 and m2 ─► m2 watches only one ─► SIGTERM
//
// So the slots that have come back from n4 have an earlier term, and m2 owes the rollout a key. The archive has the same
// kinds of files as that of 0.7. Never replace it.
var release08 = release{archive: "testdata/3e82f80d.zip", replicas: 3, nodes: []string{"n1", "n2", "n3"}}

// A release describes the archive of a stopped cluster.
type release struct {
	archive  string
	replicas int
	nodes    []string
}

// A releasedCluster has the data directories and Consul's keys of a release, and no running program yet.
type releasedCluster struct {
	rolloutDriver
	nodes    []string
	archive  fs.FS
	expected struct {
		Stopped time.Time
		History map[string]string          // responses to point-in-time reads, by path
		Dropped []string                   // the paths of those reads that failed with value_dropped
		Reads   map[string]json.RawMessage // responses during the rollout, by path
		Session string                     // the holder of a lock
		Rollout rollout.Status             // the response to the last renewal of the lease
	}
}

// withReleased calls body at the fake time at which the release stopped, so that the rollout's lease still lasts.
func withReleased(t *testing.T, r release, body func(t *testing.T, c *releasedCluster)) {
	t.Parallel()
	archive, err := zip.OpenReader(r.archive)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	synctest.Test(t, func(t *testing.T) {
		c := &releasedCluster{nodes: r.nodes, archive: archive}
		var pairs api.KVPairs
		for name, into := range map[string]any{"expected.json": &c.expected, "consul.json": &pairs} {
			text, err := fs.ReadFile(archive, name)
			if err == nil {
				err = json.Unmarshal(text, into)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Until(c.expected.Stopped))
		t.Cleanup(func() { time.Sleep(inprocess.Patience) }) // lets timeouts expire, as inprocess.Test does
		c.rolloutDriver = newRolloutDriver(t,
			inprocess.New(t, inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None, Replicas: r.replicas}))
		for _, pair := range pairs {
			if _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Put(pair, nil); err != nil {
				t.Fatal(err)
			}
		}
		for _, id := range r.nodes {
			c.restore(id, id)
		}
		body(t, c)
	})
}

// restore replaces a node's data directory with a directory of the archive.
func (c *releasedCluster) restore(id, from string) {
	c.t.Helper()
	c.Wipe(c.t, id)
	dir, err := fs.Sub(c.archive, from)
	if err == nil {
		err = os.CopyFS(c.NodeData(id), dir)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *releasedCluster) startAll() {
	c.t.Helper()
	for _, id := range c.nodes {
		c.Start(c.t, id)
	}
	c.Start(c.t, "g1")
	c.WaitWhole(c.t)
}

func (c *releasedCluster) expectHistory() {
	c.t.Helper()
	if len(c.expected.History) == 0 {
		c.t.Fatal("the archive has no point-in-time reads")
	}
	for path, want := range c.expected.History {
		if got := c.expect(200, "GET", path, ""); got != want {
			c.t.Errorf("GET %s = %q, want %q", path, got, want)
		}
	}
}

func TestHighWaterMarksOfARelease(t *testing.T) {
	withReleased(t, release07, func(t *testing.T, c *releasedCluster) {
		c.restore("n1", "n1-outdated")
		c.Start(t, "n1")
		if err := c.AwaitExit(t, "n1"); err == nil || !strings.Contains(err.Error(), "is outdated") {
			t.Fatalf("a node that is behind its mark ends with %v, want it to be outdated", err)
		}
		c.restore("n1", "n1")
		c.startAll()
		c.ExpectKeys(t, "g1", "app/", inprocess.Keys{"app/gone": "old", "app/pool": "old"})
	})
}

func TestKeptHistoryOfARelease(t *testing.T) {
	withReleased(t, release07, func(t *testing.T, c *releasedCluster) {
		c.startAll()
		time.Sleep(30 * time.Second) // n2 backfills, and n1 drops the slots
		c.expectHistory()
	})
}

func TestEarlierTermsOfARelease(t *testing.T) {
	withReleased(t, release08, func(t *testing.T, c *releasedCluster) {
		returned := 0
		for _, s := range c.slotStates("n1") {
			if s.Earlier.Since.Sub(inprocess.Epoch).Abs() < time.Minute {
				returned++
			}
		}
		if want := 333; returned != want {
			t.Errorf("%d slots of n1 have an earlier term since the founding, want %d", returned, want)
		}
		c.restore("n1", "n1")
		c.startAll()
		c.expectHistory()
	})
}

// withStore calls body with the store of a stopped node. Unless o sets History, that erases the node's history.
func (c *releasedCluster) withStore(id string, o jsonstore.Options, body func(*jsonstore.Store, datadir.Identity)) {
	dir, err := datadir.Open(c.NodeData(id), "")
	if err != nil {
		c.t.Fatal(err)
	}
	defer dir.Close()
	who := dir.Identity()
	o.Node, o.Disk, o.HistoryBegan, o.Manual = who.Node, who.Disk, who.History, true
	store, err := jsonstore.Open(dir.Disk(), o)
	if err != nil {
		c.t.Fatal(err)
	}
	defer store.Close()
	body(store, who)
}

// slotStates returns the states of the slots that a stopped node has. It erases the node's history.
func (c *releasedCluster) slotStates(id string) (states []*replica.State) {
	c.withStore(id, jsonstore.Options{}, func(store *jsonstore.Store, who datadir.Identity) {
		r, err := replica.New(store, replica.Options{ID: who.Node, Disk: who.Disk})
		if err != nil {
			c.t.Fatal(err)
		}
		for slot := range hashring.Slots {
			if s := r.State(slot); s != nil {
				states = append(states, s)
			}
		}
	})
	return states
}

// n2 has collected no tombstone itself, so each of its GC watermarks is inherited from n1.
func TestInheritedWatermarksOfARelease(t *testing.T) {
	withReleased(t, release07, func(t *testing.T, c *releasedCluster) {
		found := false
		for _, s := range c.slotStates("n2") {
			if !s.Watermark.IsZero() {
				found = true
				if s.Inherited != s.Watermark {
					t.Errorf("a slot has inherited the watermark %v, want %v", s.Inherited, s.Watermark)
				}
			}
		}
		if !found {
			t.Error("no slot has a watermark")
		}
	})
}

func TestARunningRolloutOfARelease(t *testing.T) {
	withReleased(t, release07, func(t *testing.T, c *releasedCluster) {
		allKeys := rollout.KeySet{0b111} // the release has noted only that a machine has read
		c.expected.Rollout.Read = []rollout.KeySet{allKeys, allKeys, allKeys, {}}
		c.startAll()
		// The renewal comes before any read, so only the release's notes can tell which machines are silent.
		want := c.expected.Rollout
		expectJSON(t, c.expect(200, "PUT", "/rollouts/app/?id="+want.ID, "{}"), want)
		var stored []api.KVPair
		if err := json.Unmarshal([]byte(c.expect(200, "GET", "/v1/kv/app/pool", "")), &stored); err != nil {
			t.Fatal(err)
		}
		for _, machine := range []string{"m1", "m2", "m3"} {
			path := "/as/" + machine + "/v1/kv/app/?recurse"
			var pairs []api.KVPair
			if err := json.Unmarshal(c.expected.Reads[path], &pairs); err != nil {
				t.Fatal(err)
			}
			for i := range pairs {
				if pairs[i].Key == stored[0].Key { // the release gave each value its own CreateIndex
					pairs[i].CreateIndex = stored[0].CreateIndex
				}
			}
			expectJSON(t, c.expect(200, "GET", path, ""), pairs)
		}
		c.expect(200, "DELETE", "/rollouts/app/", "")
		if got := c.expect(200, "GET", "/as/m1/v1/kv/app/pool?raw", ""); got != "old" {
			t.Errorf("after the abort, m1 reads %q, want the stored value", got)
		}
	})
}

func TestTheEvidenceOfAReleasedRollout(t *testing.T) {
	withReleased(t, release08, func(t *testing.T, c *releasedCluster) {
		want := c.expected.Rollout
		if len(want.Owed) == 0 {
			t.Fatal("no machine of the archive owes a key")
		}
		c.startAll()
		expectJSON(t, c.expect(200, "PUT", "/rollouts/app/?id="+want.ID, "{}"), want)
		c.expect(200, "DELETE", "/rollouts/app/", "")

		var next rollout.Status
		plan := planOf(c.change("app/pool", "new"))
		if err := json.Unmarshal([]byte(c.expect(200, "POST", "/rollouts/app/?dry-run", plan)), &next); err != nil {
			t.Fatal(err)
		}
		reached := map[string][]string{"m1": {}, "m2": {"disk"}}
		if len(next.Earlier) != 1 || !next.Earlier[0].Repeated || !reflect.DeepEqual(next.Earlier[0].Reached, reached) {
			t.Errorf("the earlier attempts are %+v, want one with the same change that has reached %v", next.Earlier, reached)
		}
	})
}

func expectJSON[T any](t *testing.T, text string, want T) {
	t.Helper()
	var got T
	if err := json.Unmarshal([]byte(text), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the response is %s (%v), want %+v", text, err, want)
	}
}
