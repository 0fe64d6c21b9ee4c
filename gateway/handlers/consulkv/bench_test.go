package consulkv

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sort"
	"testing"
	"time"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
)

// forgetful is a ResponseWriter that forgets all but the status.
type forgetful struct {
	header http.Header
	status int
}

func (w *forgetful) Header() http.Header         { return w.header }
func (w *forgetful) WriteHeader(status int)      { w.status = status }
func (w *forgetful) Write(b []byte) (int, error) { return len(b), nil }

func (w *forgetful) SetWriteDeadline(time.Time) error { return nil }

// BenchmarkGet is what a read costs besides the coordinator.
func BenchmarkGet(b *testing.B) {
	h := newRouterOn(b, clustertest.NewStore(b), newCluster(0, 100, 0), Options{})
	for _, query := range []string{"", "?raw"} {
		b.Run("query"+query, func(b *testing.B) {
			r := httptest.NewRequest("GET", "/v1/kv/k"+query, nil)
			w := &forgetful{header: http.Header{}}
			b.ReportAllocs()
			for b.Loop() {
				clear(w.header)
				h.ServeHTTP(w, r)
			}
			if w.status != http.StatusOK {
				b.Fatalf("status %d", w.status)
			}
		})
	}
}

// A cluster is a fake Store, since the benchmarks leave out the coordinator. It has n keys with a value
// each, which comes with a list if it is small.
type cluster struct {
	kv.Coordinator // nil: nothing is written
	keys           []coordinator.Listed
	value          []byte
	latency        time.Duration // of a Get
}

func newCluster(n, size int, latency time.Duration) *cluster {
	c := &cluster{value: make([]byte, size), latency: latency}
	for i := range n {
		key, version := fmt.Sprintf("%05d", i), record.Version{HLC: uint64(i) + 1}
		c.keys = append(c.keys, coordinator.Listed{Key: key, Version: version,
			Record: &record.Record{Key: key, Version: version, Value: c.value}})
	}
	return c
}

func (c *cluster) Get(_ context.Context, key string, _ coordinator.ReadOptions) (
	record.Record, error,
) {
	time.Sleep(c.latency)
	return record.Record{Key: key, Version: record.Version{HLC: 1}, Value: c.value}, nil
}

func (c *cluster) List(_ context.Context, _, after string, limit int,
	opt coordinator.ReadOptions) (coordinator.Page, error) {
	from := sort.Search(len(c.keys), func(i int) bool { return c.keys[i].Key > after })
	keys := c.keys[from:]
	page := coordinator.Page{Keys: slices.Clone(keys[:min(limit, len(keys))])}
	if len(keys) > limit {
		page.Next = keys[limit-1].Key
	}
	for i := range page.Keys {
		if !opt.Values || len(c.value) > 4<<10 {
			page.Keys[i].Record = nil
		}
	}
	return page, nil
}

// BenchmarkList is what a list with values costs besides the coordinator.
func BenchmarkList(b *testing.B) {
	for _, size := range []int{100, 16 << 10} {
		b.Run(fmt.Sprint("size=", size), func(b *testing.B) {
			c := newCluster(5000, size, time.Millisecond/2)
			r := newRouter(b, clustertest.NewStore(b), Options{})
			s := newServer(r, authz.NewReader(c), authz.NewWatcher(nil, nil), Options{})
			r.Get("/list", func(w http.ResponseWriter, req *http.Request) error {
				return s.list(w, req, &query{Values: req.URL.Query(), header: req.Header})
			})
			req := httptest.NewRequest("GET", "/list?recurse", nil)
			w := &forgetful{header: http.Header{}}
			b.ReportAllocs()
			for b.Loop() {
				clear(w.header)
				r.ServeHTTP(w, req)
			}
			if w.status != http.StatusOK {
				b.Fatalf("status %d", w.status)
			}
		})
	}
}
