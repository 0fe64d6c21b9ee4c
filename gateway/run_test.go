package main

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
)

func TestThreadsOfAGateway(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, c := range []struct {
		cpus   int
		chosen string // by the operator
		want   int
	}{{2, "", 1}, {2, "2", 2}, {4, "", 4}} {
		t.Setenv("GOMAXPROCS", c.chosen)
		runtime.GOMAXPROCS(c.cpus)
		if spareWakeUps(); runtime.GOMAXPROCS(0) != c.want {
			t.Errorf("with %d CPUs and GOMAXPROCS=%s: %d threads, want %d", c.cpus, c.chosen,
				runtime.GOMAXPROCS(0), c.want)
		}
	}
}

// If what is in use comes near the limit, the garbage collector runs without a pause.
func TestTheMemoryLimitFollowsWhatIsInUse(t *testing.T) {
	t.Setenv("GOGC", "100")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	const usual, used = 40 << 20, 64 << 20
	inUse := make([]byte, used)
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		go func() { _ = spendMemory(t.Context(), usual) }() // it never fails
		synctest.Wait()
		if limit := debug.SetMemoryLimit(-1); limit < used*3/2 || limit > 4*used {
			t.Errorf("the limit is %d with %d bytes in use", limit, used)
		}
	})
	runtime.KeepAlive(inUse)
}
