package migration_test

import (
	"net/http"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/migration/internal/mover"
)

func TestAnAdoptionWithoutACopyGivesALockNoSecondHolder(t *testing.T) {
	const adopt = adoptApp + "&no-copy"
	withApp(t, func(w *world, a, b *gateway) {
		w.consul.put(consul.KVPair{Key: "web/l", Session: first})
		a.ok(adopt+"&plan", `"left_in_consul": 1`)
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, adopt)
		b.ok("PUT /v1/kv/app/l?acquire="+first, "true")
		drain.resume()
		move.want(http.StatusConflict, "app/l", "-include-locked")
		a.want(adopt+"&plan", http.StatusConflict, "app/l")
		b.wantValue("app/a", "old")
		a.ok(adopt+"&include-locked&plan", `"left_in_consul": 2`, `"app/l"`, `"held_locks_count": 1`)
		a.ok(adopt + "&include-locked")
		b.wantValue("app/a", "")
		a.want(releaseApp+"&replace", http.StatusConflict, first, "app/l")
	})
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.filters = true
		a.want(adopt, http.StatusConflict, "can't read all keys")
	})
	withApp(t, func(_ *world, a, b *gateway) {
		slow := a.trap("GET /v1/kv/app/", 0)
		move := a.startUntil(slow, adopt)
		time.Sleep(mover.DefaultHold)
		b.ok("PUT /v1/kv/app/l?acquire="+first, "true")
		b.ok("DELETE /v1/kv/app/l")
		slow.resume()
		move.want(http.StatusConflict, "longer -hold")
	})
}

func TestAReleaseDropsWhatWasLeftInConsulOnlyIfItIsTold(t *testing.T) {
	for _, write := range []string{"PUT /v1/kv/app/a ours", "PUT /v1/kv/app/b ours"} {
		withApp(t, func(w *world, a, _ *gateway) {
			a.ok(adoptApp + "&no-copy")
			a.ok(write)
			a.want(releaseApp, http.StatusConflict, "app/a", "-replace")
			if got := string(w.consul.pairs["app/a"].Value); got != "old" {
				t.Errorf("after the refusal, Consul has %q", got)
			}
			a.ok(releaseApp+"&replace&plan", `"app/a"`, `"replaced_in_consul_count": 1`)
			a.ok(releaseApp + "&replace")
		})
	}
}

func TestItsOwnCopiesAreNoObstacleToSuchARelease(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		a.ok(adoptApp + "&no-copy")
		b.ok("PUT /v1/kv/app/a old")
		b.ok("PUT /v1/kv/app/b 1")
		drain := a.beforeStep(drainStep)
		move := a.startUntil(drain, releaseApp)
		b.ok("PUT /v1/kv/app/b 2")
		drain.resume()
		move.want(http.StatusOK)
	})
}

func TestAReleaseDeletesNoLockOfADirectClient(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.consul.put(consul.KVPair{Key: "app/l", Session: first})
		a.want(releaseApp, http.StatusConflict, first, "app/l")
	})
}

func TestWhatWasLeftInConsulIsProtectedAfterTheLossOfAllNodes(t *testing.T) {
	for _, adopt := range []string{adoptApp, adoptApp + "&no-copy"} {
		inWorld(t, func(w *world) {
			w.inConsul("only copy", "app/a")
			g := w.gateway("*")
			g.ok(adopt)
			g.stop()
			g = w.afterLoss().gateway("*")
			g.ok(adoptApp+"&no-copy", `"already": false`)
			g.want(releaseApp, http.StatusConflict, "app/a", "-replace")
			g.ok(releaseApp + "&replace")
		})
	}
}

func TestAMoveWithoutACopyNamesTheLocksThatComeBack(t *testing.T) {
	for _, moves := range [][]string{{adoptApp, releaseApp}, {releaseApp, adoptApp}} {
		inWorld(t, func(w *world) {
			g := w.gateway("*")
			g.ok(moves[0])
			g.ok("PUT /v1/kv/app/l?acquire="+first, "true")
			g.ok("PUT /v1/kv/app/free 1")
			if moves[1] == releaseApp {
				g.releaseKeepingCopies()
			} else {
				g.ok(moves[1])
			}
			g.ok("DELETE /v1/kv/app/l")
			g.ok("DELETE /v1/kv/app/free")
			g.ok(moves[0]+"&no-copy&plan", `"app/l"`, `"revived_locks_count": 1`)
		})
	}
}

func TestWhatWasLeftInConsulIsProtectedAfterASnapshot(t *testing.T) {
	withApp(t, func(w *world, g, _ *gateway) {
		g.ok(adoptApp + "&no-copy")
		restore := w.consul.snapshot()
		g.ok(releaseApp + "&no-copy")
		restore()
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "snapshot")
		g.ok(adoptApp + "&no-copy")
		g.want(releaseApp, http.StatusConflict, "app/a", "-replace")
	})
}

func TestWhatWasLeftInConsulIsProtectedAfterTheEndOfItsSession(t *testing.T) {
	inWorld(t, func(w *world) {
		w.consul.put(consul.KVPair{Key: "app/l", Value: []byte("only"), Session: first, LockIndex: 1})
		g := w.gateway("*")
		g.ok(adoptApp + "&no-copy&include-locked")
		w.consul.put(consul.KVPair{Key: "app/l", Value: []byte("only"), LockIndex: 1})
		g.want(releaseApp, http.StatusConflict, "app/l", "-replace")
	})
}

func TestAReleaseWithoutACopyNeedsNoRightToList(t *testing.T) {
	withApp(t, func(w *world, g, _ *gateway) {
		g.ok(adoptApp + "&no-copy")
		w.consul.acls = true
		g.ok(releaseApp+"&no-copy&plan", `"already": false`)
	})
}
