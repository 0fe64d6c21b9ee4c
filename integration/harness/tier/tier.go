// Package tier lets a test say which runs it belongs to. Tests of every folder may import it, so it
// imports nothing of ringkv.
//
//	tier.Slow(t)          make test leaves the test to make ci and make verify
//	tier.Long(t)          so does this, and the race detector leaves it out
//	tier.Need(t, ...)     like Slow, for a test that needs more than Go
//	tier.RealRing(t)      and this, for a test that needs all 4,096 slots
//	tier.SkipUnderRace(t) the test is too slow with the race detector
//	tier.Limit(a, b)      make timing asserts the real time a; other runs allow b
//	tier.Seed(t)          the same seed in each run, and a new one in make verify
package tier

import (
	"cmp"
	"flag"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var long = flag.Bool("long", os.Getenv("TEST_LONG") != "", "also run the long tests, as TEST_LONG=1 does")

// IncludesLong reports whether long tests run: with -long or TEST_LONG=1, or if -run chooses the tests.
// Flags must have been parsed.
func IncludesLong() bool { return *long || flag.Lookup("test.run").Value.String() != "" }

// Slow skips a test with -short. It is for a test that takes some seconds.
func Slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("a slow test: leave out -short")
	}
}

// Long skips a test unless long tests run. TEST_LONG may name the ones that do, as in "TestA TestB/subtest".
func Long(t *testing.T) {
	t.Helper()
	if !IncludesLong() || !isChosen(t.Name(), os.Getenv("TEST_LONG")) {
		t.Skip("a long test: name it with -run, or set TEST_LONG=1")
	}
}

// isChosen reports whether a value of TEST_LONG names a test, one of its ancestors or subtests, or no tests at all.
func isChosen(test, chosen string) bool {
	if !strings.HasPrefix(chosen, "Test") {
		return true
	}
	return slices.ContainsFunc(strings.Fields(chosen), func(name string) bool {
		return strings.HasPrefix(test+"/", name+"/") || strings.HasPrefix(name, test+"/")
	})
}

// RealRing skips a test that is built with the tag smallring. It is for tests of released data, of the ring's balance,
// and of the cost for each slot.
func RealRing(t testing.TB) {
	t.Helper()
	if smallRing {
		t.Skip("it needs the real ring: leave out the build tag smallring")
	}
}

// Seed returns the seed of a test that draws what it does: TEST_SEED, or else 1. So CI's answer depends only on the
// source.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("TEST_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("TEST_SEED must be a number: %v", err)
	}
	t.Logf("TEST_SEED=%d", seed)
	return seed
}

// UnderRace returns raced if the race detector is on, and otherwise usual. The detector makes a test about ten times
// slower, and finds the same races in fewer rounds.
func UnderRace[T any](raced, usual T) T {
	if race {
		return raced
	}
	return usual
}

// SkipUnderRace skips a test if the race detector is on.
func SkipUnderRace(t *testing.T) {
	t.Helper()
	if race {
		t.Skip("too slow with the race detector")
	}
}

// Timing reports whether real times are asserted, which takes an idle machine. TEST_TIMING=1 says so.
func Timing() bool { return os.Getenv("TEST_TIMING") != "" }

// Limit returns promised if real times are asserted. Otherwise it returns hang, which must be so
// generous that only a hang exceeds it, even on a busy machine.
func Limit(promised, hang time.Duration) time.Duration {
	if Timing() {
		return promised
	}
	return max(promised, hang)
}
