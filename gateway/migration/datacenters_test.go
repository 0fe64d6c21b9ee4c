package migration_test

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/handlers/consulkv"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// withDatacenters runs a test with a gateway of dc1 that leaves all keys to Consul, and the world of dc2.
func withDatacenters(t *testing.T, named bool, test func(near *gateway, far *world)) {
	inWorld(t, func(w *world) {
		far := w.afterLoss()
		far.consul = newFakeConsul()
		if w.consul.far = far.consul; named {
			w.datacenters = consulkv.Datacenters{"dc2": &url.URL{}}
		}
		near := w.gateway("*")
		near.local = true
		test(near, far)
	})
}

func TestAnAdoptionIsRejectedBesideAnotherDatacentersGatewayWithoutAJournal(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.far, w.withoutJournal = newFakeConsul(), map[string][]string{"dc2": {"far-1"}}
		w.inConsul("old", "app/a")
		g := w.gateway("app/")
		for _, line := range []string{adoptApp + "&plan", adoptApp} {
			g.want(line, http.StatusConflict, "far-1", "dc2", "through 0.12", "stop all its programs")
		}
		if w.nodes.Held("app/a").Exists() {
			t.Error("the rejected adoption has copied a key")
		}
		w.withoutJournal = nil
		g.ok(adoptApp)
		w.withoutJournal = map[string][]string{"dc2": {"far-1"}}
		g.ok(releaseApp) // it needs no journal
	})
}

// inDC2 returns requests of all kinds for a key of dc2.
func inDC2(key string) []string {
	return []string{"GET /v1/kv/" + key + "?dc=dc2", "PUT /v1/kv/" + key + "?datacenter=dc2 1",
		"PUT /v1/kv/" + key + "?dc=dc2&acquire=" + second, "GET /v1/kv/" + key + "?keys&stale&dc=dc2",
		`PUT /v1/txn?dc=dc2 [{"KV":{"Verb":"lock","Key":"` + key + `","Session":"` + second + `"}}]`}
}

func TestAPinDoesNotDecideForAnotherDatacenter(t *testing.T) {
	for _, c := range []struct {
		name   string
		named  bool
		setUp  func(far *world)
		status int
	}{
		{"no cluster", true, func(*world) {}, http.StatusOK},
		{"a cluster without the pin", true, func(far *world) { far.consul.hasGateways = true }, http.StatusNotImplemented},
		{"an unrelated cluster", false, func(far *world) { far.consul.hasGateways = true }, http.StatusOK},
		{"the same pin", true, func(far *world) {
			far.consul.hasGateways = true
			far.gateway("")
			time.Sleep(2 * follower.MaxLockDelay)
		}, http.StatusOK},
		{"a folder that is still in Consul", true, func(far *world) {
			far.consul.hasGateways, far.pins = true, nil
			far.gateway("*")
		}, http.StatusOK},
		{"an adoption in a table of release 0.4", false, func(far *world) {
			far.inRingkv(`{"format":1,"folders":{"":{"in":"ringkv","turn":1,"since":"1999-01-01T00:00:00Z"}}}`, record.FoldersKey)
			far.node()
		}, http.StatusNotImplemented},
		{"an adoption by a cluster that was lost", false, func(far *world) {
			far.pins = nil
			g := far.gateway("*")
			g.ok("POST /folders?folder=&to=ringkv")
			g.stop()
			far.afterLoss().node()
		}, http.StatusNotImplemented},
		{"a former pin", false, func(far *world) {
			far.gateway("").stop()
			far.pins = nil
			far.gateway("")
		}, http.StatusNotImplemented},
	} {
		t.Run(c.name, func(t *testing.T) {
			withDatacenters(t, c.named, func(near *gateway, far *world) {
				far.inConsul("1", "locks/a")
				c.setUp(far)
				for _, line := range inDC2("locks/a") {
					near.want(line, c.status)
				}
			})
		})
	}
}

func TestANewPinOfAnotherDatacenterGivesALockNoSecondHolder(t *testing.T) {
	withDatacenters(t, true, func(near *gateway, far *world) {
		far.deafGateway().ok("PUT /v1/kv/locks/a?acquire="+first, "true")
		far.consul.put(consul.KVPair{Key: "locks/b", Session: second})
		far.gateway("")
		time.Sleep(2 * follower.MaxLockDelay)
		near.want("PUT /v1/kv/locks/a?dc=dc2&acquire="+second, http.StatusInternalServerError, "held in ringkv")
		near.ok("PUT /v1/kv/locks/b?dc=dc2&acquire="+second, "true")
		near.ok("PUT /v1/kv/locks/a?dc=dc1&acquire="+second, "true")
	})
}

func TestAnAdoptionInAnotherDatacenterLosesNoWrite(t *testing.T) {
	tier.Slow(t)
	eachDelay(t, func(w *world, delay time.Duration) {
		far := w.afterLoss()
		far.consul = newFakeConsul()
		w.consul.far = far.consul
		near, there := w.gateway("*"), far.gateway("*")
		far.consul.latency.Store(int64(delay))
		write := near.start("PUT /v1/kv/app/a?dc=dc2 mine").wantWaiting()
		if there.ok(adoptApp); write.acknowledged() {
			there.wantValue("app/a", "mine")
		}
		if near.start("GET /v1/kv/app/a?dc=dc2").acknowledged() {
			w.t.Error("the old copy is served")
		}
		time.Sleep(time.Second)
		for _, line := range inDC2("app/a") {
			near.want(line, http.StatusNotImplemented, "old copies")
		}
		near.ok("PUT /v1/kv/web/a?dc=dc2 1")
	})
}

func TestAMoveThereAndBackInAnotherDatacenterLosesNoWrite(t *testing.T) {
	withDatacenters(t, false, func(near *gateway, far *world) {
		there := far.gateway("*")
		send, answered := near.trap("PUT /v1/kv/app/a", 0), near.trap("answered PUT /v1/kv/app/a", 0)
		write := near.startUntil(send, "PUT /v1/kv/app/a?dc=dc2 mine")
		there.ok(adoptApp)
		send.resume()
		there.ok(releaseApp)
		time.Sleep(time.Second)
		answered.resume()
		write.wantUnknown()
	})
}

func TestADatacenterWhoseCopyCannotBeRead(t *testing.T) {
	withDatacenters(t, true, func(near *gateway, far *world) {
		far.gateway("")
		near.want("PUT /v1/kv/locks/a?dc=dc3 1", http.StatusInternalServerError, "No path to datacenter")
		near.trap("own read", 0).result <- errDenied
		near.ok("PUT /v1/kv/locks/a?dc=dc2 1")
		near.trap("own read", 1).result <- httpapi.NotReadyf("no leader")
		near.start("PUT /v1/kv/locks/a?dc=dc2 2").wantUnknown()
	})
}

// No request of its own cluster makes a program read the table, and so cancel the move.
func TestADeadMoverBlocksAnotherDatacenterOnlyUntilANodeCancelsItsMove(t *testing.T) {
	withDatacenters(t, false, func(near *gateway, far *world) {
		far.node()
		there := far.gateway("*")
		there.startUntil(there.beforeStep(switchStep), adoptApp)
		near.want("PUT /v1/kv/app/a?dc=dc2 1", http.StatusInternalServerError, "moving")
		time.Sleep(2 * follower.TableCopyInterval)
		near.ok("PUT /v1/kv/app/a?dc=dc2 1")
	})
}
