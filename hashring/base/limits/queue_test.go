package limits

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringkv/hashring/base/reqtrace"
)

// An outcome is how and when an Acquire has ended, in fake time since the test began.
type outcome struct {
	err error
	at  time.Duration
}

func TestWaitersAreServedInOrderOrRefusedOnTime(t *testing.T) {
	const ms = time.Millisecond
	timedOut, canceled := error(&Exceeded{Detail: "full"}), error(&Exceeded{Detail: "full"})
	type arrival struct {
		at, cancelAt time.Duration
		places       int
		want         outcome
	}
	// All three places are taken at first. One is released at 50 ms, and one at 130 ms.
	for name, arrivals := range map[string][]arrival{
		"the timer outlives the first waiter": {
			{0, 0, 1, outcome{nil, 50 * ms}},
			{10 * ms, 0, 1, outcome{timedOut, 110 * ms}},
			{20 * ms, 0, 1, outcome{timedOut, 120 * ms}},
			{40 * ms, 0, 1, outcome{nil, 130 * ms}},
		},
		"a small one doesn't overtake, and follows a timeout at once": {
			{0, 0, 2, outcome{timedOut, 100 * ms}},
			{60 * ms, 0, 1, outcome{nil, 100 * ms}},
		},
		"a small one follows a cancellation at once": {
			{0, 70 * ms, 2, outcome{canceled, 70 * ms}},
			{10 * ms, 0, 1, outcome{nil, 70 * ms}},
		},
		"the queue is empty in between": {
			{0, 0, 1, outcome{nil, 50 * ms}},
			{200 * ms, 0, 2, outcome{timedOut, 300 * ms}},
			{310 * ms, 0, 1, outcome{nil, 310 * ms}},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, began := (*Limit)(nil).Queue(3, 100*ms, "full"), time.Now()
			if !s.TryAcquire(3) || s.TryAcquire(1) {
				t.Fatal("TryAcquire doesn't give exactly three places")
			}
			time.AfterFunc(50*ms, func() { s.Release(1) })
			time.AfterFunc(130*ms, func() { s.Release(1) })
			var clients sync.WaitGroup
			for i, a := range arrivals {
				clients.Go(func() {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					if a.cancelAt > 0 {
						time.AfterFunc(a.cancelAt, cancel)
					}
					time.Sleep(a.at)
					err := s.Acquire(ctx, a.places)
					if at := time.Since(began); fmt.Sprint(err) != fmt.Sprint(a.want.err) || at != a.want.at {
						t.Errorf("%s: waiter %d: %v at %v, want %+v", name, i, err, at, a.want)
					}
				})
			}
			clients.Wait()
		})
	}
}

func TestWhatCountsAsReached(t *testing.T) {
	const s, never = time.Second, time.Hour
	for name, tt := range map[string]struct {
		maxWait, released, hangsUp time.Duration
		begun, refused, reached    bool
	}{
		"a short wait":                {8 * s, 2 * s, never, false, false, false},
		"a long wait":                 {8 * s, 3 * s, never, false, false, true},
		"a refusal":                   {8 * s, 9 * s, never, false, true, true},
		"a refusal without a wait":    {0, s, never, false, true, true},
		"a client that hangs up soon": {8 * s, 9 * s, s, false, true, false},
		"work that has begun":         {8 * s, 60 * s, never, true, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			set := New(nil)
			q := set.Declare("things", 1, "things", "do less").Queue(1, tt.maxWait, "full")
			q.TryAcquire(1)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(tt.hangsUp, cancel)
			time.AfterFunc(tt.released, func() { q.Release(1) })
			acquire := q.Acquire
			if tt.begun {
				acquire = q.Continue
			}
			err := acquire(ctx, 1)
			e, refused := errors.AsType[*Exceeded](err)
			if refused != tt.refused || (refused && e.Limit != "things") || len(set.Recent()) > 0 != tt.reached {
				t.Errorf("%s: %#v, and reached are %v", name, err, set.Recent())
			}
		})
	}
}

func TestAWaiterBehindWorkThatHasBegunIsRefusedOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := (*Limit)(nil).Queue(0, time.Second, "full"), time.Now()
		var first sync.WaitGroup
		first.Go(func() {
			if err := q.Continue(t.Context(), 1); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		if err := q.Acquire(t.Context(), 1); err == nil || time.Since(began) != time.Second {
			t.Errorf("%v after %v, want a refusal after a second", err, time.Since(began))
		}
		q.Release(1)
		first.Wait()
	})
}

// Grants, timeouts and cancellations fall on the same instants.
func TestNoPlaceIsLostOrGivenTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const places, ms = 5, time.Millisecond
		s := (*Limit)(nil).Queue(places, 4*ms, "full")
		var held, granted, refused atomic.Int64
		var clients sync.WaitGroup
		for client := range uint64(20) {
			clients.Go(func() {
				rng := rand.New(rand.NewPCG(1, client))
				for range 500 {
					n := 1 + rng.IntN(3)
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rng.IntN(8))*ms)
					acquire := s.Acquire
					if client%4 == 0 {
						acquire = s.Continue
					}
					err := acquire(ctx, n)
					if cancel(); err != nil {
						refused.Add(1)
						continue
					}
					granted.Add(1)
					if now := held.Add(int64(n)); now > places {
						t.Errorf("%d places are held, of %d", now, places)
					}
					time.Sleep(time.Duration(rng.IntN(3)) * ms)
					held.Add(int64(-n))
					s.Release(n)
				}
			})
		}
		clients.Wait()
		if granted.Load() == 0 || refused.Load() == 0 {
			t.Errorf("%d granted and %d refused, want some of each", granted.Load(), refused.Load())
		}
		if !s.TryAcquire(places) || s.TryAcquire(1) || s.timer != nil {
			t.Errorf("in the end: %d more places than at first, and the timer is %v", s.free, s.timer)
		}
	})
}

func TestAWaitForAdmissionIsNotedForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New(nil).Declare("writes", 1, "", "").Queue(1, time.Second, "too many")
		var notes reqtrace.Notes
		notes.Begin(t.Context(), time.Now())
		q.TryAcquire(1)
		if err := q.Acquire(&notes, 1); err == nil || notes.Waits() != "admission writes 1s" {
			t.Errorf("Acquire = %v after waiting for %q", err, notes.Waits())
		}
	})
}
