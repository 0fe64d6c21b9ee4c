package migration_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

func TestProgramsWithoutConsulKeysRefuseThem(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = nil
		early := w.gateway("")
		early.others = []string{"g1"}
		w.pins = []string{"locks/", "*/.lock"}
		w.gateway("")
		w.pins = []string{"locks/"}
		late := w.lazyGateway("")
		late.others = early.others
		late.follow()
		time.Sleep(time.Second)

		early.want("GET /v1/kv/locks/?keys", http.StatusNotImplemented, "-consul-keys")
		for _, g := range []*gateway{early, late} {
			g.count("")
			for _, line := range []string{"PUT /v1/kv/a/.lock?acquire=s", "GET /v1/kv/a/.lock", "DELETE /v1/kv/a/.lock",
				`PUT /v1/txn [{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"a/.lock"}}]`} {
				g.want(line, http.StatusNotImplemented, "-consul-keys of another gateway")
			}
			if n := g.count("other flags"); n > 1 {
				t.Errorf("Consul was asked %d times in one moment", n)
			}
			g.ok("PUT /v1/kv/a 1")
			if got := g.ok("GET /export").Header().Get(httpapi.InConsulHeader); got != "locks/,*/.lock" {
				t.Errorf("the export says that it leaves out %q", got)
			}
		}
	})
}

func TestAPinEndsWithTheLastGatewayThatHasIt(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		g := w.lazyGateway("")
		g.others = []string{"g1"}
		g.follow().want("PUT /v1/kv/locks/a 1", http.StatusNotImplemented)
		g.others = nil
		time.Sleep(follower.ConsulInterval)
		g.ok("PUT /v1/kv/locks/a 1")

		// Nodes don't drop pins, so a gateway that starts without them does it unasked.
		w.pins = []string{"locks/"}
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		if w.gateway(""); len(w.table().Pins) > 0 {
			t.Errorf("the table still has %v", w.table().Pins)
		}
	})
}

func TestARunningGatewayEntersItsPinsAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("")
		w.pins = nil
		w.gateway("") // Consul doesn't list the first one yet
		if time.Sleep(time.Second); !w.table().Pins.Has("locks/a") {
			t.Errorf("the table has the pins %v", w.table().Pins)
		}
	})
}

func TestAMoveLeavesNoKeysBehindForAnotherGatewaysPin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("old", "app/a", "app/x/a")
		w.pins = nil
		g := w.gateway("app/")
		w.pins = []string{"app/x/"}
		w.lazyGateway("app/").withPinsEntered() // and then it stops
		time.Sleep(follower.ConsulInterval)
		g.ok(adoptApp)
		g.wantValue("app/x/a", "old")

		g.ok("PUT /v1/kv/app/x/a new")
		drain := g.beforeStep(drainStep)
		move := g.startUntil(drain, releaseApp)
		g.ok("PUT /v1/kv/app/x/a newer")
		w.lazyGateway("app/").withPinsEntered()
		drain.resume()
		move.want(http.StatusConflict, "app/x/", "-consul-keys")
		time.Sleep(follower.ConsulInterval)
		g.wantValue("app/x/a", "newer")
	})
}

// acquisitions returns both forms of the request for a lock.
func acquisitions(key, session string) []string {
	return []string{"PUT /v1/kv/" + key + "?acquire=" + session,
		`PUT /v1/txn [{"KV":{"Verb":"lock","Key":"` + key + `","Session":"` + session + `"}}]`}
}

func (g *gateway) loseNodes() {
	g.store.Before(func(clustertest.Op, string) error { return errNoQuorum })
}

func TestANewPinGivesALockNoSecondHolder(t *testing.T) {
	for _, pin := range []string{"locks/", "*/.lock"} {
		inWorld(t, func(w *world) {
			w.pins = nil
			node := w.gateway("")
			node.others = []string{"g1"}
			node.ok("PUT /v1/kv/locks/a/.lock?acquire="+first, "true")
			slow := node.trap("change locks/b/.lock", 0)
			late := node.startUntil(slow, "PUT /v1/kv/locks/b/.lock?acquire="+first)

			w.pins = []string{pin}
			g := w.lazyGateway("")
			g.local = true
			early := g.start("PUT /v1/kv/locks/b/.lock?acquire=" + second).wantWaiting()
			g.follow()
			early.wantWaiting().want(http.StatusOK, "true")
			slow.resume()
			late.wantUnknown()
			time.Sleep(time.Minute)
			for _, line := range acquisitions("locks/a/.lock", second) {
				g.want(line, http.StatusInternalServerError, "in ringkv", "-consul-keys")
			}
			g.ok("PUT /v1/kv/locks/a/.lock?acquire="+first, "true")

			w.nodes.Remove("locks/a/.lock")
			w.nodes.Remove("locks/b/.lock")
			time.Sleep(time.Minute + follower.LockPollInterval)
			restarted := w.lazyGateway("").follow()
			restarted.local = true
			restarted.loseNodes()
			for _, line := range acquisitions("locks/c/.lock", second) {
				restarted.ok(line)
			}
		})
	}
}

func TestAGatewayThatStartsWithoutNodesRefusesOnlyAcquisitionsInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.lazyGateway("")
		g.local = true
		g.loseNodes()
		g.follow().ok("PUT /v1/kv/locks/a 1")
		g.wantValue("locks/a", "1")
		g.ok("PUT /v1/kv/locks/a?release=" + first)
		g.want("PUT /v1/kv/locks/a?acquire="+first, http.StatusInternalServerError, "quorum_unavailable")
	})
}

func TestADroppedPinGivesALockNoSecondHolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		w.consul.put(consul.KVPair{Key: "never/pinned", Session: first})
		w.pins = nil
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

func TestALockDelayOutlastsAChangeOfPins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.nodes.Seed(record.Record{Key: "locks/a", Deleted: true,
			Lock: &record.Lock{Until: time.Now().Add(follower.MaxLockDelay).UnixMilli()}})
		g := w.gateway("")
		g.local = true
		time.Sleep(follower.MaxLockDelay / 2)
		g.want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "in ringkv", "lock delay")
		time.Sleep(follower.MaxLockDelay / 2)
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
	})
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.pins, w.consul.delayed["locks/a"] = nil, true
		g := w.gateway("")
		for _, line := range acquisitions("locks/a", second) {
			g.want(line, http.StatusInternalServerError, "in Consul", "lock delay")
		}
		delete(w.consul.delayed, "locks/a")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
	})
}

// A contender that has been waiting takes its slot by a compare-and-set alone.
func TestASemaphoreGetsNoFurtherHoldersAfterAChangeOfPins(t *testing.T) {
	for _, holders := range []string{`{"` + first + `":true}`, `["` + first + `"]`} {
		for _, added := range []bool{true, false} {
			inWorld(t, func(w *world) {
				value := `{"Limit":1,"Holders":` + holders + `}`
				if added {
					w.inRingkv(value, "locks/s/.lock")
				} else {
					w.inConsul(value, "locks/s/.lock")
					w.lazyGateway("").withPinsEntered()
					w.pins = nil
				}
				g := w.gateway("")
				g.local = true
				g.ok("PUT /v1/kv/locks/s/"+second+"?acquire="+second, "true")
				g.want("PUT /v1/kv/locks/s/.lock?cas=0 {}", http.StatusInternalServerError, "-consul-keys")
				g.want(`PUT /v1/txn [{"KV":{"Verb":"cas","Key":"locks/s/.lock"}}]`, http.StatusInternalServerError, "-consul-keys")
				w.consul.ended[first] = true
				g.ok("PUT /v1/kv/locks/s/.lock?cas=0 {}", "true")
			})
		}
	}
}

func TestAPinThatComesWithAFolderGivesALockNoSecondHolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.deafGateway().ok("PUT /v1/kv/locks/a?acquire="+first, "true")
		g := w.gateway("*")
		g.local = true
		time.Sleep(2 * follower.MaxLockDelay)
		g.want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "in ringkv")
		g.stop()
		w.pins = nil
		w.gateway("*").want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "in ringkv")
	})
}

func TestAPinIsNotClearWhileASemaphoreHasHolders(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv(`{"Limit":1,"Holders":{"`+first+`":true}}`, "s/.lock")
		w.pins = []string{"*/.lock", "locks/"}
		w.gateway("")
		if time.Sleep(2 * follower.MaxLockDelay); !slices.Equal(w.table().ClearPins, ownership.Patterns{"locks/"}) {
			t.Errorf("the clear pins are %q", w.table().ClearPins)
		}
	})
}

// A gateway that shuts down is no longer in Consul's catalog, and still serves.
func TestTheLastGatewayWithAPinGivesALockNoSecondHolder(t *testing.T) {
	for _, line := range append(acquisitions("locks/a", second),
		`PUT /v1/txn [{"KV":{"Verb":"lock","Key":"locks/a","Session":"`+second+`"}},{"KV":{"Verb":"set","Key":"app/a"}}]`) {
		eachDelay(t, func(w *world, delay time.Duration) {
			last := w.lazyGateway("app/")
			last.local = true
			last.withPinsEntered()
			if _, err := last.Follower().AwaitOwnPins(w.t.Context()); err != nil {
				w.t.Fatal(err)
			}
			time.Sleep(follower.MaxLockDelay)
			last.editTable(func(t *ownership.Table) { t.ClearPins = t.Pins })
			w.consul.latency.Store(int64(delay))
			inConsul := last.start(line).wantWaiting()
			w.pins = nil
			inRingkv := w.lazyGateway("app/").follow().start("PUT /v1/kv/locks/a?acquire=" + first)
			if a, b := inConsul.acknowledged(), inRingkv.acknowledged(); a && b {
				w.t.Error("both stores have granted the lock")
			}
		})
	}
}

func TestAClientThatCannotReadInConsulBecomesNoSecondHolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		w.pins = nil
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
		w.lazyGateway("*").withPinsEntered()
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		w.pins = nil
		g := w.gateway("*")
		g.ok("POST /folders?to=ringkv&folder=")
		g.ok("PUT /v1/kv/locks/a?release="+first, "true")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "true")
		g.ok("POST /folders?to=consul&folder=")
		w.pins = []string{"locks/"}
		g = w.lazyGateway("*").follow()
		g.local = true
		g.ok("PUT /v1/kv/locks/a?acquire=" + first)
	})
}

// A release leaves the keys of a pin behind, and afterwards their locks in ringkv pass for old copies.
func TestAReleaseWaitsForTheLocksThatANewPinHasLeftInRingkv(t *testing.T) {
	for _, pin := range []string{"app/a/", "*/.lock"} {
		inWorld(t, func(w *world) {
			w.pins = nil
			old := w.lazyGateway("*")
			old.ok("POST /folders?to=ringkv&folder=")
			old.ok("PUT /v1/kv/app/a/.lock?acquire="+first, "true")
			old.ok("PUT /v1/kv/web/a/.lock?acquire="+first, "true")
			w.pins = []string{pin}
			g := w.gateway("*")
			g.local = true
			release := g.start(releaseApp)
			<-release.done
			g.want("PUT /v1/kv/app/a/.lock?acquire="+second, http.StatusInternalServerError, "in ringkv")
			release.want(http.StatusConflict, "app/a/.lock", "-consul-keys")
			g.want(releaseApp+"&no-copy", http.StatusConflict, "app/a/.lock", "-consul-keys")
			w.nodes.Remove("app/a/.lock")
			g.ok(releaseApp)
		})
	}
}

func TestAPlanNamesAllLocksThatANewPinHasLeftAndNoOthers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = nil
		old := w.lazyGateway("app/")
		old.ok(adoptApp)
		for _, key := range []string{"app/a/.lock", "app/b/.lock", "app/leader"} {
			old.ok("PUT /v1/kv/"+key+"?acquire="+first, "true")
		}
		w.pins = []string{"*/.lock"}
		w.gateway("app/").ok(releaseApp+"&plan&obstacles", "app/a/.lock", "app/b/.lock", `"obstacle_count": 2`)
	})
}

func TestAReleaseEndsNoLockThatADroppedPinHasLeftInConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = []string{"*/.lock"}
		old := w.lazyGateway("app/")
		old.withPinsEntered()
		w.consul.put(consul.KVPair{Key: "app/.lock", Session: first})
		old.ok(adoptApp)
		w.pins = nil
		g := w.gateway("app/")
		g.want(releaseApp, http.StatusConflict, "app/.lock", "-consul-keys")
		g.ok("PUT /v1/kv/app/.lock?acquire="+first, "true")
		g.ok(releaseApp)
	})
}

// withPinsEntered does what a gateway has done that ran for a while.
func (g *gateway) withPinsEntered() {
	g.withTableRead()
	g.editTable(func(t *ownership.Table) { t.Pins = g.Follower().Flags.ConsulKeys })
}

func (g *gateway) withTableRead() {
	if _, err := g.Follower().Read(g.t.Context()); err != nil {
		g.t.Fatal(err)
	}
}

// editTable changes the table on the nodes. The gateway's view has the change only after its next read.
func (g *gateway) editTable(edit func(*ownership.Table)) {
	_, err := g.Follower().Edit(g.t.Context(), func(t *ownership.Table) bool {
		edit(t)
		return true
	})
	if err != nil {
		g.t.Fatal(err)
	}
}

func TestAWiderListHasNoOldCopyOfAPinnedKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("old", "locks/a", "locks/b", "log/.lock", "log/x", "web/a")
		w.pins = []string{"locks/", "*/.lock"}
		w.lazyGateway("").withPinsEntered()
		pinning := w.gateway("")
		w.pins = nil
		other := w.lazyGateway("")
		other.others = []string{"g1"}
		other.follow()
		for _, line := range []string{"GET /v1/kv/l?recurse", "GET /v1/kv/l?keys", "GET /v1/kv/l?keys&per_page=1",
			"GET /v1/kv/l?recurse&index=1", "GET /v1/kv/log/?keys&separator=/",
			`PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"l"}}]`} {
			got := pinning.ok(line, "log/x")
			if strings.Contains(got.Body.String(), "lock") || !json.Valid(got.Body.Bytes()) ||
				got.Header().Get(consulapi.FilteredHeader) != "" {
				t.Errorf("%s has %s, %v", line, got.Body, got.Header())
			}
			if !strings.Contains(got.Header().Get(httpapi.InConsulHeader), "*/.lock") {
				t.Errorf("%s doesn't say what it lacks", line)
			}
			other.want(line, http.StatusNotImplemented, "-consul-keys of another gateway")
		}
		time.Sleep(follower.ConsulInterval)
		other.count("")
		for _, g := range []*gateway{pinning, other} {
			g.ok("GET /v1/kv/?keys&separator=/", `"log/"`)
			g.ok("GET /v1/kv/web/?keys", "web/a")
		}
		if other.count("other flags") > 0 {
			t.Error("a list without an old copy has asked Consul")
		}
		if got := pinning.ok("DELETE /v1/kv/l?recurse").Header().Get(httpapi.InConsulHeader); got != "locks/,*/.lock" {
			t.Errorf("a recursive delete says that it leaves out %q", got)
		}
	})
}

func TestAWatchOfAWiderListSeesTheKeysOfAPinThatHasEnded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "locks/a", "log/x")
		g := w.gateway("")
		index := g.ok("GET /v1/kv/l?keys").Header().Get(consulapi.IndexHeader)
		watch, began := "GET /v1/kv/l?keys&wait=3s&index="+index, time.Now()
		if got := g.ok(watch).Header().Get(consulapi.IndexHeader); got != index || time.Since(began) < 3*time.Second {
			t.Errorf("the watch has ended after %v with the index %s, want %s", time.Since(began), got, index)
		}
		g.stop()
		w.pins = nil
		if w.gateway("").ok(watch, "locks/a").Header().Get(consulapi.IndexHeader) == index {
			t.Error("the list has more keys, and the same index")
		}
	})
}

func TestAListOfAllKeysNamesThePinsToATokenThatMayReadAll(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("1", "app/a")
		g := w.lazyGateway("")
		g.router.Access = acltest.Start(w.t, "none", acltest.NewConsul(map[string]acltest.Rules{
			"all": {"": consulacl.Read}, "app": {"app/": consulacl.Read}}))
		g.follow()
		for token, want := range map[string]string{"all": "locks/", "app": ""} {
			if got := g.ok("GET /v1/kv/?keys&token=" + token).Header().Get(httpapi.InConsulHeader); got != want {
				t.Errorf("with the token %s, the list leaves out %q, want %q", token, got, want)
			}
		}
	})
}

func TestAListThatEndsAPinShowsNoShadowedKeyOfConsulsFolder(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = nil
		g := w.gateway("app/")
		w.pins = []string{"app/locks/"}
		w.gateway("app/").stop()
		w.inRingkv("shadowed", "app/locks/x")
		w.inConsul("1", "app/a")
		if list := g.ok("GET /v1/kv/?keys", "app/a").Body.String(); strings.Contains(list, "app/locks/x") {
			t.Errorf("the list is %s", list)
		}
	})
}

func TestAGatewayThatStartsByTheTableCopyDropsItsOldPinsLater(t *testing.T) {
	inWorld(t, func(w *world) {
		w.gateway("app/").stop()
		w.pins = nil
		g, until := w.lazyGateway("app/"), time.Now().Add(10*time.Second)
		g.store.Before(func(clustertest.Op, string) error {
			if time.Now().Before(until) {
				return errNoQuorum
			}
			return nil
		})
		g.follow()
		time.Sleep(time.Minute)
		if pins := w.table().Pins; len(pins) > 0 {
			t.Errorf("the table still has the pins %q", pins)
		}
	})
}

func TestARequestForAnotherKeyDoesNotWaitForACheckOfPins(t *testing.T) {
	// Fake time stands still while a goroutine waits for a mutex, so only a real timeout can end such a wait.
	hang := time.After(time.Minute)
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		g := w.lazyGateway("")
		g.others = []string{"g1"}
		g.withTableRead()
		slowCheck := g.trap("other flags", 0)
		pinned := g.startUntil(slowCheck, "GET /v1/kv/locks/a")

		other := g.start(`POST /apply/app/ {"keys":[{"key":"app/a","value":"1"}]}`)
		select {
		case <-other.done:
		case <-hang:
			w.t.Errorf("%s waits for another request's check of the pins", other.line)
		}
		slowCheck.resume()
		other.want(http.StatusOK)
		pinned.want(http.StatusNotImplemented, "-consul-keys of another gateway")
	})
}

func TestARequestForAnotherKeyEndsAPinThatNoGatewayHas(t *testing.T) {
	inWorld(t, func(w *world) {
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		g := w.lazyGateway("")
		g.withTableRead()
		g.ok(`POST /apply/app/ {"keys":[{"key":"app/a","value":"1"}]}`)
		if pins := w.table().Pins; len(pins) > 0 {
			w.t.Errorf("the table still has the pins %q", pins)
		}
	})
}
