package consulkv

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/gateway/internal/clustertest"
)

// The check of the programs' versions is shared by all requests, and has a short timeout of its own.
func TestTheCheckForOldProgramsOutlastsAStallOfConsul(t *testing.T) {
	for _, q := range []struct {
		err             error
		lasts, patience time.Duration
		want            int
	}{
		{context.DeadlineExceeded, 6 * time.Second, httpapi.ConsulPatience, http.StatusOK},
		{context.DeadlineExceeded, 10 * time.Second, httpapi.ConsulPatience, http.StatusInternalServerError},
		{context.DeadlineExceeded, time.Second, 0, http.StatusInternalServerError},
		{errors.New("the token lacks a rule"), time.Second, httpapi.ConsulPatience, http.StatusInternalServerError},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			r := newRouter(t, clustertest.NewStore(t), Options{Outdated: func(context.Context) (string, error) {
				if time.Since(began) < q.lasts {
					return "", q.err
				}
				return "", nil
			}})
			r.Patience = q.patience
			w := httptest.NewRecorder()
			r.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn",
				strings.NewReader(`[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"set","Key":"b"}}]`)))
			if w.Code != q.want {
				t.Errorf("%+v: %d %s", q, w.Code, w.Body)
			}
		})
	}
}
