package httpapi

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"ringkv/hashring/base/limits"
)

// BenchmarkWaiting says what a client costs that waits for a change. Its own end of the connection
// is in the figure, with less than 1 KB.
func BenchmarkWaiting(b *testing.B) {
	const clients = 5000
	if limits.MaxFiles() < 4*clients {
		b.Skipf("%d clients need %d files: raise the limit with ulimit -n", clients, 4*clients)
	}
	var before, after runtime.MemStats
	for b.Loop() {
		b.StopTimer()
		arrived := make(chan struct{}, clients)
		r := NewRouter(prometheus.NewRegistry(), quiet())
		r.Get("/wait", func(_ http.ResponseWriter, r *http.Request) error {
			Wait(r, func(ctx context.Context) { arrived <- struct{}{}; <-ctx.Done() })
			return nil
		})
		addr := serve(b, r, 10, nil)
		runtime.GC()
		runtime.ReadMemStats(&before)
		b.StartTimer()
		for range clients {
			c := dial(b, addr)
			if _, err := io.WriteString(c, "GET /wait HTTP/1.1\r\nHost: localhost\r\n"+
				"User-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip\r\n\r\n"); err != nil {
				b.Fatal(err)
			}
			<-arrived
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
	}
	b.ReportMetric(float64(after.HeapInuse-before.HeapInuse)/clients, "heap-B/client")
	b.ReportMetric(float64(after.StackInuse-before.StackInuse)/clients, "stack-B/client")
}
