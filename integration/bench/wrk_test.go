//go:build linux

package main

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

// One answer takes half of the run. With wrk's correction for coordinated omission, it would stand for about half
// of all latencies, and the p99 would be nearly as long.
func TestWrkCountsASlowRequestOnce(t *testing.T) {
	tier.Need(t, tier.Installed("wrk", "wrk"))
	t.Chdir("../..")
	const stall = 500 * time.Millisecond
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if requests.Add(1) == 2 {
			time.Sleep(stall)
		}
	}))
	defer server.Close()
	b := &bench{keys: 10, each: time.Second}
	f, err := b.generate(t.Context(), system{}, server.URL+"/", workload{what: "0", bytes: 100, clients: 1})
	if err != nil {
		t.Fatal(err)
	}
	if requests.Load() < 200 {
		t.Skipf("the machine is too busy: one of %d requests is near the p99", requests.Load())
	}
	if f.p50 <= 0 || f.p99 < f.p50 || f.p99 > stall/2 {
		t.Errorf("p50 %v and p99 %v, though only one of %d requests took %v", f.p50, f.p99, requests.Load(), stall)
	}
}
