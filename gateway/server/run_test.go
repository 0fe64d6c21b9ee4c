package server

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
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
		go func() { _ = tuneGC(t.Context(), usual, math.MaxInt64) }() // it never fails
		synctest.Wait()
		if limit := debug.SetMemoryLimit(-1); limit < used*3/2 || limit > 4*used {
			t.Errorf("the limit is %d with %d bytes in use", limit, used)
		}
	})
	runtime.KeepAlive(inUse)
}
