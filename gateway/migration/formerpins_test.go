package migration_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
)

func TestADroppedPinGivesALockNoSecondHolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		w.consul.put(consul.KVPair{Key: "never/pinned", Session: first})
		g := w.gateway("")
		for _, line := range acquisitions("locks/a", second) {
			g.want(line, http.StatusInternalServerError, "in Consul", "-consul-keys")
		}
		g.ok("PUT /v1/kv/locks/b?acquire="+second, "true")
		g.ok("PUT /v1/kv/never/pinned?acquire="+second, "true")
		w.consul.put(consul.KVPair{Key: "locks/a"})
		g.trap("GET /v1/kv/locks/a", 0).result <- httpapi.NotReadyf("no leader")
		g.want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "no leader")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
	})
}

func TestAClientThatCannotReadInConsulBecomesNoSecondHolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		g := w.gateway("")
		acquire := func(key string) *call {
			g.trap("GET /v1/kv/"+key, 0).result <- httpapi.Forbidden.WithDetail("Permission denied")
			return g.start("PUT /v1/kv/" + key + "?acquire=" + second)
		}
		acquire("locks/a").want(http.StatusInternalServerError, "another session holds")
		g.trap("own read locks/b", 0).result <- errors.New("Permission denied")
		acquire("locks/b").want(http.StatusInternalServerError, "send a token")
		acquire("locks/b").want(http.StatusOK, "true")

		g.trap("PUT /v1/txn", 0).result <- httpapi.Forbidden.WithDetail("Permission denied")
		g.want(acquisitions("locks/../../agent/self", second)[1], http.StatusInternalServerError, "send a token")

		w.consul.put(consul.KVPair{Key: "locks//a", Session: first})
		g.want(acquisitions("locks//a", second)[1], http.StatusInternalServerError, "another session holds")
		if g.count("GET /v1/kv/locks%2F") > 0 {
			t.Error("a lock was looked up by a path, in which its name means another key")
		}
	})
}

func TestTheOldCopyOfALockThatHasMovedBlocksNobodyAfterAChangeOfPins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		g := w.gateway("*")
		g.ok("POST /folders?to=ringkv&folder=")
		g.ok("PUT /v1/kv/locks/a?release="+first, "true")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
	})
}

func TestALockDelayOutlastsAPin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.delayed["locks/a"] = true
		g := w.gateway("")
		for _, line := range acquisitions("locks/a", second) {
			g.want(line, http.StatusInternalServerError, "in Consul", "lock delay")
		}
		delete(w.consul.delayed, "locks/a")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
	})
}

// A contender that has been waiting takes its slot by a compare-and-set alone.
func TestASemaphoreGetsNoFurtherHoldersAfterItsPin(t *testing.T) {
	for _, holders := range []string{`{"` + first + `":true}`, `["` + first + `"]`} {
		inWorld(t, func(w *world) {
			w.inConsul(`{"Limit":1,"Holders":`+holders+`}`, "locks/s/.lock")
			w.formerPin("locks/")
			g := w.gateway("")
			g.ok("PUT /v1/kv/locks/s/"+second+"?acquire="+second, "true")
			g.want("PUT /v1/kv/locks/s/.lock?cas=0 {}", http.StatusInternalServerError, "-consul-keys")
			g.want(`PUT /v1/txn [{"KV":{"Verb":"cas","Key":"locks/s/.lock"}}]`, http.StatusInternalServerError, "-consul-keys")
			w.consul.ended[first] = true
			g.ok("PUT /v1/kv/locks/s/.lock?cas=0 {}", "true")
		})
	}
}

func TestALockFromBeforeItsPinGetsNoSecondHolderInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		w.deafGateway().ok("PUT /v1/kv/locks/a?acquire="+first, "true")
		w.pin("locks/")
		g := w.gateway("*")
		w.unpin()
		g.want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "in ringkv")
		g.ok("PUT /v1/kv/locks/b?acquire="+second, "true")
	})
}

// A gateway of 0.13 can have Consul grant the lock until its lease of the table with the pin has expired.
func TestALockIsLookedForInConsulOnlyAfterTheLeasesOfItsPin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("locks/")
		g := w.gateway("")
		w.unpin()
		acquire := g.start("PUT /v1/kv/locks/a?acquire=" + second)
		time.Sleep(follower.LeaseTime)
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		acquire.want(http.StatusInternalServerError, "another session holds")
	})
}

func TestAReleaseEndsNoLockThatADroppedPinHasLeftInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok(adoptApp)
		w.consul.put(consul.KVPair{Key: "app/.lock", Session: first})
		w.formerPin("*/.lock")
		g.want(releaseApp+"&replace", http.StatusConflict, "app/.lock", "still held in Consul")
		g.ok("PUT /v1/kv/app/.lock?acquire="+first, "true")
		g.ok(releaseApp)
	})
}

func TestAReleaseDropsWhatAPinHasLeftInConsulOnlyIfItIsTold(t *testing.T) {
	for _, key := range []string{"app/a", "app/a-new"} { // ringkv has an old copy, or nothing
		inWorld(t, func(w *world) {
			w.inConsul("old", "app/a")
			g := w.gateway("*")
			g.ok(adoptApp)
			w.inConsul("live", key)
			w.formerPin("app/a")
			g.want(releaseApp, http.StatusConflict, key, "-consul-keys", "-replace")
			if got := string(w.consul.pairs[key].Value); got != "live" {
				t.Errorf("after the refusal, Consul has %q", got)
			}
			g.ok(releaseApp + "&replace&plan")
			g.ok("PUT /v1/kv/" + key + " restored") // a new version doesn't say that it has Consul's value
			g.want(releaseApp, http.StatusConflict, key)

			g.ok("PUT /v1/kv/" + key + " live")
			g.ok("PUT /v1/kv/app/a-busy 1")
			drain := g.beforeStep(drainStep)
			move := g.startUntil(drain, releaseApp)
			g.ok("PUT /v1/kv/app/a-busy 2")
			drain.resume()
			move.want(http.StatusOK)
		})
	}
}

func TestHistoryBeginsWhereAPinHasEnded(t *testing.T) {
	for _, pin := range []string{"locks/", "*/.lock"} {
		inWorld(t, func(w *world) {
			w.inRingkv("1", "app/a")
			w.inRingkv("shadowed", "locks/.lock")
			time.Sleep(time.Minute)
			during := time.Now().UTC().Format(time.RFC3339)
			time.Sleep(time.Minute)
			w.formerPin(pin)
			w.inRingkv("live", "locks/.lock")
			time.Sleep(time.Minute)
			after := time.Now().UTC().Format(time.RFC3339)
			time.Sleep(time.Minute)
			for _, line := range []string{"GET /at/TIME/v1/kv/locks/.lock", "GET /at/TIME/v1/kv/locks/?recurse",
				"GET /at/TIME/export", "GET /log/locks/?values=100&since=TIME", "POST /undo/locks/.lock?to=TIME"} {
				g := w.lazyGateway("") // its first request must know of the former pin
				g.want(strings.Replace(line, "TIME", during, 1), http.StatusGone)
				g.ok(strings.Replace(line, "TIME", after, 1))
			}
			g := w.gateway("")
			g.ok("GET /at/"+during+"/v1/kv/app/?recurse", "app/a")
			g.ok("GET /log/locks/.lock?values=100", "live")
		})
	}
}

// This is the state after the upgrade step for a folder. A backup reads the history of the root folder.
func TestAPinThatTheFlagHasReplacedCostsOtherKeysNoHistory(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("locks/")
		before := time.Now().UTC().Format(time.RFC3339)
		time.Sleep(time.Minute)
		w.inRingkv("1", "app/a")
		w.inRingkv("shadowed", "locks/a")
		time.Sleep(time.Minute)
		w.formerPin("locks/")
		time.Sleep(time.Minute)
		g := w.gateway("locks/")
		g.ok("GET /log/?values=100&since="+before, "app/a")
		g.want("GET /log/locks/a?values=100&since="+before, http.StatusNotImplemented)
	})
}
