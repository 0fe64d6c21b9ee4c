package historycmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/keyspace"
	"ringkv/hashring/protocol/asof"
	"ringkv/integration/inprocess"
)

const heartbeatSize = 40_000

// A runaway is a cluster in which other keys have changed while heartbeatKey was being rewritten.
type runaway struct {
	clitest.Cluster
	then string // a time at which the other keys were "old", and heartbeatKey had a short-lived value
}

var otherKeys = inprocess.NumberedKeys("app/", 20, "old")

// startRunaway lets the heartbeat write so many bytes after the other keys have changed.
func startRunaway(c clitest.Cluster, total int) runaway {
	c.T.Helper()
	time.Sleep(asof.Skew)
	c.Store(c.T, "g1", otherKeys)
	beat(c, heartbeatSize, 2*heartbeatSize)
	r := runaway{c, time.Now().UTC().Format(time.RFC3339Nano)}
	time.Sleep(time.Second)
	c.Store(c.T, "g1", inprocess.NumberedKeys("app/", len(otherKeys), "new"))
	beat(c, heartbeatSize, total)
	return r
}

// expectHistory checks that the other keys can be read as of then, and that the heartbeat fails with the cause.
func (r runaway) expectHistory() {
	r.T.Helper()
	if status, body := fetch(r.Cluster, "g1", "/at/"+r.then+"/export?prefix=app/"); status != http.StatusOK ||
		strings.Count(body, `"value":"old"`) != len(otherKeys) {
		r.T.Fatalf("the other keys were %d %s", status, body)
	}
	for _, path := range []string{"/kv/" + heartbeatKey, "/v1/kv/" + heartbeatKey, "/v1/kv/?recurse", "/export"} {
		status, body := fetch(r.Cluster, "g1", "/at/"+r.then+path)
		if status != http.StatusGone || !strings.Contains(body, "was dropped from history") ||
			!strings.Contains(body, heartbeatKey) {
			r.T.Errorf("GET %s at that time = %d %.300s", path, status, body)
		}
	}
}

// startBystanders renews a lock, reads a key and watches a folder, until the function that it returns checks them.
func startBystanders(t *testing.T, c clitest.Cluster) (check func()) {
	consul := c.ConsulClient(t, c.Addr)
	lock, err := consul.LockOpts(&api.LockOptions{Key: "leader", SessionTTL: "10s"})
	if err != nil {
		t.Fatal(err)
	}
	lost, err := lock.Lock(nil)
	if err != nil {
		t.Fatal(err)
	}
	watcher, stop, reads := c.WatchFolder(t, "g1", "app/"), make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(reads)
		for {
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Millisecond):
			}
			if pair, _, err := consul.KV().Get("leader", nil); err != nil || pair == nil || pair.Session == "" {
				reads <- fmt.Errorf("the lock is %+v (%v)", pair, err)
				return
			}
		}
	}()
	return func() {
		close(stop)
		if err := <-reads; err != nil {
			t.Error(err)
		}
		select {
		case <-lost:
			t.Error("the lock was lost")
		default:
		}
		watcher.Await(t, inprocess.NumberedKeys("app/", len(otherKeys), "new"))
		if err := lock.Unlock(); err != nil {
			t.Error(err)
		}
	}
}

func TestAHeartbeatHurtsOnlyItsOwnHistory(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		checkBystanders := startBystanders(t, c)
		r := startRunaway(c, 10*tightHistory)
		checkBystanders()
		r.expectHistory()
		out := c.Expect(0, `the key "jobs/heartbeat" is rewritten so often`, "status")
		if !strings.Contains(out, "stop the client that rewrites it") || strings.Contains(out, "reaches back only") {
			t.Errorf("the status is:\n%s", out)
		}
		c.Expect(0, heartbeatKey, "top")
		time.Sleep(2 * time.Minute) // the client has been stopped, and the first scrub has run
		if out := c.Expect(0, "", "status"); strings.Contains(out, "To do") {
			t.Errorf("after its advice was followed, the status is:\n%s", out)
		}
		for _, id := range c.Nodes() {
			if _, metrics := fetch(c, id, "/metrics"); !strings.Contains(metrics, "\nringkv_store_damaged 0\n") ||
				strings.Contains(metrics, "\nringkv_store_history_dropped_bytes_total 0\n") {
				t.Errorf("%s counts damage, or no dropped values", id)
			}
		}
	})
}

func TestCommandsGoOnBesideADroppedValue(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		r := startRunaway(c, 2*tightHistory)
		c.Expect(1, "at that time was dropped from history", "get", "-at", r.then, heartbeatKey)
		c.Expect(0, "old", "get", "-at", r.then, anyOf(otherKeys))

		out := c.Expect(0, "have dropped old values of "+heartbeatKey, "log", heartbeatKey)
		lines := strings.Split(strings.TrimSpace(out), "\n")
		want := 2 + 2*tightHistory/heartbeatSize
		if len(lines) != want || !strings.HasSuffix(lines[0], keyspace.DroppedPreview) ||
			!strings.Contains(lines[0], fmt.Sprint(heartbeatSize)) || strings.Contains(lines[want-1], keyspace.DroppedPreview) {
			t.Errorf("the log should have %d lines, the first without its value:\n%s", want, out)
		}
		c.Expect(0, `"dropped":true`, "log", "-json", heartbeatKey)
		c.Expect(0, "Not shown: a value was dropped", "log", "-p", heartbeatKey)

		if out := c.Expect(0, keyspace.DroppedPreview, "diff", "-since", r.then); strings.Count(out, `"old"`) != len(otherKeys) {
			t.Errorf("the diff lacks other keys:\n%s", out)
		}
		out = c.Expect(1, "have dropped old values of "+heartbeatKey, "diff", "-json", "-since", r.then)
		if strings.Count(out, "\n") != len(otherKeys) || strings.Contains(out, heartbeatKey) {
			t.Errorf("diff -json should have just the other keys:\n%s", out)
		}
		c.Expect(0, `"old"`, "diff", "-json", "-since", r.then, "app/")

		c.Expect(1, keyspace.DroppedReason, "undo", "-yes", "-to", r.then, heartbeatKey)
		c.Expect(0, "20 of 20 keys changed", "undo", "-yes", "-to", r.then, "app/")
		c.ExpectKeys(t, "g1", "app/", otherKeys)
		c.Expect(0, "", "rm", "-r", "-yes", "app/")
		out = c.Expect(1, "20 of 20 keys changed", "undo", "-yes", "-all", "-to", r.then)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), heartbeatKey+" leave alone "+keyspace.DroppedReason) {
			t.Errorf("undo -all doesn't name what it skips:\n%s", out)
		}
		c.ExpectKeys(t, "g1", "app/", otherKeys)

		// undo would spare a locked key anyway.
		consul := c.ConsulClient(t, c.Addr)
		session, _, err := consul.Session().CreateNoChecks(&api.SessionEntry{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if held, _, err := consul.KV().Acquire(&api.KVPair{Key: heartbeatKey, Session: session}, nil); !held {
			t.Fatalf("the lock isn't held: %v", err)
		}
		c.Expect(0, "leave alone", "undo", "-yes", "-all", "-to", r.then)
	})
}

func anyOf(keys inprocess.Keys) string {
	for key := range keys {
		return key
	}
	return ""
}

func TestAValueCanBeReadWhileOneReplicaHasIt(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		c.Restart(t, "n3", "-history-size", fmt.Sprint(10*tightHistory))
		c.WaitWhole(t)
		r := startRunaway(c, 2*tightHistory)
		for range 10 { // a gateway first asks two of the nodes, at random
			status, body := fetch(c, "g1", "/at/"+r.then+"/kv/"+heartbeatKey+"?raw")
			if status != http.StatusOK || body != strings.Repeat("1 ", heartbeatSize/2) {
				t.Fatalf("the value was %d %.200s", status, body)
			}
			if _, log := fetch(c, "g1", "/log/"+heartbeatKey); strings.Contains(log, "dropped") {
				t.Fatalf("the log is %.300s", log)
			}
		}
		c.Stop(t, "n3")
		r.expectHistory()
	})
}

func TestDroppedValuesStayDroppedOnNewNodes(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		r := startRunaway(c, 3*tightHistory)
		for i := 1; i <= 3; i++ {
			c.Start(t, fmt.Sprint("n", i+3))
			beat(c, heartbeatSize, tightHistory) // beside the handoff and the backfill
			c.WaitWhole(t)
			old := fmt.Sprint("n", i)
			if text, err := c.Operate(t, old, "leave", "-wait=false"); err != nil {
				t.Fatalf("kvnode leave = %s (%v)", text, err)
			}
			if err := c.AwaitExit(t, old); err != nil {
				t.Fatal(err)
			}
			c.Forget(old)
			c.WaitWhole(t)
		}
		r.expectHistory()
		if out := c.Expect(0, "", "status"); strings.Contains(out, "reaches back only") {
			t.Errorf("a new node has evicted history:\n%s", out)
		}
	})
}

func TestBackupsAndOfflineExportsBesideAHeartbeat(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		startRunaway(c, 2*tightHistory)
		place, beating := t.TempDir(), make(chan struct{})
		go func() {
			defer close(beating)
			beat(c, heartbeatSize, 2*tightHistory)
		}()
		status, out, errs := c.Ringkv("backup", place)
		<-beating
		if status != 0 || !strings.Contains(out+errs, "21 keys") || strings.Contains(out+errs, "not of one moment") {
			t.Errorf("backup: status %d:\n%s%s", status, out, errs)
		}
		want := c.Expect(0, "", "export")
		var dirs []string
		for _, id := range c.Nodes() {
			dirs = append(dirs, c.NodeData(id))
		}
		c.Kill(t, c.Nodes()...)
		if got := c.Expect(0, "", "export", "-data", strings.Join(dirs, ",")); got != want {
			t.Errorf("export -data has %d bytes, and export %d", len(got), len(want))
		}
	})
}

// The export breaks off at the dropped value, after it has sent other keys.
func TestABackupThatMeetsADroppedValueSaysThatItIsNoSnapshot(t *testing.T) {
	clitest.WithCluster(t, withTightHistory, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/a", "text/plain", bytes.Repeat([]byte("a"), 200_000))
		r := startRunaway(c, 2*tightHistory)
		then, err := time.Parse(time.RFC3339Nano, r.then)
		if err != nil {
			t.Fatal(err)
		}
		routes := http.NewServeMux()
		routes.Handle("/", c.Proxy())
		routes.HandleFunc("/cut", func(w http.ResponseWriter, _ *http.Request) { // as if the backup had begun then
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(asof.Cut{Time: then.Truncate(time.Second).Add(time.Second)})
		})
		c.Expect(0, "not of one moment", "backup", "-gateway", c.Listen(9000, routes), t.TempDir())
		c.Expect(0, "22 keys", "status")
	})
}

func TestUndoOfALineWhoseOldValuePrecedesTheHistory(t *testing.T) {
	o := clitest.SmallCluster
	o.NodeArgs = withTightHistory.NodeArgs
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		s.Put("k", "good")
		beat(s.Cluster, 4000, 3*tightHistory/2)
		s.Put("k", "bad")
		s.Run(1, "give its TIME to -change", "ringkv undo -yes -to "+s.TimeInLog("k", "good")+" k")
		s.Run(1, "Only changes since", "ringkv undo -yes -change "+s.TimeInLog("k", "good")+" k")
		s.Run(0, "1 of 1", "ringkv undo -yes -change "+s.TimeInLog("k", "bad")+" k")
		s.ExpectValue("k", "good")
	})
}
