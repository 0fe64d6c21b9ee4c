package migration_test

import "testing"

func TestClientsShareABlockingQueryAtConsul(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a")
		g := w.gateway("*")
		wait := "GET /v1/kv/app/a?raw&index=" + g.ok("GET /v1/kv/app/a").index()
		const blocking = "GET /v1/kv/app/a?index="
		var calls []*call
		for range 300 {
			calls = append(calls, g.start(wait).wantWaiting())
		}
		calls = append(calls, g.start(wait+"&token=other").wantWaiting())
		if n := g.count(blocking); n != 2 {
			t.Errorf("Consul has %d blocking queries, want one for each token", n)
		}
		g.start(wait+"&wait=1s").want(200, "1") // its time is up, and that of the others isn't
		calls[1].wantWaiting()
		g.ok("PUT /v1/kv/app/a 2")
		for _, c := range calls {
			c.want(200, "2")
		}
		if _, waits := g.Waiting(); waits != 0 {
			t.Errorf("%d waits are left", waits)
		}
	})
}

func TestAnotherClientTakesOverABlockingQuery(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("1", "app/a")
		g := w.gateway("*")
		wait := "GET /v1/kv/app/a?raw&index=" + g.ok("GET /v1/kv/app/a").index()
		first := g.start(wait + "&wait=1s").wantWaiting()
		second := g.start(wait).wantWaiting()
		first.want(200, "1")
		second.wantWaiting()
		g.ok("PUT /v1/kv/app/a 2")
		second.want(200, "2")
	})
}
