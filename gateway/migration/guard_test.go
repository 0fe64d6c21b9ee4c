package migration_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/handlers/consulapi"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration"
	"ringkv/gateway/migration/internal/mover"
	"ringkv/hashring/protocol/record"
)

var errNoQuorum = &coordinator.Error{Err: coordinator.ErrQuorumUnavailable, NoEffect: true, Detail: "down"}

func TestDeadMoverHoldsRequestsOnlyForHold(t *testing.T) {
	for _, step := range []int{drainStep + 1, switchStep} {
		withApp(t, func(w *world, a, b *gateway) {
			dead := b.beforeStep(step)
			move := b.startUntil(dead, adoptApp+"&hold=3s")
			began := time.Now()
			a.start("PUT /v1/kv/app/a new").wantWaiting().want(http.StatusOK, "true")
			if took := time.Since(began); took < 3*time.Second-mover.DrainTime || took > 3*time.Second {
				t.Errorf("before step %d, the write waited %v with a hold of 3s", step, took)
			}
			if w.table().Move != nil {
				t.Error("the move wasn't cancelled")
			}
			dead.resume()
			move.want(http.StatusConflict)
		})
	}
}

func TestRequestFailsIfOverdueMoveCannotBeCancelled(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		dead := b.beforeStep(switchStep)
		b.startUntil(dead, adoptApp)
		for i := range 3 {
			a.trap("change "+record.FoldersKey, i).result <- errNoQuorum
		}
		a.want("PUT /v1/kv/app/a new", http.StatusInternalServerError, "overdue")
		a.want("GET /v1/kv/web/a", http.StatusNotFound)
	})
}

// A write that ends within mover.DrainTime succeeds, and one that comes later goes to the new store.
func TestDrainFailsNoWrite(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		toConsul, closing := a.trap("PUT /v1/kv/app/a", 0), b.beforeStep(drainStep+1)
		early := a.startUntil(toConsul, "PUT /v1/kv/app/a early")
		move := b.startUntil(closing, adoptApp)
		late := a.start("PUT /v1/kv/app/b late").wantWaiting()
		toConsul.resume()
		early.want(http.StatusOK, "true")
		a.wantValue("app/a", "early")
		closing.resume()
		move.want(http.StatusOK)
		late.want(http.StatusOK, "true")
		a.ok("GET /kv/app/a", "early")
		a.ok("GET /kv/app/b", "late")
	})
}

// The agent accepts few connections, and the mover needs one for its last copy.
func TestHeldResponsesKeepNoConnections(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		w.inConsul(strings.Repeat("x", 2*migration.ReadAhead), "app/large")
		response, switching := a.trap("answered GET /v1/kv/app/a", 0), b.beforeStep(switchStep)
		early := a.startUntil(response, "GET /v1/kv/app/a")
		b.startUntil(switching, adoptApp)
		response.resume()
		late := a.start("GET /v1/kv/app/large").wantWaiting()
		if early.wantWaiting(); w.consul.busy.Load() != 0 {
			t.Errorf("held reads keep %d connections", w.consul.busy.Load())
		}
		switching.resume()
		early.want(http.StatusOK)
		late.want(http.StatusOK)
	})
}

func TestRequestsShareOnlyLaterReadsOfTheTable(t *testing.T) {
	withApp(t, func(w *world, _, b *gateway) {
		a := w.lazyGateway("*")
		a.wantValue("app/a", "old")
		slow := a.trap("got "+record.FoldersKey, 0)
		first := a.startUntil(slow, "GET /v1/kv/app/a?raw")
		b.ok(adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		a.count("")
		views := make(chan *ownership.View, 100)
		for range cap(views) {
			go func() {
				l, _ := a.Follower().Read(w.t.Context())
				views <- l
			}()
		}
		synctest.Wait()
		slow.resume()
		first.want(http.StatusOK, "old")
		joined := 0
		for range cap(views) {
			if l := <-views; l.StoreOf("app/a") != ownership.Ringkv {
				joined++
			}
		}
		if joined > 0 {
			t.Errorf("%d requests have joined a read that began before them", joined)
		}
		if n := a.count("get " + record.FoldersKey); n != 1 {
			t.Errorf("%d concurrent requests took %d reads of the table, want 1", cap(views), n)
		}
	})
}

func TestOtherFoldersDoNotReadTheTable(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("app/")
		g.ok("PUT /v1/kv/web/a 0") // renews the lease
		g.count("")
		for _, line := range []string{"PUT /v1/kv/web/a 1", "GET /v1/kv/web?recurse", "GET /kv/web/a",
			"GET /export?prefix=web/", `PUT /v1/txn [{"KV":{"Verb":"get","Key":"web/a"}}]`} {
			if g.ok(line); g.count("get "+record.FoldersKey) != 0 {
				t.Errorf("%s has read the table", line)
			}
		}
	})
}

func TestOutcomeWhenTheTableIsUnavailable(t *testing.T) {
	withApp(t, func(_ *world, a, _ *gateway) {
		a.wantValue("app/a", "old") // renews the lease, or a write would start a second read that runs into the trap
		a.trap("get "+record.FoldersKey, 0).result <- errNoQuorum
		refused := a.want("PUT /v1/kv/app/a new", http.StatusInternalServerError, "quorum_unavailable")
		if strings.Contains(refused.Body.String(), "may have happened") {
			t.Errorf("a write that was never sent = %s", refused.Body)
		}
		a.wantValue("app/a", "old")
		a.trap("get "+record.FoldersKey, 1).result <- errNoQuorum
		a.start("PUT /v1/kv/app/a new").wantUnknown()
		a.trap("get "+record.FoldersKey, 0).result <- errNoQuorum
		a.want("GET /v1/kv/app/a", http.StatusInternalServerError, "quorum_unavailable")
	})
}

func TestErrorsKeepTheirHeaders(t *testing.T) {
	withApp(t, func(_ *world, a, _ *gateway) {
		a.ok(adoptApp)
		w := httptest.NewRecorder()
		err := a.ServeKV(w, httptest.NewRequest("GET", "/", nil), "app/a",
			func(w http.ResponseWriter, _ *http.Request) error {
				w.Header().Set(consulapi.IndexHeader, "7")
				return httpapi.Forbidden.WithDetail("no")
			})
		if err == nil || w.Header().Get(consulapi.IndexHeader) != "7" {
			t.Errorf("%v with the headers %v", err, w.Header())
		}
	})
}

func TestWaitingClientsHearOfChangesAcrossSwitches(t *testing.T) {
	for _, path := range []string{"app/a?", "app/?recurse&", "app?recurse&", "?recurse&"} {
		withApp(t, func(_ *world, a, b *gateway) {
			index := a.ok("GET /v1/kv/" + path).index()
			for i, line := range []string{adoptApp, releaseApp, adoptApp} {
				wait := a.start("GET /v1/kv/" + path + "index=" + index).wantWaiting()
				b.ok(line)
				wait.want(http.StatusOK)
				index = a.ok("GET /v1/kv/" + path).index()
				wait = a.start("GET /v1/kv/" + path + "index=" + index).wantWaiting()
				value := []byte(fmt.Sprint("value ", i))
				b.ok("PUT /v1/kv/app/a " + string(value))
				encoded, _ := json.Marshal(value)
				index = wait.want(http.StatusOK, string(encoded)).index()
			}
			if blocked, _ := a.Waiting(); blocked != 0 {
				t.Errorf("%d queries are still registered", blocked)
			}
		})
	}
}

func TestIndexFromBeforeTheSwitchFailsCAS(t *testing.T) {
	withApp(t, func(_ *world, a, _ *gateway) {
		for _, line := range []string{adoptApp, releaseApp} {
			index := a.ok("GET /v1/kv/app/a").index()
			a.ok(line)
			a.ok("PUT /v1/kv/app/a?cas="+index+" new", "false")
			a.ok("PUT /v1/kv/app/a?cas="+a.ok("GET /v1/kv/app/a").index()+" new", "true")
		}
	})
}

func TestClientsReachOnlyTheMigratingKeysOfConsul(t *testing.T) {
	txn := func(verb, key string) string {
		return fmt.Sprintf(`PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/a"}},{"KV":{"Verb":%q,"Key":%q}}]`,
			verb, key)
	}
	for flag, spared := range map[string]string{"*": placementKey, "app/": placementKey + " web/a"} {
		inWorld(t, func(w *world) {
			g := w.gateway(flag)
			lines := []string{`PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/a"}},{"Node":{"Verb":"get"}}]`}
			for _, key := range []string{"", "r", "ringkv", "ringkv/", placementKey} {
				for _, verb := range []string{"get", "get-tree", "set", "delete", "delete-tree"} {
					lines = append(lines, txn(verb, key))
				}
			}
			for _, path := range []string{"", "r", "ringkv", "ringkv/", "ringkv%2F", "%72ingkv/", placementKey,
				"app%2F..%2F" + placementKey, "app/%2E%2E/ringkv/", "ringkv/%2E", "%2E/ringkv/",
				"%2Fringkv/", "web%2F..%2Fapp/a", "%2E"} {
				lines = append(lines, "GET /v1/kv/"+path, "GET /v1/kv/"+path+"?recurse",
					"GET /v1/kv/"+path+"?keys", "GET /v1/kv/"+path+"?recurse&next_token",
					"PUT /v1/kv/"+path+" x", "DELETE /v1/kv/"+path, "DELETE /v1/kv/"+path+"?recurse")
			}
			w.inConsul("1", "web/a")
			for _, line := range lines {
				w.inConsul("1", "app/a")
				c := g.start(line)
				<-c.done
				if strings.Contains(c.Body.String(), "c2VjcmV0") || // "secret"
					string(w.consul.pairs[placementKey].Value) != "secret" ||
					strings.Contains(w.consul.keys(), "..") {
					t.Fatalf("%s = %s, and Consul has %s", line, c.Body, w.consul.keys())
				}
			}
			g.want(lines[0], http.StatusForbidden)
			if g.ok("DELETE /v1/kv/?recurse"); w.consul.keys() != copyKey+" "+spared {
				t.Errorf("with %s, Consul is left with %s, want %s", flag, w.consul.keys(), copyKey+" "+spared)
			}
			g.want("GET /v1/kv/?recurse", http.StatusNotFound)
		})
	}
}

func TestRequestsThatSpanBothStores(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.inConsul("1", "apple", "web/a")
		const both = `PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/a"}},{"KV":{"Verb":"get","Key":"web/a"}}]`
		a.ok(both)
		a.ok(adoptApp)
		a.want(both, http.StatusNotImplemented, "send two")
		a.want("PUT /v1/kv/apple?ttl=1h 1", http.StatusNotImplemented, "leave out ttl")
		a.want("DELETE /v1/kv/app?recurse&ns=other", http.StatusBadRequest)
		a.want("HEAD /v1/kv/apple", http.StatusMethodNotAllowed)
		a.ok("OPTIONS /v1/kv/apple")
		a.ok("GET /v1/kv/?keys", `["app/a","apple","web/a"]`)
		a.ok("DELETE /v1/kv/app?recurse", "true")
		a.ok("GET /v1/kv/?keys", `["web/a"]`)
	})
}
