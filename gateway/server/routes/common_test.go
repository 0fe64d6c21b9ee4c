package routes

import (
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/watch"
	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/clustertest"
)

func TestANodeWithoutConsulServesOnlyTheCommonRoutes(t *testing.T) {
	store := clustertest.NewStore(t)
	watcher := watch.New(watch.Options{Store: store, View: store.Cluster.View, Peers: store.Cluster})
	t.Cleanup(watcher.Close)
	router := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	MountCommon(router, Common{Store: store, Watcher: watcher, Limits: httpapi.Limits{MaxValue: 1 << 10, MaxInflight: 1 << 20}})
	for _, tt := range []struct {
		method, path, body string
		code               int
		says               string
	}{
		{"GET", "/kv/a", "", 404, `"not_found"`},
		{"GET", "/kv/a/../b", "", 400, `"bad_key"`},
		{"POST", "/kv/a", "", 405, `"method_not_allowed"`},
		{"PUT", "/kv/a", strings.Repeat("v", 1<<10+1), 413, ""},
		{"PUT", "/kv/a", "one", 200, ""},
		{"GET", "/v1/kv/a?raw", "", 200, "one"},
		{"GET", "/list/", "", 200, `"key":"a"`},
		{"GET", "/export", "", 200, `"key":"a"`},
		{"GET", "/folders", "", 404, `"not_found"`},
		{"GET", "/log/a", "", 404, `"not_found"`},
	} {
		w := httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest(tt.method, tt.path, strings.NewReader(tt.body)))
		if w.Code != tt.code || !strings.Contains(w.Body.String(), tt.says) {
			t.Errorf("%s %s = %d %s, want %d with %s", tt.method, tt.path, w.Code, w.Body, tt.code, tt.says)
		}
	}
}
