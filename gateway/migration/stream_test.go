package migration_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"ringkv/gateway/httpapi"
)

func TestAStreamLearnsOfEachMoveOfItsKeys(t *testing.T) {
	for name, flag := range map[string]string{"with the flag": "app/", "without it": ""} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.inConsul("old", "app/a")
				mover, g := w.gateway("app/"), w.gateway(flag)
				g.wantNoStream("", "app/", "app/x/")
				otherTurn, _ := g.wantOwned("other/")

				mover.ok(adoptApp)
				turn, changed := g.wantOwned("app/")
				mover.ok(releaseApp)
				synctest.Wait()
				select {
				case <-changed:
				default:
					w.t.Error("the release has woken no stream")
				}
				g.wantNoStream("", "app/", "app/x/")

				mover.ok(adoptApp)
				if now, _ := g.wantOwned("app/"); now == turn {
					w.t.Errorf("app/ has been in Consul, and its turn is still %d", turn)
				}
				if now, _ := g.wantOwned("other/"); now != otherTurn {
					w.t.Errorf("other/ hasn't moved, and its turn went from %d to %d", otherTurn, now)
				}
			})
		})
	}
}

func (g *gateway) wantOwned(folder string) (turn int, changed <-chan struct{}) {
	g.t.Helper()
	turn, changed, err := g.CheckStream(g.t.Context(), folder)
	if err != nil {
		g.t.Fatalf("CheckStream(%q): %v", folder, err)
	}
	return turn, changed
}

func (g *gateway) wantNoStream(folders ...string) {
	g.t.Helper()
	for _, folder := range folders {
		_, _, err := g.CheckStream(g.t.Context(), folder)
		if p, ok := errors.AsType[*httpapi.Problem](err); !ok || p.Outcome != httpapi.NotSupported {
			g.t.Errorf("CheckStream(%q) = %v, want status 501", folder, err)
		}
	}
}
