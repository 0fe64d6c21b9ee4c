package migration_test

import (
	"net/http"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
	"ringkv/gateway/migration/internal/follower"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

func TestOnlyConsulsAPIWaitsForATableWithoutAQuorum(t *testing.T) {
	inWorld(t, func(w *world) {
		g := w.lazyGateway("app/")
		g.router.StallTimeout = httpapi.ConsulPatience
		g.ok(adoptApp)
		failFor := func(d time.Duration, cause error) {
			time.Sleep(follower.LeaseWait)
			until := time.Now().Add(d)
			g.store.Before(func(_ clustertest.Op, key string) error {
				if key == record.FoldersKey && time.Now().Before(until) {
					return &coordinator.Error{Err: cause, NoEffect: true}
				}
				return nil
			})
		}
		failFor(6*time.Second, coordinator.ErrQuorumUnavailable)
		write := g.start("PUT /v1/kv/app/a 1").wantWaiting()
		g.want("GET /kv/app/a", http.StatusServiceUnavailable, "quorum_unavailable")
		write.want(http.StatusOK)

		failFor(time.Second, limits.ErrOverloaded)
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "overloaded")

		failFor(8*time.Second, coordinator.ErrQuorumUnavailable)
		g.want("GET /v1/kv/app/a", http.StatusInternalServerError, "quorum_unavailable")
	})
}
