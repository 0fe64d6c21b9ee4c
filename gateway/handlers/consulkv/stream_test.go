package consulkv

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/core/kv"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// withMemory returns routes whose folder cache has room for nothing, so that all lists are streamed.
func withMemory(t *testing.T, f *clustertest.Store, bytes int64) *httpapi.Router {
	return newRouterWith(t, f, Options{},
		config{MaxValue: 1000, MaxInflight: bytes, cacheBytes: 1})
}

func numbered(format string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf(format, i))
	}
	return keys
}

// However little memory there is beyond one page, a list is whole, and has the same index.
func TestAListLongerThanMemoryIsWhole(t *testing.T) {
	tier.CI(t)
	f, keys := clustertest.NewStore(t), numbered("dir/%05d/"+strings.Repeat("k", 20), 10*kv.PageSize+1)
	f.Fill(keys...)
	for _, path := range []string{"dir/?keys", "dir/?recurse", "dir/?keys&separator=/"} {
		want := do(withMemory(t, f, 64<<20), "GET", path, "")
		for _, bytes := range []int64{80 << 10, 400 << 10} { // with a tail of names, and without
			r := withMemory(t, f, bytes)
			got := do(r, "GET", path, "")
			if n := len(keysIn(t, got.Body.Bytes())); n != len(keys) || got.Body.String() != want.Body.String() ||
				got.Header().Get("X-Consul-Index") != want.Header().Get("X-Consul-Index") {
				t.Errorf("GET %s with %d bytes: %d keys, or another list or index", path, bytes, n)
			}
			if r.Values().Take(int(bytes)) != nil {
				t.Errorf("GET %s has ended, and still takes memory", path)
			}
		}
	}
	if got := pages(t, withMemory(t, f, 80<<10), "dir/?keys&per_page=6000"); len(got) != 2 ||
		strings.Join(got, " ") != strings.Join(keys, " ") {
		t.Errorf("%d pages that don't have all keys once, want 2 that do", len(got))
	}
}

// Keys come and go between the two passes.
func TestTheTailHasOnlyWhatTheIndexCounts(t *testing.T) {
	tier.CI(t)
	f, keys := clustertest.NewStore(t), numbered("%05d", 12*kv.PageSize)
	f.Fill(keys...)
	w := &changingWriter{ResponseRecorder: httptest.NewRecorder(), change: func() {
		f.Fill("11500x", "11501", "z")
		f.Remove("11999")
	}}
	withMemory(t, f, 300<<10).ServeHTTP(w, httptest.NewRequest("GET", "/v1/kv/?keys", nil))
	if got := keysIn(t, w.Body.Bytes()); !slices.Equal(got, keys) {
		t.Errorf("the list has %d keys, want those of the first pass", len(got))
	}
}

// The names of all lists don't fit into memory together.
func TestConcurrentLongListsHaveOnlyWhatTheirIndexesCount(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Fill(numbered("dir/%05d"+strings.Repeat("k", 51), 12*kv.PageSize)...)
		f.Before(func(op clustertest.Op, _ string) error {
			if op == clustertest.List {
				time.Sleep(time.Second) // fake time
			}
			return nil
		})
		r := withMemory(t, f, 2<<20)
		var clients sync.WaitGroup
		for _, prefix := range []string{"", "d", "di", "dir"} { // a list that is repeated tries the cache first
			clients.Go(func() {
				added := fmt.Sprint("dir/11500new", len(prefix))
				w := &changingWriter{ResponseRecorder: httptest.NewRecorder(), change: func() { f.Fill(added) }} // the first pass is over
				r.ServeHTTP(w, httptest.NewRequest("GET", "/v1/kv/"+prefix+"?keys", nil))
				if w.Code != http.StatusOK || strings.Contains(w.Body.String(), added) {
					t.Error("the list has a key that its index doesn't count")
				}
			})
		}
		clients.Wait()
	})
}

// The small values of all lists leave no room for one large value.
func TestListsHoldNoValuesWhileTheyWait(t *testing.T) {
	tier.CI(t)
	synctest.Test(t, func(t *testing.T) {
		f := clustertest.NewStore(t)
		f.Seed(record.Record{Key: "d/0", Value: make([]byte, 512<<10)})
		for _, key := range numbered("d/1%03d", 100) {
			f.Seed(record.Record{Key: key, Value: make([]byte, 1000)})
		}
		f.Before(func(clustertest.Op, string) error { time.Sleep(time.Millisecond); return nil }) // fake time
		h := newRouterWith(t, f, Options{}, config{MaxValue: 512 << 10, MaxInflight: 17 << 16})
		var clients sync.WaitGroup
		for range 6 {
			clients.Go(func() {
				w := do(h, "GET", "d/?recurse&per_page=1000", "")
				if w.Code != http.StatusOK || strings.Count(w.Body.String(), `"Key"`) != 101 {
					t.Errorf("a list = %d %.200s", w.Code, w.Body)
				}
			})
		}
		if clients.Wait(); h.Values().Budget().Used() != 0 {
			t.Errorf("the lists have ended, and %d bytes are taken", h.Values().Budget().Used())
		}
	})
}
