package backup

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/auth/authz"
	"ringkv/gateway/httpapi"
	"ringkv/hashring/base/limits"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/allocs"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

func TestAnImportAllocatesASmallMultipleOfItsSize(t *testing.T) {
	tier.CI(t)
	h := newRouter(t, newStore(t))
	for _, pattern := range []string{
		"«\n»", `«[»`, `{«"a":1,»"key":"k"}`, `{«"key":1,»"key":"k"}`, `{«"key":"ab",»"flags":1}`,
		`{«"VALUE":"\n",»"key":"k"}`, `{"key":"k","value_base64":[«0,»0]}`,
		`{"key":"k","value_base64":[«{},»0]}`, `{"key":"k","value":"«\ufffd»"}`,
		"{\"key\":\"k\",\"value\":\"«\ufffd»\"}", "{\"key\":\"«\xff»\"}", `{"key":"«\t»"}x`,
		`{"key":"«a»","key_base64":"YQ=="}`, `{"key_base64":"«AAAA»"}x`,
		`{"key":"k","value":"","type":"«a»"}`,
		`{"key":"k","version":"«a»"}`, `{"key":"k","expires":«1»}`, "{\"«\u0080»\":1}",
		`{"key":"k","value":"«\n»"}{"key":"a","value":""}`, `{"key":"k","flags":0,"value":"«AAAA»"}`,
		`[{"key":"k","flags":0,"value":"«AAAA»"}]`, "\ufeff« »", `{"key":"k","value":«{"a":»}`,
	} {
		body := allocs.Widen(pattern, 128<<10)
		allocs.Check(t, pattern, len(body), 0, func() { serve(h, "POST /import", body) })
	}
}

// Of ten times the requests that are served at a time, each is whole or is refused before it begins.
func TestExportsAndImportsTakeTurns(t *testing.T) {
	for limit, c := range map[string]struct {
		line string
		most int64
	}{"exports": {"GET /export", maxExports}, "imports": {"POST /import?replace", maxImports}} {
		line, most := c.line, c.most
		synctest.Test(t, func(t *testing.T) {
			f := newStore(t, record.Record{Key: "k", Value: []byte("v")})
			h := newRouter(t, f, limit)
			var active, begun, served atomic.Int64
			f.Before(func(clustertest.Op, string) error {
				if begun.Add(1); active.Add(1) == most+1 {
					t.Errorf("%s: more than %d at a time", line, most)
				}
				time.Sleep(maxWait * 2 / 5) // fake time
				active.Add(-1)
				return nil
			})
			var clients sync.WaitGroup
			for i := range 10 * most {
				clients.Go(func() {
					if code, text := serve(h, line, fmt.Sprintf(`{"key":"%d","value":""}`, i)); code == http.StatusOK {
						served.Add(1)
					} else if !strings.Contains(text, `"error":"overloaded"`) {
						t.Errorf("%s = %d %s", line, code, text)
					}
				})
			}
			clients.Wait()
			if served.Load() != 3*most || begun.Load() != 3*most {
				t.Errorf("%s: %d began and %d were served, want %d", line, begun.Load(), served.Load(), 3*most)
			}
		})
	}
}

func TestAnExportWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStore(t, record.Record{Key: "k", Value: []byte("value")})
		f.OmitValues()
		h := newRouter(t, f)
		values := h.(*httpapi.Router).Values()
		if err := values.Take(int(values.MaxInflight)); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(limits.MaxMemoryWait*3/2, func() { values.Give(int(values.MaxInflight)) })
		for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
			if code, text := serve(h, "GET /export", ""); code != want {
				t.Errorf("GET /export = %d %s, want %d", code, text, want)
			}
		}
	})
}

func TestAnImportEndsWhenItsClientHasGone(t *testing.T) {
	f := newStore(t)
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	f.Before(func(clustertest.Op, string) error { leave(); return nil })
	var lines strings.Builder
	for i := range 5 * disconnectCheckInterval {
		fmt.Fprintf(&lines, "{\"key\":\"%d\",\"value\":\"\"}\n", i)
	}
	newRouter(t, f).ServeHTTP(httptest.NewRecorder(),
		httptest.NewRequestWithContext(ctx, "POST", "/import", strings.NewReader(lines.String())))
	if n := len(f.Keys()); n > disconnectCheckInterval {
		t.Errorf("%d keys were stored, want %d at most", n, disconnectCheckInterval)
	}
}

// slowRouter has a sixteenth of a node's memory, and a store that takes 10 ms of fake time for each call.
func slowRouter(f *clustertest.Store) *httpapi.Router {
	f.Before(func(clustertest.Op, string) error { time.Sleep(10 * time.Millisecond); return nil })
	r := httpapi.NewRouter(prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	httpapi.MountKV(r, authz.NewStore(nil), httpapi.Limits{MaxValue: 512 << 10, MaxInflight: 17 << 16})
	Mount(r, authz.NewStore(f), authz.Sums{})
	return r
}

// Each needs all memory for the large value, and has the small one from its page.
func TestExportsHoldNothingWhileTheyWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := slowRouter(newStore(t, record.Record{Key: "a", Value: []byte("small")},
			record.Record{Key: "b", Value: make([]byte, 384<<10)}))
		var clients sync.WaitGroup
		for range 4 {
			clients.Go(func() {
				if code, text := serve(h, "GET /export", ""); code != http.StatusOK {
					t.Errorf("GET /export = %d %s", code, text)
				}
			})
		}
		clients.Wait()
	})
}

func TestAnExportSpeedsUpOnceThereIsMemoryAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newStore(t, numbered("k%04d", 640, record.Record{Value: []byte("value")})...)
		f.OmitValues()
		h, began := slowRouter(f), time.Now()
		others := h.Values().Open()
		if err := others.Grow(int(h.Values().MaxInflight)); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(50*time.Millisecond, others.Close)
		if code, _ := serve(h, "GET /export", ""); code != http.StatusOK || time.Since(began) > time.Second {
			t.Errorf("GET /export = %d after %v, where single reads would take 6.4 s", code, time.Since(began))
		}
	})
}
