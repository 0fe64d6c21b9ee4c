package migration_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/core/ownership"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
)

// wantCopy checks that Consul has the present table.
func (w *world) wantCopy() {
	w.t.Helper()
	synctest.Wait()
	var c ownership.TableCopy
	if err := json.Unmarshal(w.consul.pairs[copyKey].Value, &c); err != nil || c.Version != w.table().Version {
		w.t.Errorf("the copy is %s (%v), want version %v", w.consul.pairs[copyKey].Value, err, w.table().Version)
	}
}

// losses are the ways in which a table loses its pins. Each returns the world afterwards.
var losses = map[string]func(*world) *world{
	"all nodes": (*world).afterLoss,
	"a table of release 0.4": func(w *world) *world {
		w.inRingkv(`{"format":1,"folders":{}}`, record.FoldersKey)
		return w
	},
}

func TestALockInConsulGetsNoSecondHolderAfterTheTableHasLostItsPin(t *testing.T) {
	for name, lose := range losses {
		for _, endsBefore := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.pin("locks/")
					w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
					status, cause := http.StatusNotImplemented, theStep
					if endsBefore {
						w.unpin()
						status, cause = http.StatusInternalServerError, "another session holds"
					}
					for range 2 {
						w = lose(w)
						g := w.lazyGateway("") // which hasn't had the time to look at the copy
						for _, line := range acquisitions("locks/a", second) {
							g.want(line, status, cause)
						}
						g.ok("PUT /v1/kv/other?acquire="+second, "true")
					}
				})
			})
		}
	}
}

func TestNodesPutLostPinsBackUnasked(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pin("locks/")
		w = w.afterLoss()
		w.node().want("PUT /v1/kv/locks/a 1", http.StatusNotImplemented, "-consul-keys")
		w.wantCopy()
	})
}

func TestAnAcquisitionFailsWhileTheCopyHasNotBeenRead(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.deafGateway()
		g.trap("own read "+copyKey, 0).result <- httpapi.NotReadyf("no leader")
		g.want("PUT /v1/kv/a?acquire="+first, http.StatusInternalServerError, "no leader")
		g.count("")
		for range 3 {
			g.ok("PUT /v1/kv/a?acquire="+first, "true")
		}
		if n := g.count("own read"); n != 1 {
			t.Errorf("the copy was read %d times for one table", n)
		}
	})
}

func TestASlowNodeWritesNoOlderCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		slow := w.node()
		stop := slow.trap("own write", 0)
		w.gateway("app/").ok(adoptApp)
		<-stop.reached
		time.Sleep(time.Second)
		slow.stop()
		stop.resume()
		w.wantCopy()
	})
}

func TestNodesWriteTheCopyAgainIfConsulLosesIt(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node()
		w.gateway("app/")
		w.inConsul("damaged", copyKey)
		time.Sleep(follower.TableCopyInterval)
		w.wantCopy()
	})
}

func TestAClusterThatNeverMigratesHasNoCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		node := w.node()
		node.count("")
		if time.Sleep(2 * follower.TableCopyInterval); node.count("own ") > 0 || w.consul.keys() != placementKey {
			t.Errorf("an idle node has asked Consul, or Consul has the keys %s", w.consul.keys())
		}
	})
}

func TestANodeOfAnotherClusterNeitherWritesNorTakesTheCopy(t *testing.T) {
	for _, pins := range [][]string{nil, {"locks/"}} {
		inWorld(t, func(w *world) {
			w.pin(pins...)
			w.gateway("app/")
			staging := w.afterLoss()
			staging.startsNodes = true
			node := staging.lazyGateway("")
			node.foreign.Store(true)
			node.follow()
			time.Sleep(follower.TableCopyTimeout)
			if w.wantCopy(); len(staging.nodes.Keys()) > 0 {
				t.Errorf("the other cluster has got %q", staging.nodes.Keys())
			}
		})
	}
}

func TestAGatewayThatMayNotWriteTheCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.readOnly = true
		g := w.lazyGateway("app/")
		got := g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "may write ringkv/ringkv-node/").Body.String()
		if !strings.Contains(got, "Permission denied") || len(w.table().Entering) > 0 {
			t.Errorf("the error is %s, and %q are entering", got, w.table().Entering)
		}
		w.node()
		g.ok("PUT /v1/kv/app/a 1")
	})
}

func TestADenialIsNotTakenForACopyWithoutPins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		g := w.afterLoss().lazyGateway("")
		g.trap("own read "+copyKey, 0).result <- errDenied
		g.ok("PUT /v1/kv/x?acquire="+second, "true")
		g.want("PUT /v1/kv/locks/a?acquire="+second, http.StatusInternalServerError, "another session holds")
	})
}

func TestAMoveCostsOtherGatewaysFewReadsOfTheCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node()
		mover, other := w.gateway("app/"), w.gateway("app/")
		other.count("")
		mover.ok(adoptApp)
		time.Sleep(time.Hour)
		if n := other.count("own "); n > 4 { // for the drain, and for the switch
			t.Errorf("a gateway has sent %d requests to Consul", n)
		}
	})
}

func TestAMoveThatLacksTheCopySaysSo(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.readOnly = true
		node, g := w.node(), w.gateway("app/")
		drain := g.beforeStep(drainStep)
		move := g.startUntil(drain, adoptApp)
		node.trap("own write", 0)
		drain.resume()
		move.want(http.StatusServiceUnavailable, "no current copy")
	})
}

func (w *world) loseTableCopy() {
	w.consul.mu.Lock()
	defer w.consul.mu.Unlock()
	delete(w.consul.pairs, copyKey)
}

func TestWithoutACopyARunningGatewayPutsLostPinsBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.formerPin("locks/")
		w.consul.put(consul.KVPair{Key: "locks/a", Session: first})
		g, acquire := w.gateway(""), "PUT /v1/kv/locks/a?acquire="+second
		w.loseTableCopy()
		losses["a table of release 0.4"](w)
		synctest.Wait()
		g.want(acquire, http.StatusInternalServerError, "another session holds")

		w.loseTableCopy()
		losses["a table of release 0.4"](w)
		time.Sleep(2 * follower.RetryInterval)
		g.stop()
		w.gateway("").want(acquire, http.StatusInternalServerError, "another session holds")
	})
}
