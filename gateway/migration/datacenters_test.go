package migration_test

import (
	"net/http"
	"testing"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
)

// withDatacenters runs a test with a gateway of dc1 that leaves all keys to Consul, and the world of dc2.
func withDatacenters(t *testing.T, test func(near *gateway, far *world)) {
	inWorld(t, func(w *world) {
		far := w.afterLoss()
		far.consul = newFakeConsul()
		w.consul.far = far.consul
		near := w.gateway("*")
		near.local = true
		test(near, far)
	})
}

// inDC2 returns requests of all kinds for a key of dc2.
func inDC2(key string) []string {
	return []string{"GET /v1/kv/" + key + "?dc=dc2", "PUT /v1/kv/" + key + "?datacenter=dc2 1",
		"PUT /v1/kv/" + key + "?dc=dc2&acquire=" + second, "GET /v1/kv/" + key + "?keys&stale&dc=dc2",
		`PUT /v1/txn?dc=dc2 [{"KV":{"Verb":"lock","Key":"` + key + `","Session":"` + second + `"}}]`}
}

func TestTheFlagDoesNotDecideForAnotherDatacenter(t *testing.T) {
	for _, c := range []struct {
		name   string
		setUp  func(far *world)
		status int
	}{
		{"no cluster", func(*world) {}, http.StatusOK},
		{"a cluster that has never migrated", func(far *world) { far.gateway("") }, http.StatusOK},
		{"a pin", func(far *world) { far.pin("locks/") }, http.StatusNotImplemented},
		{"a folder that is still in Consul", func(far *world) {
			far.gateway("*")
		}, http.StatusOK},
		{"an adoption in a table of release 0.4", func(far *world) {
			far.inRingkv(`{"format":1,"folders":{"":{"in":"ringkv","turn":1,"since":"1999-01-01T00:00:00Z"}}}`, record.FoldersKey)
			far.node()
		}, http.StatusNotImplemented},
		{"an adoption by a cluster that was lost", func(far *world) {
			g := far.gateway("*")
			g.ok("POST /folders?folder=&to=ringkv")
			g.stop()
			far.afterLoss().node()
		}, http.StatusNotImplemented},
		{"a former pin", func(far *world) {
			far.formerPin("locks/")
		}, http.StatusNotImplemented},
	} {
		t.Run(c.name, func(t *testing.T) {
			withDatacenters(t, func(near *gateway, far *world) {
				far.inConsul("1", "locks/a")
				c.setUp(far)
				for _, line := range inDC2("locks/a") {
					near.want(line, c.status)
				}
			})
		})
	}
}

func TestAnAdoptionInAnotherDatacenterLosesNoWrite(t *testing.T) {
	tier.CI(t)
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
	withDatacenters(t, func(near *gateway, far *world) {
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
	withDatacenters(t, func(near *gateway, far *world) {
		far.gateway("*")
		near.want("PUT /v1/kv/locks/a?dc=dc3 1", http.StatusInternalServerError, "No path to datacenter")
		near.trap("own read", 0).result <- errDenied
		near.ok("PUT /v1/kv/locks/a?dc=dc2 1")
		near.trap("own read", 1).result <- httpapi.NotReadyf("no leader")
		near.start("PUT /v1/kv/locks/a?dc=dc2 2").wantUnknown()
	})
}

// No request of its own cluster makes a program read the table, and so cancel the move.
func TestADeadMoverBlocksAnotherDatacenterOnlyUntilANodeCancelsItsMove(t *testing.T) {
	withDatacenters(t, func(near *gateway, far *world) {
		far.node()
		there := far.gateway("*")
		there.startUntil(there.beforeStep(switchStep), adoptApp)
		near.want("PUT /v1/kv/app/a?dc=dc2 1", http.StatusInternalServerError, "moving")
		time.Sleep(2 * follower.TableCopyInterval)
		near.ok("PUT /v1/kv/app/a?dc=dc2 1")
	})
}
