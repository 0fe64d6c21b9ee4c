package migration_test

import (
	"maps"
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

// snapshot returns a function that brings the present keys back, with their indexes.
func (c *fakeConsul) snapshot() (restore func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	saved := maps.Clone(c.pairs)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.pairs = saved
	}
}

// A mover that dies after the switch leaves a similar note, and its folder stays Consul's.
func TestASnapshotFromTheMiddleOfARelease(t *testing.T) {
	for step, want := range map[int]string{drainStep: `"in": "unknown"`, switchStep: `"turn": 2`} {
		inWorld(t, func(w *world) {
			g := adoptAndChange(w)
			stop := g.beforeStep(step)
			move := g.startUntil(stop, releaseApp)
			snapshot := w.consul.pairs[moverKey]
			stop.resume()
			move.want(http.StatusOK)
			w.consul.put(snapshot)
			g.ok("GET /folders", want)
		})
	}
}

func TestASnapshotOfConsulFromBeforeAReleaseMakesTheFolderUnknown(t *testing.T) {
	for _, hasNode := range []bool{true, false} {
		inWorld(t, func(w *world) {
			if hasNode {
				w.node()
			}
			g := adoptAndChange(w)
			restore := w.consul.snapshot()
			g.releaseKeepingCopies()
			time.Sleep(2 * follower.TableCopyInterval)
			g.wantValue("app/a", "new")

			restore()
			time.Sleep(follower.TableCopyInterval)
			synctest.Wait() // the node's check is due at this very instant
			if !hasNode {
				g.want(adoptApp, http.StatusConflict, "snapshot")
			} else if in := w.table().Folders["app/"].In; in != ownership.Unknown {
				t.Errorf("without a request, the folder is in %s", in)
			}
			wantUnknownOwner(g, "app/")
			g.wantValue("web/a", "old")
			g.want(releaseApp, http.StatusConflict, "snapshot") // and so deletes no old copy
			g.ok(adoptApp + "&no-copy")
			g.wantValue("app/a", "new")
		})
	}
}

func TestASnapshotFromAfterAnAdoptionByRelease04(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		g.ok(releaseApp)
		w.inConsul(`{"id":"X"}`, moverKey)
		g.trap("own read "+moverKey, 0).result <- httpapi.NotReadyf("no leader")
		g.want(adoptApp, http.StatusServiceUnavailable, "no leader")
		g.ok("GET /folders", `"in": "unknown"`)
		wantUnknownOwner(g, "app/")
	})
}

func TestNoRequestIsServedFromASnapshotFromBeforeARelease(t *testing.T) {
	for _, line := range []string{"GET /v1/kv/app/a", "GET /v1/kv/app/a?stale", "GET /v1/kv/app/missing",
		"GET /v1/kv/app/a?index=1000&wait=1s", "GET /v1/kv/?recurse", "PUT /v1/kv/app/l?acquire=" + second,
		`PUT /v1/txn [{"KV":{"Verb":"get","Key":"app/a"}}]`, "DELETE /v1/kv/app/a"} {
		inWorld(t, func(w *world) {
			g := adoptAndChange(w)
			restore := w.consul.snapshot()
			g.ok(releaseApp)
			g.wantValue("app/a", "new")
			method, _, _ := strings.Cut(line, " ")
			send := g.trap(method+" /v1/", 0)
			request := g.startUntil(send, line)
			restore()
			if send.resume(); method == http.MethodGet || strings.Contains(line, "txn") {
				request.want(http.StatusInternalServerError, "snapshot")
			} else {
				request.wantUnknown()
			}
		})
	}
}

func TestASnapshotIsNoticedThoughTheTableChangesMeanwhile(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		restore := w.consul.snapshot()
		g.ok(releaseApp)
		restore()
		stop := g.beforeStep(0)
		read := g.startUntil(stop, "GET /v1/kv/app/a")
		w.lazyGateway("*").editTable(func(t *ownership.Table) { t.Ties = ownership.Ties{"web/l": "web/"} })
		stop.resume()
		read.want(http.StatusInternalServerError, "snapshot")
	})
}

// The mover key has the folder as unknown then, for as long as no other move follows.
func TestASnapshotFromAfterAMoverHasDied(t *testing.T) {
	for _, dying := range []string{adoptApp, releaseApp} {
		withApp(t, func(w *world, a, b *gateway) {
			stop := a.trap("changed "+record.FoldersKey, switchStep)
			if dying == releaseApp {
				b.ok(adoptApp)
				stop = a.beforeStep(switchStep)
			}
			a.startUntil(stop, dying)
			b.ok("PUT /v1/kv/app/a new")
			restore := w.consul.snapshot()
			b.ok(releaseApp)
			restore()
			wantUnknownOwner(b, "app/")
		})
	}
}

func TestAMoveHidesNoSnapshot(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		restore := w.consul.snapshot()
		g.ok(releaseApp)
		claim := g.beforeStep(0)
		move := g.startUntil(claim, "POST /folders?to=ringkv&folder=web/")
		restore()
		claim.resume()
		move.want(http.StatusConflict, "snapshot")
		wantUnknownOwner(g, "app/")
	})
}

func TestOnlyReleasedFoldersNeedTheMoverKey(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		g.ok(releaseApp)
		g.count("")
		slow := g.trap("own read "+moverKey, 0)
		g.wantValue("web/a", "old")
		failing := g.startUntil(slow, "GET /v1/kv/app/a")
		var later []*call
		for range 20 {
			later = append(later, g.start("GET /v1/kv/app/a").wantWaiting())
		}
		g.ok("GET /v1/kv/app/a?stale")
		slow.result <- httpapi.NotReadyf("no leader")
		failing.want(http.StatusInternalServerError, "no leader")
		for _, read := range later {
			read.want(http.StatusOK)
		}
		if n := g.count("own read " + moverKey); n != 3 {
			t.Errorf("the mover key was read %d times, want once for all that have waited", n)
		}

		for skip := range follower.MaxAttempts + 1 {
			g.trap("own read "+moverKey, skip).result <- consul.StatusError{Code: http.StatusTooManyRequests}
		}
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "overloaded", "request_limits")
		g.ok("PUT /v1/kv/app/a 1")
	})
}

func TestAServerOfConsulThatIsBehindMakesNoFolderUnknown(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		behind := w.consul.snapshot()
		g.ok(releaseApp)
		upToDate, leader := w.consul.snapshot(), g.trap("own read "+moverKey, 1)
		behind()
		read := g.startUntil(leader, "GET /v1/kv/app/a?stale")
		upToDate()
		leader.resume()
		read.want(http.StatusOK)
		g.wantValue("app/a", "new")
	})
}

func TestASnapshotThatIsRestoredDuringAReleaseFailsIt(t *testing.T) {
	inWorld(t, func(w *world) {
		g := adoptAndChange(w)
		const list = "GET /v1/kv/app/?consistent=&recurse"
		first, last := g.trap(list, 0), g.trap("answered "+list, 1)
		move := g.startUntil(first, releaseApp)
		restore := w.consul.snapshot()
		first.resume()
		<-last.reached
		restore()
		last.resume()
		move.want(http.StatusConflict)
		g.wantValue("app/a", "new")
	})
}

func TestAFolderThatIsAdoptedAgainDoesNotNeedTheMoverKey(t *testing.T) {
	inWorld(t, func(w *world) {
		g, late := adoptAndChange(w), w.lazyGateway("*")
		g.ok(releaseApp)
		late.wantValue("app/a", "new")
		g.ok(adoptApp)
		late.trap("own read "+moverKey, 0).result <- httpapi.NotReadyf("no leader")
		late.wantValue("app/a", "new")
	})
}
