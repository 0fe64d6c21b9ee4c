package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// ageCheckpoint leaves a checkpoint as release 0.11 stored it, or without noSessionKeys as 0.9 did: with the cursor of a
// cached stream that has read the source just now, and without Verified.
func (r region) ageCheckpoint(folder string, noSessionKeys bool) {
	r.t.Helper()
	now := r.checkpoint(folder)
	old := checkpoint.Checkpoint{Format: 1, Folder: now.Folder, Cluster: now.Cluster, From: now.From, Time: time.Now(),
		Cursor: fmt.Sprintf("1-%x-%016x", time.Now().UnixMilli(), 1), Keys: now.Keys, Digest: now.Digest, Version: now.Version,
		NoSessionKeys: noSessionKeys}
	value, err := json.Marshal(old)
	if err != nil {
		r.t.Fatal(err)
	}
	r.send(http.MethodPost, "/mirrors/"+folder, "application/json",
		changeset.Encode([]changeset.Change{{Key: checkpoint.Key(folder), Version: now.Version, Value: value}}))
}

// copyWithMembers makes a copy that has n keys in folder/members/ which end with their session, as release 0.9 did.
func (r *regions) copyWithMembers(folder string, n int) {
	r.t.Helper()
	r.source.store(inprocess.NumberedKeys(folder+"members/", n, "up"))
	r.mirror(0, "up to date", "-once", folder)
	r.source.addMembers(folder+"members/", n)
	time.Sleep(2 * time.Minute) // so that the locks are older than the margin of the cursor
	r.target.ageCheckpoint(folder, false)
}

// addMembers has each of n keys in a folder acquired by a session whose end deletes it.
func (r region) addMembers(folder string, n int) {
	for key, value := range inprocess.NumberedKeys(folder, n, "up") {
		r.gatewayKeys().acquire(key, value, api.SessionBehaviorDelete)
	}
}

func TestAMirrorLeavesOutKeysThatEndWithTheirSession(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		kv := r.source.gatewayKeys()
		r.source.store(inprocess.NumberedKeys("app/later/", 12, "up"))
		large := strings.Repeat("v", 100_000) // a list of the nodes lacks its value
		leader := kv.acquire("app/leader", large, api.SessionBehaviorDelete)
		kv.acquire("app/kept", `,"session":`, api.SessionBehaviorRelease)
		service := r.startMirror("app/")
		r.awaitHint("Keys: 13")

		r.source.addMembers("app/later/", 12)
		r.await("the acquired keys to go", func() bool { return len(r.target.keys("app/")) == 1 })
		if ok, _, err := kv.Release(&api.KVPair{Key: "app/leader", Value: []byte(large), Session: leader}, nil); !ok {
			t.Fatalf("the release is refused (%v)", err)
		}
		r.await("the released key", func() bool { return r.target.keys("app/")["app/leader"] == large })
		service.stop()

		kv.acquire("app/leader", large, api.SessionBehaviorDelete)
		r.mirror(0, "Keys: 1", "-once", "app/")
		r.target.expectKeys("app/", inprocess.Keys{"app/kept": `,"session":`})
		r.mirror(0, "Keys: 0", "-once", "app/later/", "members/")
	})
}

// These are the requests with which a replica of Patroni takes over.
func TestPatronisRequestsAfterPromote(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		lasting := inprocess.Keys{"service/db/initialize": "7", "service/db/config": `{"ttl":20}`, "service/db/status": "{}"}
		r.source.store(lasting)
		r.source.addMembers("service/db/members/", 2)
		r.source.gatewayKeys().acquire("service/db/leader", "p1", api.SessionBehaviorDelete)
		r.mirror(0, "up to date", "-once", "service/")
		r.source.cut()
		if status, _, said := r.target.ringkv("promote", "service/"); status != 0 || said != "" {
			t.Errorf("promote ends with %d, and warns: %s", status, said)
		}
		kv := r.target.gatewayKeys()
		if pairs, _, err := kv.List("service/db/", nil); len(pairs) != len(lasting) {
			t.Fatalf("the replica finds %v (%v), want no leader and no member", r.target.keys(""), err)
		}
		kv.acquire("service/db/members/p2", "up", api.SessionBehaviorDelete)
		kv.acquire("service/db/leader", "p2", api.SessionBehaviorDelete)
	})
}

func TestAMirrorRemovesTheSessionKeysOfAnOlderCopy(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		settings := inprocess.NumberedKeys("app/settings/", 12, "v")
		r.source.store(settings)
		r.source.store(inprocess.NumberedKeys("db/settings/", 12, "v"))
		r.source.store(inprocess.Keys{"few/a": "1"})
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start

		r.copyWithMembers("db/", 30)
		r.target.expect(0, "may have keys that end with their session", "status")
		r.mirror(0, "Keys: 12", "-once", "db/")
		r.target.expectNoMirrorTodo()

		r.copyWithMembers("web/", 1)
		r.target.expect(0, "Delete those of dead leaders", "promote", "web/")

		r.copyWithMembers("few/", 0)
		r.source.store(inprocess.Keys{"few/a": ""})
		r.mirror(0, "Keys: 0", "-once", "few/") // the upgrade doesn't turn a deletion into an empty answer

		r.copyWithMembers("app/", 30)
		r.source.store(inprocess.NumberedKeys("app/settings/", 12, ""))
		r.source.setInterceptor(withoutHistory)
		r.mirror(1, "the source has lost", "-once", "app/") // the members don't hide the loss of the settings
		r.target.expectKeys("app/settings/", settings)
	})
}

func TestAMirrorTakesOverAnEqualCopyWithSessionKeys(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		for _, key := range []string{"equal/leader", "other/leader", "held/leader"} {
			r.source.gatewayKeys().acquire(key, "p1", api.SessionBehaviorDelete)
		}
		r.target.gatewayKeys().put("equal/leader", "p1")
		r.target.gatewayKeys().put("other/leader", "p2")
		r.target.gatewayKeys().acquire("held/leader", "p1", api.SessionBehaviorDelete)
		r.mirror(0, "Keys: 0", "-once", "equal/")
		r.mirror(1, "such as other/leader", "-once", "other/")
		r.mirror(1, "such as held/leader", "-once", "held/")
		r.mirror(0, "ends with its session in the source", "-replace", "-dry-run", "other/")
	})
}
