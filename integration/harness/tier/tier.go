// Package tier lets a test say in which run it first takes part. There are three tiers, and each includes those before it.
// The variable TEST_TIER selects one:
//
//	test     make test     the tests without a marker
//	ci       make ci       also those that call CI or Need
//	verify   make verify   also those that call Verify
//
// Without TEST_TIER, go test runs the tests without a marker, those that call Need, and all that -run selects.
//
// Tests of every folder may import this package, so it imports nothing of ringkv.
package tier

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

const variable = "TEST_TIER"

type level int

const (
	test level = iota
	ci
	verify
)

var levels = map[string]level{"test": test, "ci": ci, "verify": verify}

// selected returns the tier of this run. It reads the variable at each call, since go test's cache only notices the
// variables that are read while tests run.
func selected() level {
	name := os.Getenv(variable)
	if name == "" {
		if runFlag().String() != "" {
			return verify
		}
		return test
	}
	l, isKnown := levels[name]
	if !isKnown {
		panic(fmt.Sprintf("%s is %q, want test, ci or verify", variable, name))
	}
	return l
}

func runFlag() flag.Value { return flag.Lookup("test.run").Value }

// CI leaves a test to make ci and make verify. It is for a test that takes more than about a fifth of a second.
func CI(t testing.TB) {
	t.Helper()
	if !IncludesCI() {
		t.Skip("a test of make ci: name it with -run, or set TEST_TIER=ci")
	}
}

// Verify leaves a test to make verify. It is for an exhaustive test of what others in make ci test, too.
func Verify(t testing.TB) {
	t.Helper()
	if !IncludesVerify() {
		t.Skip("a test of make verify: name it with -run, or set TEST_TIER=verify")
	}
}

// IncludesCI reports whether the tests that call CI run. Flags must have been parsed.
func IncludesCI() bool { return selected() >= ci }

// IncludesVerify reports whether the tests that call Verify run. Flags must have been parsed.
func IncludesVerify() bool { return selected() >= verify }

// Only runs no tests of the package but these, unless -run selects others. TestMain calls it, once flags are parsed, for a
// flag that concerns only these tests.
func Only(tests ...func(*testing.T)) {
	if runFlag().String() != "" {
		return
	}
	var names []string
	for _, test := range tests {
		function := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		names = append(names, strings.TrimPrefix(path.Ext(function), "."))
	}
	_ = runFlag().Set("^(" + strings.Join(names, "|") + ")$") // the flag takes any text
}

// SampleUnderRace is Only for the race detector in make ci. It is for a package that would take minutes there.
func SampleUnderRace(tests ...func(*testing.T)) {
	if race && selected() == ci {
		Only(tests...)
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
