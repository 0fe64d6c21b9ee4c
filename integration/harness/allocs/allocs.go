// Package allocs is for tests that bound what decoding a request allocates.
package allocs

import (
	"runtime"
	"strings"
	"testing"
)

// Most is how many times its size a request may allocate.
const Most = 10

// Bytes returns how many bytes the process allocates during f, garbage included. It is the least of
// three runs, since pools may be empty at first, and other goroutines allocate, too.
func Bytes(f func()) int {
	least := -1
	for range 3 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		if n := int(after.TotalAlloc - before.TotalAlloc); least < 0 || n < least {
			least = n
		}
	}
	return least
}

// Check fails the test if f allocates more than Most times size, beyond the base that any request
// takes.
func Check(t testing.TB, name string, size, base int, f func()) {
	t.Helper()
	times := float64(Bytes(f)-base) / float64(size)
	if t.Logf("%4.1f x  %q", times, name); times > Most {
		t.Errorf("%q: %d bytes allocate %.1f times their size, want %d at most", name, size, times, Most)
	}
}

// Widen repeats what stands between « and » in pattern, until that has size bytes.
func Widen(pattern string, size int) string {
	before, rest, _ := strings.Cut(pattern, "«")
	unit, after, _ := strings.Cut(rest, "»")
	return before + strings.Repeat(unit, size/len(unit)) + after
}
