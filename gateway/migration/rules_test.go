package migration_test

import (
	"net/http"
	"strings"
	"testing"
)

// Each test here is the counterexample of one rule in README.md. integration/seeded takes the rules out.

// withApp runs a test with two gateways, and app/a in Consul.
func withApp(t *testing.T, test func(w *world, a, b *gateway)) {
	t.Helper()
	inWorld(t, func(w *world) {
		w.inConsul("old", "app/a")
		test(w, w.gateway("*"), w.gateway("*"))
	})
}

func TestRule1SlowWriteIsUnknown(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		toConsul := a.trap("PUT /v1/kv/app/a", 0)
		write := a.startUntil(toConsul, "PUT /v1/kv/app/a new")
		b.ok(adoptApp)
		toConsul.resume()
		write.wantUnknown()
		a.wantValue("app/a", "old")

		toNodes := a.trap("put app/a", 0)
		write = a.startUntil(toNodes, "PUT /kv/app/a new")
		b.ok(releaseApp)
		toNodes.resume()
		write.want(http.StatusGatewayTimeout, "outcome_unknown")
		a.wantValue("app/a", "old")
	})
}

func TestRule2SlowReadIsRepeated(t *testing.T) {
	withApp(t, func(w *world, _, b *gateway) {
		late := w.lazyGateway("*")
		late.wantValue("app/a", "old")
		b.ok(adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		late.wantValue("app/a", "new")
		b.ok(releaseApp)
		b.ok("PUT /v1/kv/app/a newer")
		late.want("GET /kv/app/a", http.StatusNotImplemented)
	})
}

func TestRule3ThereAndBackIsAMove(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		request, response := a.trap("PUT /v1/kv/app/a", 0), a.trap("answered PUT /v1/kv/app/a", 0)
		write := a.startUntil(request, "PUT /v1/kv/app/a new")
		b.ok(adoptApp)
		request.resume()
		b.ok(releaseApp)
		response.resume()
		a.wantValue("app/a", "old")
		write.wantUnknown()
	})
}

func TestRule4NoResponseWhileClosed(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		toConsul, switching := a.trap("PUT /v1/kv/app/a", 0), b.beforeStep(switchStep)
		write := a.startUntil(toConsul, "PUT /v1/kv/app/a new")
		move := b.startUntil(switching, adoptApp)
		toConsul.resume()
		write.wantWaiting()
		read := a.start("GET /v1/kv/app/a?raw").wantWaiting()
		a.ok("PUT /v1/kv/web/a 1")
		switching.resume()
		move.want(http.StatusOK)
		write.wantUnknown()
		read.want(http.StatusOK, "old")
	})
}

func TestRule5LastCopyHasAcknowledgedWrites(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		for _, line := range []string{adoptApp, releaseApp} {
			a.ok("PUT /v1/kv/app/gone 1")
			drain := b.beforeStep(drainStep)
			move := b.startUntil(drain, line)
			a.ok("PUT /v1/kv/app/a " + line)
			a.ok("DELETE /v1/kv/app/gone")
			drain.resume()
			move.want(http.StatusOK)
			a.wantValue("app/a", line)
			a.wantValue("app/gone", "")
		}
	})
}

func TestRule6CancelledMoverDoesNotSwitch(t *testing.T) {
	withApp(t, func(_ *world, a, b *gateway) {
		switching := b.beforeStep(switchStep)
		move := b.startUntil(switching, adoptApp)
		a.ok("PUT /v1/kv/app/a new")
		switching.resume()
		a.wantValue("app/a", "new")
		move.want(http.StatusConflict, "longer -hold")
	})
}

func TestRule7LateWriteToConsulIsFenced(t *testing.T) {
	large := strings.Repeat("x", 400<<10)
	for _, c := range []struct {
		value, event string
		skip         int
	}{
		{"small", "PUT /v1/txn", 1},
		{large, "PUT /v1/txn", 1},
		{large, "PUT /v1/kv/app/b", 0},
	} {
		withApp(t, func(_ *world, a, b *gateway) {
			a.ok(adoptApp)
			a.ok("PUT /v1/kv/app/b " + c.value)
			late := a.trap(c.event, c.skip)
			first := a.startUntil(late, releaseApp)
			b.ok("DELETE /v1/kv/app/b")
			b.ok(releaseApp)
			late.resume()
			b.wantValue("app/b", "")
			first.want(http.StatusConflict)
		})
	}
}

func TestRule8LateWriteToRingkvIsFenced(t *testing.T) {
	for _, event := range []string{"change app/a", "accept app/a"} {
		withApp(t, func(_ *world, a, b *gateway) {
			late := a.trap(event, 0)
			first := a.startUntil(late, adoptApp)
			b.ok("DELETE /v1/kv/app/a")
			b.ok(adoptApp)
			late.resume()
			b.wantValue("app/a", "")
			first.want(http.StatusConflict, "taken over")
		})
	}
}

// The successor's list of app/ ends an open ballot there, too. This one moves another folder.
func TestRule8SuccessorSettlesKeysThatItDoesNotList(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		late := a.trap("accept app/a", 0)
		first := a.startUntil(late, adoptApp)
		b.ok("POST /folders?folder=web/&to=ringkv")
		late.resume()
		first.want(http.StatusConflict, "taken over")
		if rec := w.nodes.Held("app/a"); rec.Exists() {
			t.Errorf("the earlier mover has written %q behind its successor's fence", rec.Value)
		}
	})
}
