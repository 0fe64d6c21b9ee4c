package consulkv

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
)

// The transactions that are admitted keep their permits while they wait for the nodes. Mere overload is no stall.
func TestTheQueueOfTransactionsReadsOutlastsAStall(t *testing.T) {
	const twoReads = `[{"KV":{"Verb":"get-or-empty","Key":"a"}},{"KV":{"Verb":"get-or-empty","Key":"b"}}]`
	for _, stalls := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store, awake := clustertest.NewStore(t), make(chan struct{})
			store.Before(func(clustertest.Op, string) error { <-awake; return nil })
			r, view := newRouter(t, store, Options{}), store.Cluster.View()
			if r.StallTimeout = httpapi.ConsulPatience; stalls {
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
