package traffic

import (
	"context"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/httpapi"
)

// The test uses the real router and coordinator metrics, so it fails if one of them is renamed.
func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		metrics := prometheus.NewRegistry()
		coordinator.NewMetrics(metrics)
		router := httpapi.NewRouter(metrics, slog.New(slog.DiscardHandler))
		for path, problem := range map[string]error{"/kv/": nil, "/v1/kv/": &httpapi.Problem{
			Outcome: httpapi.QuorumUnavailable}, "/other": nil} {
			router.Get(path, func(w http.ResponseWriter, _ *http.Request) error {
				if problem == nil {
					_, _ = io.WriteString(w, "value")
				}
				return problem
			})
		}
		send := func(path string, times int) {
			for range times {
				router.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", path, nil))
			}
		}
		send("/kv/before", 100)

		h := New(metrics)
		if got := h.Points(); got == nil || len(got) > 0 {
			t.Errorf("a new history has %v, want an empty list", got)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- h.Run(ctx) }()
		synctest.Wait()
		send("/kv/a", 15)
		send("/v1/kv/a", 5)
		send("/other", 7)
		time.Sleep(2 * step)
		synctest.Wait()
		got := h.Points()
		if want := []Point{{Requests: 4, Failed: 1}, {}}; !slices.Equal(got, want) {
			t.Errorf("after two steps: %+v, want %+v", got, want)
		}
		time.Sleep(2 * steps * step)
		synctest.Wait()
		if got := h.Points(); len(got) != steps || got[0] != (Point{}) {
			t.Errorf("%d points after a long time, the first %+v, want %d", len(got), got[0], steps)
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestQuantile(t *testing.T) {
	buckets := map[float64]uint64{1: 40, 2: 80, 4: 98, math.Inf(1): 100}
	for q, want := range map[float64]float64{0.2: 0.5, 0.4: 1, 0.5: 1.25, 0.89: 3, 0.99: 4} {
		if got := quantile(buckets, q); math.Abs(got-want) > 1e-9 {
			t.Errorf("quantile %v = %v, want %v", q, got, want)
		}
	}
	if got := quantile(map[float64]uint64{1: 0, math.Inf(1): 0}, 0.5); got != 0 {
		t.Errorf("of nothing: %v, want 0", got)
	}
}

func BenchmarkRead(b *testing.B) {
	metrics := prometheus.NewRegistry()
	coordinator.NewMetrics(metrics)
	httpapi.NewRouter(metrics, slog.New(slog.DiscardHandler))
	h := New(metrics)
	for b.Loop() {
		h.read()
	}
}
