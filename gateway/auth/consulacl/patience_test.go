package consulacl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/integration/harness/tier"
)

// stalls are the ways in which Consul gives no answer for a while. Each returns when that is over.
var stalls = map[string]func(*fake, time.Duration){
	"it hangs": func(f *fake, d time.Duration) {
		f.change(func() { f.stalled = time.Now().Add(d) })
		time.Sleep(d)
	},
	"it refuses": func(f *fake, d time.Duration) {
		f.change(func() { f.down = errors.New("500: No cluster leader") })
		time.Sleep(d)
		f.change(func() { f.down = nil })
	},
}

func inStalls(t *testing.T, test func(t *testing.T, f *fake, stall func(time.Duration))) {
	for name, stall := range stalls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake()
				var stalling sync.WaitGroup
				defer stalling.Wait()
				test(t, f, func(d time.Duration) {
					stalling.Go(func() { stall(f, d) })
					synctest.Wait()
				})
			})
		})
	}
}

// patiently reads a key as a request under /v1/ does, and returns how long that took.
func patiently(ctx context.Context, ac *Control, token, key string) (time.Duration, error) {
	began := time.Now()
	c, err := ac.Client(ctx, Request{Token: token, Patient: true})
	if err == nil {
		err = c.May(ctx, Read, key)
	}
	return time.Since(began), err
}

// Requests arrive before and after the outage is noticed, with a token in use and with new ones.
func TestPatientRequestsOutlastAStall(t *testing.T) {
	tier.CI(t)
	for d := time.Second / 2; d < maxStall-time.Second; d += time.Second / 2 {
		inStalls(t, func(t *testing.T, f *fake, stall func(time.Duration)) {
			for i := range 100 {
				f.tokens[fmt.Sprint(i)] = map[string]Permission{"doc/": Read}
			}
			ac := start(t, f, "none")
			want(t, with(t, ac, "app"), "doc/kept", "read")
			time.Sleep(decisionTTL)
			stall(d)
			var requests sync.WaitGroup
			for i := range 100 {
				for _, token := range []string{"app", fmt.Sprint(i)} {
					requests.Go(func() {
						if took, err := patiently(t.Context(), ac, token, fmt.Sprint("doc/", i)); err != nil {
							t.Errorf("in a stall of %v, request %d fails after %v: %v", d, i, took, err)
						}
					})
				}
				requests.Go(func() {
					if took, err := patiently(t.Context(), ac, "app", "doc/kept"); err != nil || took > 250*time.Millisecond {
						t.Errorf("a request with a kept decision takes %v: %v", took, err)
					}
				})
				time.Sleep(d / 100)
			}
			requests.Wait()
		})
	}
}

func TestPatientRequestsWaitForTheFirstProbe(t *testing.T) {
	inStalls(t, func(t *testing.T, f *fake, stall func(time.Duration)) {
		stall(5 * time.Second)
		if took, err := patiently(t.Context(), start(t, f, "none"), "app", "doc/a"); err != nil {
			t.Errorf("the request fails after %v: %v", took, err)
		}
	})
}

// Neither Consul nor the gateway fills up, and made-up tokens leave room for those in use.
func TestPatienceIsBounded(t *testing.T) {
	inStalls(t, func(t *testing.T, f *fake, stall func(time.Duration)) {
		ac := start(t, f, "none", "acl_waiting")
		want(t, with(t, ac, "app"), "doc/kept", "read")
		stall(5 * probeInterval)
		time.Sleep(2 * probeInterval)
		f.change(func() { f.calls = nil })
		var requests sync.WaitGroup
		var madeUp, inUse atomic.Int64
		flood := func(token string, waited *atomic.Int64) {
			for i := range maxWaiting {
				requests.Go(func() {
					took, err := patiently(t.Context(), ac, token, fmt.Sprint("doc/", i))
					if !errors.Is(err, ErrNotKnown) || (took != 0 && took != maxStall) {
						t.Errorf("after %v: %v, want that nothing is known, at once or after %v", took, err, maxStall)
					}
					waited.Add(int64(took / maxStall))
				})
			}
			synctest.Wait()
		}
		flood("made up", &madeUp)
		flood("app", &inUse)
		requests.Wait()
		if madeUp.Load() != maxUnverifiedWaiting || inUse.Load() != maxWaiting-maxUnverifiedWaiting {
			t.Errorf("%d requests with a made-up token have waited, and %d others", madeUp.Load(), inUse.Load())
		}
		f.change(func() {
			if len(f.calls) > 8 {
				t.Errorf("%d calls in %v, want one a second at most", len(f.calls), maxStall)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if took, _ := patiently(ctx, ac, "app", "doc/a"); took != time.Second {
			t.Errorf("a request whose client leaves after a second takes %v", took)
		}
	})
}

// Consul answers probes, so no outage is noted that would keep requests from asking.
func TestPatientRequestsDoNotFloodConsul(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.broken = "app"
		took, err := patiently(t.Context(), start(t, f, "none"), "app", "doc/a")
		if n := f.asked("app"); !errors.Is(err, ErrNotKnown) || n < 2 || n > 8 {
			t.Errorf("%d calls in %v, and then %v, want one a second", n, took, err)
		}
	})
}
