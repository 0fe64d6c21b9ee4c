// Package limitstest checks that a limit which refuses or delays something also says so to the status.
package limitstest

import (
	"slices"
	"testing"

	"ringkv/hashring/base/limits"
)

// Expect returns a Set for the code under test. The test fails unless the Set reports the named limits
// as reached when the test ends.
func Expect(t testing.TB, names ...string) *limits.Set {
	t.Helper()
	set := limits.New(nil)
	t.Cleanup(func() {
		for _, name := range names {
			if !slices.ContainsFunc(set.Recent(), func(r limits.Report) bool { return r.Name == name }) {
				t.Errorf("the limit %s isn't reported as reached: %v", name, set.Recent())
			}
		}
	})
	return set
}
