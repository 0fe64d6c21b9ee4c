package server

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// If what is in use comes near the limit, the garbage collector runs without a pause.
func TestTheMemoryLimitFollowsWhatIsInUse(t *testing.T) {
	t.Setenv("GOGC", "100")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	const usual, used = 40 << 20, 64 << 20
	inUse := make([]byte, used)
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		go func() { _ = tuneGC(t.Context(), usual, func() int64 { return 0 }) }() // it never fails
		synctest.Wait()
		if limit := debug.SetMemoryLimit(-1); limit < used*3/2 || limit > 4*used {
			t.Errorf("the limit is %d with %d bytes in use", limit, used)
		}
	})
	runtime.KeepAlive(inUse)
}

func TestAGatewayRereadsItsMemoryLimit(t *testing.T) {
	t.Setenv("GOGC", "100")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	synctest.Test(t, func(t *testing.T) {
		const gb, unreadable = 1_000_000_000, 0
		var limit atomic.Int64
		limit.Store(10 * gb)
		targets := make(chan int64, 10)
		go func() { _ = tuneGC(t.Context(), 100*gb, limit.Load) }() // it never fails
		go followMemoryLimit(t.Context(), limit.Load(), limit.Load, targets, slog.New(slog.DiscardHandler))
		for _, step := range []struct{ limit, target int64 }{{20 * gb, 18 * gb}, {unreadable, 18 * gb}, {10 * gb, 9 * gb}} {
			limit.Store(step.limit)
			time.Sleep(3 * memoryLimitInterval) // fake time
			synctest.Wait()
			// The collector also leaves room for stacks.
			if got := debug.SetMemoryLimit(-1); got > step.target || got < step.target-gb {
				t.Errorf("with the limit %d, the collector aims at %d, want %d", step.limit, got, step.target)
			}
		}
		if len(targets) != 2 || <-targets != 18*gb || <-targets != 9*gb {
			t.Error("the connections haven't got exactly the two new limits")
		}
	})
}
