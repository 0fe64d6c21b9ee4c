package migration_test

import (
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/auth/consulacl"
	"ringkv/gateway/auth/consulacl/acltest"
	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
)

const (
	endPins = "DELETE /folders/consul-keys"
	theStep = "add the folders to -from-consul"
)

// pin adds pins to the table and its copy, as a gateway of 0.13 with -consul-keys does.
func (w *world) pin(entries ...string) {
	w.withConsulKeys = []string{"old"}
	g := w.lazyGateway("")
	g.editTable(func(t *ownership.Table) { t.Pins = append(t.Pins, entries...) })
	g.copyTable()
}

// unpin ends all pins, as a gateway of 0.13 does that starts without -consul-keys.
func (w *world) unpin() {
	w.withConsulKeys = nil
	g := w.lazyGateway("")
	g.editTable(func(t *ownership.Table) { t.EndPins(t.Pins, time.Now()) })
	g.copyTable()
}

// formerPin records a pin that has ended after all moves so far.
func (w *world) formerPin(entry string) {
	w.pin(entry)
	w.unpin()
}

func (g *gateway) copyTable() {
	t, err := g.Follower().Edit(g.t.Context(), func(*ownership.Table) bool { return false })
	if err == nil {
		err = g.Follower().AwaitTableCopy(g.t.Context(), t)
	}
	if err != nil {
		g.t.Fatal(err)
	}
	synctest.Wait()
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

// acquisitions returns both forms of the request for a lock.
func acquisitions(key, session string) []string {
	return []string{"PUT /v1/kv/" + key + "?acquire=" + session,
		`PUT /v1/txn [{"KV":{"Verb":"lock","Key":"` + key + `","Session":"` + session + `"}}]`}
}

func TestNoRouteServesAPinnedKey(t *testing.T) {
	for _, pin := range []string{"app/locks/", "app/lo", "*/k"} {
		for _, flag := range []string{"", "app/"} {
			inWorld(t, func(w *world) {
				w.pin(pin)
				w.inRingkv("shadowed", "app/locks/k")
				w.inConsul("live", "app/locks/k")
				before := w.nodes.Held("app/locks/k")
				g, node := w.gateway(flag), w.node()
				g.local = true
				now := time.Now().UTC().Format(time.RFC3339)
				common := append(acquisitions("app/locks/k", first),
					"GET /v1/kv/app/locks/k", "GET /v1/kv/app/locks/k?stale", "PUT /v1/kv/app/locks/k 1", "DELETE /v1/kv/app/locks/k",
					"GET /v1/kv/app/?recurse", "GET /v1/kv/?keys", "DELETE /v1/kv/ap?recurse",
					`PUT /v1/txn [{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"app/locks/k"}}]`,
					`PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`, `PUT /v1/txn [{"KV":{"Verb":"delete-tree","Key":"app/"}}]`,
					"GET /kv/app/locks/k", "GET /kv/app/locks/k?stale", "PUT /kv/app/locks/k 1", "DELETE /kv/app/locks/k",
					"GET /export?key=app/locks/k", "GET /export?prefix=app/locks/k",
					`POST /import?replace {"key":"app/locks/k","value":"1"}`,
					`POST /import {"key":"app/locks/new/k","value":"1"}`+"\n"+`{"key":"app/locks/newer/k","value":"1"}`)
				for _, line := range common {
					node.want(line, http.StatusNotImplemented, theStep)
				}
				for _, line := range append(common, `POST /apply/app/ {"keys":[{"key":"app/locks/k","value":"1"}]}`,
					`POST /apply/app/?batch {"keys":[{"key":"app/locks/new/k","value":"1"}]}`,
					"GET /watch/app/?once", "GET /watch/app/locks/k?single&once", "GET /log/app/locks/k",
					"GET /at/"+now+"/kv/app/locks/k", "GET /at/"+now+"/v1/kv/app/locks/k", "POST /undo/app/locks/k?to="+now) {
					g.want(line, http.StatusNotImplemented, theStep)
				}
				if err := g.deleteOldCopy("app/locks/k"); err == nil {
					t.Error("an erasure of a pinned key goes on")
				}
				for _, line := range []string{"GET /export", "GET /list/?values", "GET /du"} {
					if c := g.ok(line); strings.Contains(c.Body.String(), "app/") || c.Header().Get(httpapi.InConsulHeader) == "" {
						t.Errorf("with the pin %s, %s = %s %v", pin, line, c.Body, c.Header())
					}
				}
				if keys := w.nodes.Keys(); len(keys) != 1 || w.nodes.Held("app/locks/k").Version != before.Version {
					t.Errorf("with the pin %s, ringkv has %q, and the shadowed key is %+v", pin, keys, w.nodes.Held("app/locks/k"))
				}
				if failures := g.Failures(w.t.Context()); len(failures) != 1 || !strings.Contains(failures[0].Do, theStep) {
					t.Errorf("the status has the failures %+v", failures)
				}
			})
		}
	}
}

func TestAnImportBatchesNoPinnedKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin(batchedKey)
		w.gateway("").want(`POST /import {"key":"`+batchedKey+`","value":"1"}`+"\n"+`{"key":"other","value":"1"}`,
			http.StatusNotImplemented, theStep)
		if w.nodes.Held(batchedKey).Exists() {
			t.Error("the pinned key is stored")
		}
	})
}

func TestOtherKeysAreServedBesidePins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("locks/", "*/.lock")
		w.inRingkv("shadowed", "locks/a", "tf/.lock")
		g := w.gateway("")
		for _, line := range []string{"PUT /v1/kv/app/a 1", "PUT /kv/app/b 1", "PUT /v1/kv/app/l?acquire=" + first,
			"GET /v1/kv/app/?recurse", `PUT /v1/txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`, "GET /watch/app/?once",
			"GET /export", "DELETE /v1/kv/app/?recurse", "PUT /v1/kv/tf/state 1", "PUT /v1/kv/lock 1"} {
			g.ok(line)
		}
		if got := g.want("GET /v1/kv/app/?keys", http.StatusNotFound).Header().Get(httpapi.InConsulHeader); got != "*/.lock" {
			t.Errorf("a list says that it leaves out %q", got)
		}
	})
}

func TestARejectedListRevealsNoKeyThatTheTokenCannotRead(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("*/.lock")
		w.inRingkv("1", "app/a", "secret/.lock")
		g := w.lazyGateway("")
		g.router.Access = acltest.Start(w.t, "none", acltest.NewConsul(map[string]acltest.Rules{
			"all": {"": consulacl.Read}, "app": {"app/": consulacl.Read}}))
		g.follow()
		g.ok("GET /v1/kv/?keys&token=app", "app/a")
		g.want("GET /v1/kv/?keys&token=all", http.StatusNotImplemented, theStep)
		g.want(endPins+"?token=all", http.StatusForbidden)
	})
}

func TestAPinThatBeginsDuringAWriteMakesItsOutcomeUnknown(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.gateway("")
		slow := g.trap("change locks/a", 0)
		late := g.startUntil(slow, "PUT /v1/kv/locks/a?acquire="+first)
		w.pin("locks/")
		slow.resume()
		late.wantUnknown()
	})
}

func TestNoFolderWithAPinMoves(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("live", "app/locks/a", "web/a")
		g := w.gateway("*")
		drain := g.beforeStep(drainStep)
		move := g.startUntil(drain, adoptApp)
		w.pin("app/locks/")
		drain.resume()
		move.want(http.StatusConflict, theStep)
		for _, line := range []string{adoptApp, adoptApp + "&plan", adoptApp + "&no-copy", "POST /folders?folder=&to=ringkv"} {
			g.want(line, http.StatusConflict, theStep)
		}
		g.ok("POST /folders?folder=web/&to=ringkv")
	})
}

// Gateways of 0.13 that run beside this one rely on all of these members.
func TestAChangeOfTheTableKeepsItsPins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("was/")
		w.pin("locks/")
		w.lazyGateway("").editTable(func(t *ownership.Table) { t.ClearPins = t.Pins })
		want := w.table()
		w.gateway("app/").ok(adoptApp)
		got := w.table()
		got.Folders, got.Enforced, got.Version = want.Folders, want.Enforced, want.Version
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the table is %+v, want %+v", got, want)
		}
	})
}

// Gateways of 0.13 end a pin only at their start, if no other has it, or when a client asks for one of its keys.
func TestAStartingGatewayEndsThePinsThatItsFlagHasReplaced(t *testing.T) {
	for _, isEntered := range []bool{true, false} {
		inWorld(t, func(w *world) {
			if isEntered {
				w.gateway("locks/,app/").ok("POST /folders?to=ringkv&folder=app/adopted/")
			}
			others := ownership.Patterns{"app", "other/", "*/.lock"}
			if isEntered {
				others = append(others, "app/", "app/adopted/a")
			}
			w.pin(append(others, "locks/")...)
			w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
			w.withConsulKeys = nil
			if isEntered {
				unsure := w.lazyGateway("locks/,app/")
				unsure.trap("other flags", 0).result <- httpapi.NotReadyf("no leader")
				unsure.want("GET /v1/kv/locks/a", http.StatusNotImplemented, theStep)
			}
			g := w.lazyGateway("locks/,app/")
			if !isEntered {
				g = w.gateway("locks/,app/")
			}
			g.ok("GET /v1/kv/locks/a", first)
			g.ok("PUT /v1/kv/locks/a?acquire="+second, "false")
			if got := w.table(); !slices.Equal(got.Pins, others) || !got.WasPinned("locks/a") {
				t.Errorf("the table is %+v, want the pins %q, and locks/ as a former one", got, others)
			}
		})
	}
}

func TestAnUpgradedClusterEndsItsPinsOnRequest(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("locks/", "*/.lock")
		w.inRingkv("shadowed", "locks/a")
		w.consul.put(consul.KVPair{Key: "locks/a", Value: []byte("live"), Session: first})
		w.consul.put(consul.KVPair{Key: "tf/.lock", Session: first})
		g := w.gateway("locks/")
		g.want(endPins+"?dry-run", http.StatusBadRequest)
		g.want("GET /v1/kv/locks/a", http.StatusNotImplemented, theStep)
		g.ok(endPins)
		g.ok(endPins)
		g.wantValue("locks/a", "live")
		g.ok("PUT /v1/kv/locks/a?acquire="+second, "false")
		g.want("PUT /v1/kv/tf/.lock?acquire="+second, http.StatusInternalServerError, "another session holds")
		g.ok("PUT /v1/kv/other/.lock?acquire="+second, "true")
		g.stop()
		w.afterLoss().gateway("locks/").ok("GET /v1/kv/locks/a", first) // the table copy brings no pin back
	})
}
