package migration

import (
	"net/http"
	"testing"
	"time"

	"ringkv/gateway/httpapi"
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
			if n := g.count("dissenters"); n > 1 {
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
		time.Sleep(dissentInterval)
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
		time.Sleep(dissentInterval)
		g.ok(adoptApp)
		g.wantValue("app/x/a", "old")

		g.ok("PUT /v1/kv/app/x/a new")
		drain := g.beforeStep(drainStep)
		move := g.startUntil(drain, releaseApp)
		g.ok("PUT /v1/kv/app/x/a newer")
		w.lazyGateway("app/").withPinsEntered()
		drain.resume()
		move.want(http.StatusConflict, "app/x/", "-consul-keys")
		time.Sleep(dissentInterval)
		g.wantValue("app/x/a", "newer")
	})
}

// withPinsEntered does what a gateway has done that ran for a while.
func (g *gateway) withPinsEntered() {
	l, err := g.read(g.t.Context())
	if err == nil {
		err = g.addPins(g.t.Context(), l)
	}
	if err != nil {
		g.t.Fatal(err)
	}
}
