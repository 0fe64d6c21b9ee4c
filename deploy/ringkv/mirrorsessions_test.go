package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/inprocess"
)

// asOlderSource stands for a gateway whose streams don't tell the holders of locks.
func asOlderSource(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
	if r.URL.Query().Has("mirror") {
		refuse(w, http.StatusBadRequest, "bad_request")
	} else {
		gateway.ServeHTTP(w, r)
	}
}

// asCachingSource stands for a gateway of release 0.11, which streams a folder only from its cache.
func asCachingSource(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
	if r.URL.Query().Has("paged") {
		refuse(w, http.StatusBadRequest, "bad_request")
	} else {
		gateway.ServeHTTP(w, r)
	}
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
	withRegions(t, func(t *testing.T, r *regions) {
		settings := inprocess.NumberedKeys("app/settings/", 12, "v")
		r.source.store(settings)
		r.source.store(inprocess.Keys{"few/a": "1", "web/a": "1"})
		r.source.addMembers("app/members/", 30)
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start
		for range 2 {                // the second round follows a downgrade
			r.source.setInterceptor(asOlderSource)
			r.mirror(0, "upgrade the source's gateways", "-once", "app/")
			r.target.expect(0, "may copy keys that end with their session", "status")
			r.source.setInterceptor(nil)
			r.mirror(0, "Keys: 12", "-once", "app/")
			r.target.expectNoMirrorTodo()
			r.source.addMembers(fmt.Sprint("app/", time.Now().UnixNano(), "/"), 1)
		}

		r.source.setInterceptor(asOlderSource)
		r.mirror(0, "Keys: 44", "-replace", "app/")
		r.mirror(0, "Keys: 1", "-once", "few/")
		r.mirror(0, "Keys: 1", "-once", "web/")
		r.target.expect(0, "Delete those of dead leaders", "promote", "web/")
		r.source.store(inprocess.Keys{"few/a": ""})
		r.source.setInterceptor(nil)
		r.mirror(0, "Keys: 0", "-once", "few/") // the upgrade doesn't turn a deletion into an empty answer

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
