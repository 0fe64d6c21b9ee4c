package consulkv

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// newImpatientStore returns a Store that gives up after a few tries.
func newImpatientStore(t *testing.T) *clustertest.Store {
	c, clock := clustertest.New(t), record.NewClock(time.Now, 1, record.DefaultMaxSkew)
	co, err := coordinator.New(c.View, c, clock, coordinator.Options{Timeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	return &clustertest.Store{Coordinator: co, Cluster: c}
}

func getRecorded(h http.Handler, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, target, nil))
	return w
}

func TestTheLastReplicaRevealsNoDeniedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, decision := newImpatientStore(t), record.DecisionKey(record.Version{HLC: 1, Writer: 1})
		f.Fill("app/a", "app/secret", "app/secret/b", "other/secret", decision)
		withTokens, _ := withRights(t, f)
		open := newRouter(t, f, Options{})
		f.Cluster.LoseQuorum()
		for _, query := range []string{"recurse", "keys", "keys&separator=/", "recurse&per_page=5",
			"recurse&index=1&wait=1ms"} {
			for _, prefix := range []string{"", "app/"} {
				w := getRecorded(withTokens, "/v1/kv/"+prefix+"?stale&token=app&"+query)
				if body := w.Body.String(); w.Header().Get(staleHeader) == "" || !strings.Contains(body, "app/") ||
					strings.Contains(body, "secret") || strings.Contains(body, "other") {
					t.Errorf("%s?%s gets %d %v %s", prefix, query, w.Code, w.Header(), body)
				}
			}
			w := getRecorded(open, "/v1/kv/"+record.ReservedPrefix+"?stale&"+query)
			if w.Code != http.StatusNotFound || w.Header().Get(staleHeader) == "" {
				t.Errorf("ringkv's own folder with ?%s gets %d %s", query, w.Code, w.Body)
			}
		}
		for _, route := range []string{"/v1/kv/", "/kv/"} {
			if w := getRecorded(withTokens, route+"app/secret?stale&token=app"); w.Code != http.StatusForbidden {
				t.Errorf("a denied key gets %d %s at %s", w.Code, w.Body, route)
			}
			if w := getRecorded(open, route+url.PathEscape(decision)+"?stale"); w.Code/100 != 4 {
				t.Errorf("a transaction's record gets %d %s at %s", w.Code, w.Body, route)
			}
		}
		rec, err := f.Get(t.Context(), decision, coordinator.ReadOptions{LastReplica: new(coordinator.StalenessBound)})
		if err != nil || rec.Exists() {
			t.Errorf("the node sends a transaction's record: %+v, %v", rec, err)
		}
	})
}

// The transaction may have committed long before the proof, and only its decision would tell.
func TestAKeyThatIsPendingAtTheLastReplicaIsAsOldAsItsTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newImpatientStore(t)
		f.Fill("app/a")
		began, id := time.Now(), record.Version{HLC: record.At(time.Now()).HLC, Writer: 9}
		f.Seed(record.Record{Key: "app/b", Value: []byte("old"), Lock: &record.Lock{Pending: id}})
		time.Sleep(time.Hour)
		f.Cluster.LoseQuorum()
		r := newRouter(t, f, Options{})
		for _, path := range []string{"app/b?stale", "app/?recurse&stale"} {
			w := getRecorded(r, "/v1/kv/"+path)
			age, _ := strconv.ParseInt(w.Header().Get("X-Consul-LastContact"), 10, 64)
			if !strings.Contains(w.Body.String(), `"b2xk"`) || age < time.Since(began).Milliseconds() {
				t.Errorf("%s gets %d %v %s", path, w.Code, w.Header(), w.Body)
			}
		}
	})
}
