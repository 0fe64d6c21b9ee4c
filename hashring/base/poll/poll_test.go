package poll

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{First: time.Second, Last: 5 * time.Second, Random: func() float64 { return 0.5 }}
	for range 2 {
		for i, want := range []time.Duration{500 * time.Millisecond, time.Second, 2 * time.Second,
			2500 * time.Millisecond, 2500 * time.Millisecond} {
			if got := b.Next(); got != want {
				t.Errorf("after %d failures: Next() = %v, want %v", i+1, got, want)
			}
		}
		for range 100 {
			if got := b.Next(); got != 2500*time.Millisecond {
				t.Fatalf("after many failures: Next() = %v", got)
			}
		}
		b.Reset()
	}
}

func TestBackoffMinimum(t *testing.T) {
	for name, c := range map[string]struct {
		random        func() float64
		first, second time.Duration
	}{
		"lowest draw": {func() float64 { return 0 }, 2 * time.Second, 3 * time.Second},
		"middle draw": {func() float64 { return 0.5 }, 5 * time.Second, 7500 * time.Millisecond},
		"no jitter":   {nil, 8 * time.Second, 12 * time.Second},
	} {
		b := Backoff{First: 8 * time.Second, Last: 12 * time.Second, MinShare: 0.25, Random: c.random}
		if first, second := b.Next(), b.Next(); first != c.first || second != c.second {
			t.Errorf("%s: waits = %v, %v, want %v, %v", name, first, second, c.first, c.second)
		}
	}
}

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		Pause(t.Context(), time.Second)
		if took := time.Since(began); took != time.Second {
			t.Errorf("Pause took %v, want 1s", took)
		}
		done, cancel := context.WithCancel(t.Context())
		cancel()
		Pause(done, time.Hour)
		if took := time.Since(began); took != time.Second {
			t.Errorf("Pause of what is done took %v", took-time.Second)
		}
	})
}

func TestLatest(t *testing.T) {
	l := new(Latest[int])
	slow, quick := l.Subscribe(), l.Subscribe()
	for i := range 3 { // more than anybody takes
		l.Publish(&i)
		<-quick
	}
	<-slow
	if got := l.Snapshot(); *got != 2 {
		t.Errorf("Snapshot() = %d, want 2", *got)
	}
	select {
	case <-slow:
		t.Error("three changes were more than one wake-up")
	case <-quick:
		t.Error("woken without a change")
	default:
	}
}
