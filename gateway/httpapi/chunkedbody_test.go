package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/integration/harness/clustertest"
)

func TestAChunkedBodyTakesMemoryAsItArrives(t *testing.T) {
	const all, taken = 1 << 20, 768 << 10
	router := NewRouter(prometheus.NewRegistry(), quiet())
	MountKV(router, authz.NewStore(clustertest.NewStore(t)), Limits{MaxValue: all, MaxInflight: all})
	if err := router.Values().Take(taken); err != nil {
		t.Fatal(err)
	}
	for size, want := range map[int]int{0: 200, 5: 200, smallChunkedBody: 200, 190 << 10: 200, 257 << 10: 503} {
		r := httptest.NewRequest(http.MethodPut, "/kv/a", strings.NewReader(strings.Repeat("v", size)))
		r.ContentLength = -1
		w := httptest.NewRecorder()
		router.ServeHTTP(w, r)
		if left := router.Values().Budget().Used() - taken; w.Code != want || left != 0 {
			t.Errorf("a body of %d bytes gets %d and leaves %d bytes taken, want %d and none", size, w.Code, left, want)
		}
	}
}
