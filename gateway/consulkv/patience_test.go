package consulkv

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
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

// The transactions that are admitted keep their permits while they wait for the nodes. Mere overload is no stall.
func TestTheQueueOfTransactionsReadsOutlastsAStall(t *testing.T) {
	const twoReads = `[{"KV":{"Verb":"get-or-empty","Key":"a"}},{"KV":{"Verb":"get-or-empty","Key":"b"}}]`
	for _, stalls := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store, awake := clustertest.NewStore(t), make(chan struct{})
			store.Before(func(clustertest.Op, string) error { <-awake; return nil })
			r, view := newRouter(t, store, Options{}), store.Cluster.View()
			if r.Patience = httpapi.ConsulPatience; stalls {
				store.Cluster.SetView(view.Document(), view.Members()[:1])
			}
			var clients sync.WaitGroup
			var failed atomic.Int32
			for range maxSnapshotReads/2 + 1 {
				clients.Go(func() {
					w, body := httptest.NewRecorder(), strings.NewReader(twoReads)
					if r.ServeHTTP(w, httptest.NewRequest("PUT", "/v1/txn", body)); w.Code != http.StatusOK {
						failed.Add(1)
					}
				})
			}
			time.Sleep(httpapi.ConsulPatience - time.Second/2) // fake time
			store.Cluster.SetView(view.Document(), view.Members())
			close(awake)
			if clients.Wait(); (failed.Load() == 0) != stalls {
				t.Errorf("with stalled nodes: %v, %d transactions have failed", stalls, failed.Load())
			}
		})
	}
}
