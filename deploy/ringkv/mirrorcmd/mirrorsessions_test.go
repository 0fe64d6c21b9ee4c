package mirrorcmd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/inprocess"
)

// ageCheckpoint leaves a checkpoint as release 0.11 stored it, or without noSessionKeys as 0.9 did: with the cursor of a
// cached stream that has read the source just now, and without Verified.
func ageCheckpoint(r clitest.Region, folder string, noSessionKeys bool) {
	r.T.Helper()
	now := r.Checkpoint(folder)
	old := checkpoint.Checkpoint{Format: 1, Folder: now.Folder, Cluster: now.Cluster, From: now.From, Time: time.Now(),
		Cursor: fmt.Sprintf("1-%x-%016x", time.Now().UnixMilli(), 1), Keys: now.Keys, Digest: now.Digest, Version: now.Version,
		NoSessionKeys: noSessionKeys}
	value, err := json.Marshal(old)
	if err != nil {
		r.T.Fatal(err)
	}
	r.Send(http.MethodPost, "/mirrors/"+folder, "application/json",
		changeset.Encode([]changeset.Change{{Key: checkpoint.Key(folder), Version: now.Version, Value: value}}))
}

// copyWithMembers makes a copy that has n keys in folder/members/ which end with their session, as release 0.9 did.
func copyWithMembers(r *clitest.Regions, folder string, n int) {
	r.T.Helper()
	r.Source.Store(inprocess.NumberedKeys(folder+"members/", n, "up"))
	r.Mirror(0, "up to date", "-once", folder)
	addMembers(r.Source, folder+"members/", n)
	time.Sleep(2 * time.Minute) // so that the locks are older than the margin of the cursor
	ageCheckpoint(r.Target, folder, false)
}

// addMembers has each of n keys in a folder acquired by a session whose end deletes it.
func addMembers(r clitest.Region, folder string, n int) {
	for key, value := range inprocess.NumberedKeys(folder, n, "up") {
		r.GatewayKeys().Lock(key, value, api.SessionBehaviorDelete)
	}
}

func TestAMirrorLeavesOutKeysThatEndWithTheirSession(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		kv := r.Source.GatewayKeys()
		r.Source.Store(inprocess.NumberedKeys("app/later/", 12, "up"))
		large := strings.Repeat("v", 100_000) // a list of the nodes lacks its value
		leader := kv.Lock("app/leader", large, api.SessionBehaviorDelete)
		kv.Lock("app/kept", `,"session":`, api.SessionBehaviorRelease)
		service := r.StartMirror("app/")
		r.AwaitHint("Keys: 13")

		addMembers(r.Source, "app/later/", 12)
		r.Await("the acquired keys to go", func() bool { return len(r.Target.Keys("app/")) == 1 })
		if ok, _, err := kv.Release(&api.KVPair{Key: "app/leader", Value: []byte(large), Session: leader}, nil); !ok {
			t.Fatalf("the release is refused (%v)", err)
		}
		r.Await("the released key", func() bool { return r.Target.Keys("app/")["app/leader"] == large })
		service.Stop()

		kv.Lock("app/leader", large, api.SessionBehaviorDelete)
		r.Mirror(0, "Keys: 1", "-once", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/kept": `,"session":`})
		r.Mirror(0, "Keys: 0", "-once", "app/later/", "members/")
	})
}

// These are the requests with which a replica of Patroni takes over.
func TestPatronisRequestsAfterPromote(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		lasting := inprocess.Keys{"service/db/initialize": "7", "service/db/config": `{"ttl":20}`, "service/db/status": "{}"}
		r.Source.Store(lasting)
		addMembers(r.Source, "service/db/members/", 2)
		r.Source.GatewayKeys().Lock("service/db/leader", "p1", api.SessionBehaviorDelete)
		r.Mirror(0, "up to date", "-once", "service/")
		r.Source.CutLink()
		if status, _, said := r.Target.Ringkv("promote", "service/"); status != 0 || said != "" {
			t.Errorf("promote ends with %d, and warns: %s", status, said)
		}
		kv := r.Target.GatewayKeys()
		if pairs, _, err := kv.List("service/db/", nil); len(pairs) != len(lasting) {
			t.Fatalf("the replica finds %v (%v), want no leader and no member", r.Target.Keys(""), err)
		}
		kv.Lock("service/db/members/p2", "up", api.SessionBehaviorDelete)
		kv.Lock("service/db/leader", "p2", api.SessionBehaviorDelete)
	})
}

func TestAMirrorRemovesTheSessionKeysOfAnOlderCopy(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		settings := inprocess.NumberedKeys("app/settings/", 12, "v")
		r.Source.Store(settings)
		r.Source.Store(inprocess.NumberedKeys("db/settings/", 12, "v"))
		r.Source.Store(inprocess.Keys{"few/a": "1"})
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start

		copyWithMembers(r, "db/", 30)
		r.Target.Expect(0, "may have keys that end with their session", "status")
		r.Mirror(0, "Keys: 12", "-once", "db/")
		expectNoMirrorTodo(r.Target)

		copyWithMembers(r, "web/", 1)
		r.Target.Expect(0, "Delete those of dead leaders", "promote", "web/")

		copyWithMembers(r, "few/", 0)
		r.Source.Store(inprocess.Keys{"few/a": ""})
		r.Mirror(0, "Keys: 0", "-once", "few/") // the upgrade doesn't turn a deletion into an empty answer

		copyWithMembers(r, "app/", 30)
		r.Source.Store(inprocess.NumberedKeys("app/settings/", 12, ""))
		r.Source.SetInterceptor(withoutHistory)
		r.Mirror(1, "the source has lost", "-once", "app/") // the members don't hide the loss of the settings
		r.Target.ExpectKeys("app/settings/", settings)
	})
}

func TestAMirrorTakesOverAnEqualCopyWithSessionKeys(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		for _, key := range []string{"equal/leader", "other/leader", "held/leader"} {
			r.Source.GatewayKeys().Lock(key, "p1", api.SessionBehaviorDelete)
		}
		r.Target.GatewayKeys().Store("equal/leader", "p1")
		r.Target.GatewayKeys().Store("other/leader", "p2")
		r.Target.GatewayKeys().Lock("held/leader", "p1", api.SessionBehaviorDelete)
		r.Mirror(0, "Keys: 0", "-once", "equal/")
		r.Mirror(1, "such as other/leader", "-once", "other/")
		r.Mirror(1, "such as held/leader", "-once", "held/")
		r.Mirror(0, "ends with its session in the source", "-replace", "-dry-run", "other/")
	})
}
