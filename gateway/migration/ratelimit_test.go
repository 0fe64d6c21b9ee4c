package migration_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"ringkv/gateway/handlers/consulapi"
	"ringkv/integration/harness/tier"
)

func TestAMoveYieldsToClientsAtConsulsRateLimit(t *testing.T) {
	tier.CI(t)
	limit := consulapi.RateLimit{PerSecond: 50, Burst: 50}
	for name, c := range map[string]struct {
		known        consulapi.RateLimit
		mostRejected int // requests of a direct client
	}{
		"the agent names its limit": {known: limit},
		"the limit is unknown":      {mostRejected: 2}, // the mover has to run into it
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				for i := range 1200 { // 200 pieces
					w.inConsul("v", fmt.Sprintf("app/%c%d", 0x100+i%200, i))
				}
				w.inConsul("v", "web/a")
				g := w.gateway("app/,web/")
				w.consul.knownLimit = c.known
				w.consul.limiter.Store(rate.NewLimiter(rate.Limit(limit.PerSecond), limit.Burst))

				var clients sync.WaitGroup
				done, failed, rejected := make(chan struct{}), 0, 0
				every := func(interval time.Duration, do func()) {
					for {
						select {
						case <-done:
							return
						case <-time.After(interval):
							do()
						}
					}
				}
				clients.Go(func() {
					every(101*time.Millisecond, func() {
						read := g.start("GET /v1/kv/web/a")
						if <-read.done; read.Code != http.StatusOK {
							failed++
						}
					})
				})
				clients.Go(func() {
					every(97*time.Millisecond, func() {
						if !w.consul.admits() {
							rejected++
						}
					})
				})
				stop := sync.OnceFunc(func() { close(done); clients.Wait() })
				defer stop()
				g.ok(adoptApp, `"copies": 1200`)
				g.ok("POST /folders/finish?folder=app/", `"deletes": 1200`)
				g.ok(releaseApp, `"copies": 1200`)
				stop()
				if failed > 0 || rejected > c.mostRejected {
					t.Errorf("%d requests through the gateway and %d direct ones have failed", failed, rejected)
				}
			})
		})
	}
}

func TestAClientsRequestOutlastsAShortRejection(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		w.consul.limiter.Store(rate.NewLimiter(5, 1))
		a.ok("PUT /v1/kv/app/a 1")
		a.ok("PUT /v1/kv/app/a 2")
		w.consul.limiter.Store(rate.NewLimiter(0, 0))
		a.want("GET /v1/kv/app/a", http.StatusInternalServerError, "overloaded")
	})
}
