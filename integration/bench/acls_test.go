//go:build linux

package main

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

// The run ignores its errors, as one does that counts them during a fault.
func TestOnlyA403FailsARunThatToleratesErrors(t *testing.T) {
	for _, status := range []int{200, 403, 404, 500} {
		to := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		err := failOnDenial(t.Context(), func(ctx context.Context) error {
			_, _ = to.get(ctx, "/v1/kv/k")
			return nil
		})
		if (err != nil) != (status == 403) {
			t.Errorf("after a response with status %d, failOnDenial() = %v", status, err)
		}
	}
}

func TestAServerThatNeedsNoTokenIsAnError(t *testing.T) {
	for _, status := range []int{200, 403, 404} {
		to := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		if err := expectTokenNeeded(t.Context(), to.addr); (err == nil) != (status == 403) {
			t.Errorf("with status %d, expectTokenNeeded() = %v", status, err)
		}
	}
}

func TestWrkReadsWithTheReadOnlyTokenAndOneDenialIsFinal(t *testing.T) {
	tier.CI(t)
	tier.Need(t, tier.Installed("wrk", "wrk"))
	t.Chdir("../..")
	var seen sync.Map
	var requests atomic.Int64
	to := serve(t, func(w http.ResponseWriter, r *http.Request) {
		seen.Store(r.Method+" "+r.Header.Get("X-Consul-Token"), true)
		if requests.Add(1) == 1 {
			w.WriteHeader(http.StatusForbidden)
		}
	})
	s := system{tokens: clientTokens{reader: "reader", writer: "writer"},
		url: func(context.Context) (string, error) { return "http://" + to.addr + "/v1/kv/", nil }}
	b := &bench{keys: 10, each: time.Second}
	_, err := b.measure(t.Context(), s, workload{what: "50", bytes: 100, clients: 1})
	if !errors.Is(err, errErrorStatus) {
		t.Errorf("measure() = %v after a 403, want %v", err, errErrorStatus)
	}
	for request := range seen.Range {
		if request != "GET reader" && request != "PUT writer" {
			t.Errorf("wrk has sent %q, want only GETs of the reader and PUTs of the writer", request)
		}
	}
}
