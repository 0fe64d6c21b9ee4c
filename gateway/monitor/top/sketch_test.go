package top

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/gateway/httpapi"
	"ringkv/integration/harness/tier"
)

func describeNothing(context.Context, string) (_, _ string, _ error) { return "", "", nil }

// start returns a seeded sketch that runs in the test's fake time. Whole seconds of sleep end between its ticks.
func start(t *testing.T, seed uint64) *Sketch {
	s := New(Options{Gateway: "gw", Describe: describeNothing})
	s.random = rand.New(rand.NewPCG(seed, 0)).Uint64N
	go func() { _ = s.Run(t.Context()) }()
	time.Sleep(time.Second / 10) // also if a test starts several sketches
	return s
}

// get returns a read with a response of 100 bytes.
func get(key, address, userAgent string) httpapi.Exchange {
	r := httptest.NewRequest(http.MethodGet, "/kv/"+key, nil)
	r.RemoteAddr = address + ":4711"
	r.Header.Set("User-Agent", userAgent)
	return httpapi.Exchange{Request: r, Route: "/kv", Outcome: httpapi.OK, Status: http.StatusOK, Sent: 100}
}

func TestOneHotKeyAmongManyAtAnotherGateway(t *testing.T) {
	tier.CI(t)
	const others, othersPerSecond, hotPerSecond = 100_000, 20_000, 1000
	paths := make([]string, others)
	for i := range paths {
		paths[i] = fmt.Sprintf("/kv/users/%d/name", i)
	}
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			here, there, rng := start(t, seed), start(t, seed), rand.New(rand.NewPCG(seed, 1))
			hot, cold := get("app/flags", "10.0.4.7", "consul-template/0.41"), get("", "10.0.4.8", "curl/8")
			for second := range 15 {
				for i := range othersPerSecond {
					cold.Request.URL.Path = paths[rng.IntN(others)]
					there.Count(cold)
					if second >= 5 && i < hotPerSecond { // in a burst at the start of each second
						there.Count(hot)
					}
				}
				here.Count(hot)
				time.Sleep(time.Second)
			}
			r := Merge([]Report{here.Report(t.Context()), there.Report(t.Context())}).Brief()
			if r.Gateways != 2 || r.Requests != othersPerSecond+hotPerSecond+1 || len(r.Keys) != 1 || len(r.Clients) != 2 {
				t.Fatalf("seed %d: %+v, want all requests, two clients, and no key but the hot one", seed, r)
			}
			near := func(got, want float64) bool { return math.Abs(got-want) <= want/5 }
			if k := r.Keys[0]; k.Name != "app/flags" || k.Client != "10.0.4.7 consul-template/0.41" ||
				!near(k.Reads, hotPerSecond) || !near(k.Bytes, 100*hotPerSecond) || !near(r.Clients[1].Requests, hotPerSecond) {
				t.Errorf("seed %d: %+v of %+v, want app/flags with %d reads a second", seed, k, r.Clients[1], hotPerSecond)
			}
			if f := r.Folders[0]; f.Name != "users/" || !near(f.Reads, othersPerSecond) {
				t.Errorf("seed %d: the busiest folder is %+v, want users/", seed, f)
			}
		})
	}
}

func TestARequestCountsForTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(t, 1)
		s.Count(get("a", "10.0.0.1", ""))
		for second := range 3 * len(s.seconds) {
			r, want := s.Report(t.Context()), 0
			if second >= 1 && second <= window {
				want = 1
			}
			if len(r.Keys) != want || len(r.Clients) != want || r.Requests != float64(want)/window {
				t.Fatalf("after %d seconds: %+v, want %d requests", second, r, want)
			}
			time.Sleep(time.Second)
		}
	})
}

// Each request has another key, user agent and token, all of which are a part of a much longer text.
func TestMemoryIsBounded(t *testing.T) {
	tier.CI(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // package unique lets go in the second cycle
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		s, e, before := start(t, 1), get("", "10.0.0.1", ""), heap()
		filler := strings.Repeat("x", 8<<10)
		for n := range 60_000 {
			text := fmt.Sprint("/kv/", n, filler)
			e.Request.URL.Path = text[:4+1024+n%2] // every other key is too long
			e.Request.Header.Set("User-Agent", text)
			e.Request.Header.Set("X-Consul-Token", text[:maxToken+n%2*4096])
			s.Count(e)
			if n%4000 == 3999 {
				time.Sleep(time.Second)
			}
		}
		if grown := heap() - before; grown > 24<<20 {
			t.Errorf("the sketch takes %d MiB, want at most 24", grown>>20)
		}
		if r := s.Report(t.Context()); r.Requests != 4000 || len(r.Keys)+len(r.Clients) > 0 {
			t.Errorf("%v requests, %d keys and %d clients, want 4000 with nobody busy", r.Requests, len(r.Keys), len(r.Clients))
		}
	})
}

func TestCountAllocatesNothing(t *testing.T) {
	s, e := New(Options{}), get("app/flags?index=7&token=secret", "10.0.0.1", "curl/8")
	e.Route, e.Request.URL.Path = "/v1/kv", "/v1/kv/app/flags"
	if n := testing.AllocsPerRun(10, func() { // the first run, which isn't counted, grows the reservoir
		s.second(0).clear()
		for range 2 * sampleSize {
			s.Count(e)
		}
	}); n > 0 {
		t.Errorf("%v allocations for %d requests", n, 2*sampleSize)
	}
}

func TestClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(t, 1)
		var lookups atomic.Int64
		consulErr := errors.New("Consul is down")
		s.Describe = func(_ context.Context, token string) (_, _ string, _ error) {
			if lookups.Add(1); consulErr != nil {
				return "", "", consulErr
			}
			return "accessor", map[string]string{"secret-1": "web", "secret-2": "web", "secret-3": "job\x1b[2J"}[token], nil
		}
		for _, c := range [][3]string{
			{"10.0.0.1", "curl/8", "secret-1"}, {"10.0.0.1", "curl/8", "secret-2"}, {"[fd00::1]", "a\xff\u202eb", "secret-3"},
			{"proxy or 127.0.0.1", strings.Repeat("x", 500), ""},
		} {
			e := get("a?token="+c[2], c[0], c[1])
			s.Count(e)
		}
		time.Sleep(time.Second)
		if r := s.Report(t.Context()); len(r.Clients) != 3 {
			t.Errorf("without Consul: %+v, want three clients", r.Clients)
		}
		consulErr = nil
		want := []Client{{"10.0.0.1", "curl/8", "web", 0.2, 20}, {"127.0.0.1@gw", strings.Repeat("x", maxText), "", 0.1, 10},
			{"fd00::1", "a\ufffd\ufffdb", "job\ufffd[2J", 0.1, 10}}
		for range 3 {
			if r := s.Report(t.Context()); !slices.Equal(r.Clients, want) {
				t.Fatalf("%+v, want %+v", r.Clients, want)
			}
		}
		if n := lookups.Load(); n != 8 {
			t.Errorf("%d lookups of 4 tokens, want one that fails and one that succeeds for each", n)
		}
		s.each(func(one *sample, _ float64) {
			if text := fmt.Sprintf("%+v %+v %#[2]v", *one, one.client.Value()); strings.Contains(text, "secret") {
				t.Errorf("a sample prints as %s", text)
			}
		})
	})
}

func TestMergeNamesTheBusiestClientOfAllGateways(t *testing.T) {
	of := func(reads float64, client string, its float64) Report {
		return Report{Keys: []Key{{"a", Load{Reads: reads, Client: client, ClientRequests: its}}}}
	}
	r := Merge([]Report{of(100, "one of many", 25), of(20, "balanced", 20), of(20, "balanced", 20)})
	if want := (Key{"a", Load{Reads: 140, Client: "balanced", ClientRequests: 40}}); r.Keys[0] != want {
		t.Errorf("%+v, want %+v", r.Keys, want)
	}
}

// BenchmarkCount measures the hook at two request rates of a gateway: at the lower one, each request is sampled.
func BenchmarkCount(b *testing.B) {
	for _, perSecond := range []int{1000, 30_000} {
		b.Run(fmt.Sprint(perSecond, " a second"), func(b *testing.B) {
			s, e := New(Options{}), get("app/flags", "10.0.4.7", "consul-template/0.41")
			e.Request.Header.Set("X-Consul-Token", "3f1c9a52-7b0e-4d68-9c21-5e8a4b7d0f36")
			b.ReportAllocs()
			for n := 0; b.Loop(); n++ {
				if n%perSecond == 0 {
					s.second(0).clear()
				}
				s.Count(e)
			}
		})
	}
}

// BenchmarkReport has a full sketch of distinct keys.
func BenchmarkReport(b *testing.B) {
	s := New(Options{Describe: describeNothing})
	for n := range window * sampleSize {
		s.now.Store(uint64(n / sampleSize))
		s.Count(get(fmt.Sprint("app/users/", n), "10.0.4.7", "curl/8"))
	}
	s.now.Add(1)
	b.ReportAllocs()
	for b.Loop() {
		s.Report(b.Context())
	}
}
