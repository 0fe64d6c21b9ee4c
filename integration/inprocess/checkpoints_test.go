package inprocess_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// postStep sends a step that creates some keys to g1. If it succeeds, at gets its new version.
func postStep(t *testing.T, c *inprocess.Cluster, at *checkpoint.Checkpoint, keys ...string) load.Reply {
	t.Helper()
	at.Format, at.Time = checkpoint.Format, time.Now()
	value, err := json.Marshal(at)
	if err != nil {
		t.Fatal(err)
	}
	changes := []changeset.Change{{Key: checkpoint.Key(at.Folder), Version: at.Version, Value: value}}
	for _, key := range keys {
		changes = append(changes, changeset.Change{Key: key, Value: []byte("v")})
	}
	r := c.Client.Do(t.Context(), "POST", c.Address(t, "g1"), "/mirrors/"+at.Folder, new(string(changeset.Encode(changes))))
	if r.Status == 200 {
		if err := at.Version.UnmarshalText([]byte(r.Version)); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func expectReply(t *testing.T, r load.Reply, status int, says string) {
	t.Helper()
	if r.Status != status || !strings.Contains(r.Text, says) {
		t.Fatalf("the response is %.600v, want %d and %q", r, status, says)
	}
}

func TestCheckpointsAreNoKeysOfUsers(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		do := func(method, path, body string) load.Reply {
			return c.Client.Do(t.Context(), method, c.Address(t, "g1"), path, &body)
		}
		time.Sleep(15 * time.Second) // history begins a clock skew after the start
		before := do("PUT", "/kv/old", "v").Version
		var all checkpoint.Checkpoint
		expectReply(t, postStep(t, c, &all, "copied"), 200, "")
		index := func() uint64 {
			_, meta, err := c.ConsulClient(t, c.Address(t, "g1")).KV().List("", nil)
			if err != nil {
				t.Fatal(err)
			}
			return meta.LastIndex
		}
		indexBefore := index()
		time.Sleep(5 * time.Second)
		expectReply(t, postStep(t, c, &all), 200, "")
		if now := index(); now != indexBefore {
			t.Errorf("a heartbeat moves the index of all keys from %d to %d, which wakes their watchers", indexBefore, now)
		}
		time.Sleep(10 * time.Second)
		for _, path := range []string{"/list/?recursive", "/v1/kv/?recurse", "/v1/kv/?keys", "/export", "/watch/?once",
			"/log/", "/at/" + all.Version.String() + "/export"} {
			r := do("GET", path, "")
			expectReply(t, r, 200, "copied")
			if strings.Contains(r.Text, ".ringkv") {
				t.Errorf("GET %s = %v, with the checkpoint", path, r)
			}
		}
		expectReply(t, do("GET", "/log/copied", ""), 200, `"by":`)

		key := checkpoint.Key("")
		named := fmt.Sprintf(`{"keys":[{"key":%q,"version":"%v"}]}`, key, all.Version)
		expectReply(t, do("PUT", "/v1/kv/"+key, "{}"), 403, "checkpoints")
		expectReply(t, do("PUT", "/v1/txn", `[{"KV":{"Verb":"delete","Key":"`+key+`"}}]`), 403, "checkpoints")
		expectReply(t, do("POST", "/import?replace", `{"key":"`+key+`","value":"{}"}`), 403, "checkpoints")
		expectReply(t, do("POST", "/undo/?to="+before, named), 403, "checkpoints")
		expectReply(t, c.Client.Put(t.Context(), c.Address(t, "n1"), key, "{}"), 403, "checkpoints")
		expectReply(t, do("DELETE", "/v1/kv/?recurse", ""), 200, "")
		expectReply(t, do("GET", "/mirrors", ""), 200, all.Version.String())
		expectReply(t, do("GET", "/metrics", ""), 200, `ringkv_mirror_timestamp_seconds{folder=""}`)
	})
}

func TestHeartbeatsOfAMirrorLeaveNothingInMemory(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		at := checkpoint.Checkpoint{Folder: "app/"}
		for range 10 {
			expectReply(t, postStep(t, c, &at), 200, "")
			time.Sleep(5 * time.Second)
		}
		for line := range strings.SplitSeq(c.Client.Do(t.Context(), "GET", c.Address(t, "n1"), "/metrics", nil).Text, "\n") {
			if line == "ringkv_store_tombstones 0" {
				return
			} else if strings.HasPrefix(line, "ringkv_store_tombstones ") {
				t.Fatal(line)
			}
		}
		t.Error("the node has no count of tombstones")
	})
}

func TestAMirrorWritesNoKeyOfConsul(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	o := inprocess.Options{GatewayArgs: []string{"-from-consul", "old/"}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		expectReply(t, postStep(t, c, &checkpoint.Checkpoint{Folder: "old/"}, "old/a"), 501, "ringkv adopt")
		expectReply(t, postStep(t, c, &checkpoint.Checkpoint{Folder: "old/sub/"}), 501, "ringkv adopt")
		expectReply(t, postStep(t, c, &checkpoint.Checkpoint{Folder: "old/", Promoted: true}), 200, "")
		var all checkpoint.Checkpoint
		expectReply(t, postStep(t, c, &all, "app/a", "old/a"), 501, "ringkv adopt")
		expectReply(t, postStep(t, c, &all, "app/a"), 200, "")
	})
}

func TestAStoppedFolderHoldsItsMirrorBack(t *testing.T) {
	t.Parallel()
	const memory = 200_000 // a quarter of it is for keys
	o := inprocess.Options{Nodes: 1, Replicas: 1, Memory: map[string]int64{"n1": memory}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
		at := checkpoint.Checkpoint{Folder: "app/"}
		r := postStep(t, c, &at)
		for i := 0; r.Status == 200 && i < 200; i++ {
			r = postStep(t, c, &at, fmt.Sprintf("app/%0900d", i))
		}
		expectReply(t, r, 507, `"outcome":"none"`)
		expectReply(t, r, 507, "folder_stopped")
		expectReply(t, c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), "/mirrors", nil), 200, at.Version.String())
		at.Promoted = true
		expectReply(t, postStep(t, c, &at), 200, "")
	})
}
