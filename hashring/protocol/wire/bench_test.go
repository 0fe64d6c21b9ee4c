//go:build unix

package wire

import (
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"
)

// BenchmarkCallers has callers read and write by turns, each after its last request was answered.
// All share one connection, and both ends are in this process.
func BenchmarkCallers(b *testing.B) {
	for _, load := range []struct {
		callers int
		value   int // bytes
	}{{1, 100}, {64, 100}, {512, 100}, {64, 10 << 10}, {1, 1 << 20}} {
		for _, kind := range []string{"plain", "TLS"} {
			b.Run(fmt.Sprintf("%d/%dB/%s", load.callers, load.value, kind), func(b *testing.B) {
				start := startPlain
				if kind == "TLS" {
					start = startSecure
				}
				n, dial := start(b, ServerOptions{}, newMemory())
				benchmark(b, startPool(b, PoolOptions{Dial: dial}), n.addr, load.callers, load.value)
			})
		}
	}
}

func benchmark(b *testing.B, p *Pool, addr string, callers, size int) {
	ask(b, p, "n1", addr, readOf("key"), patience) // connects
	value := string(make([]byte, size))
	before := processorTime(b)
	b.ResetTimer()
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			key, to := fmt.Sprint("some/key/", caller), make(chan Reply, 1)
			reqs := []*Request{writeOf(key, value), readOf(key)}
			for i := caller; i < b.N; i += callers {
				p.Send("n1", addr, reqs[i/callers%2], time.Now().Add(patience), to)
				if got := <-to; got.Err != nil || got.Response.Status != OK {
					b.Errorf("got %+v, want OK", got)
				}
			}
		})
	}
	all.Wait()
	used := processorTime(b) - before
	b.ReportMetric(float64(used.Nanoseconds())/float64(b.N), "cpu-ns/op")
}

// processorTime returns how long this process has used a processor.
func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
