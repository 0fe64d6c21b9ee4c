package tier

import (
	"testing"
)

// withRun sets -run for the rest of a test. The tests that run have been selected by then.
func withRun(t *testing.T, pattern string) {
	before := runFlag().String()
	t.Cleanup(func() { _ = runFlag().Set(before) })
	_ = runFlag().Set(pattern)
}

// A markedTest notes whether a marker has skipped it.
type markedTest struct {
	testing.TB
	isSkipped bool
}

func (m *markedTest) Skip(...any) { m.isSkipped = true }

func TestEachTierIncludesThoseBeforeIt(t *testing.T) {
	for _, tt := range []struct {
		tier, run          string
		runsCI, runsVerify bool
	}{
		{"", "", false, false},
		{"", "TestA", true, true},
		{"test", "", false, false},
		{"test", "TestA", false, false},
		{"ci", "", true, false},
		{"ci", "TestA", true, false},
		{"verify", "", true, true},
	} {
		t.Setenv(variable, tt.tier)
		withRun(t, tt.run)
		ofCI, ofVerify := &markedTest{TB: t}, &markedTest{TB: t}
		CI(ofCI)
		Verify(ofVerify)
		if ofCI.isSkipped == tt.runsCI || ofVerify.isSkipped == tt.runsVerify {
			t.Errorf("%+v: CI skips: %t, and Verify skips: %t", tt, ofCI.isSkipped, ofVerify.isSkipped)
		}
	}
}

func TestAMistypedTierIsAnError(t *testing.T) {
	t.Setenv(variable, "CI")
	defer func() {
		if recover() == nil {
			t.Error("TEST_TIER=CI selects a tier")
		}
	}()
	IncludesCI()
}

func TestOnlyIsTheDefaultOfRun(t *testing.T) {
	for given, want := range map[string]string{"": "^(TestAMistypedTierIsAnError|TestWhatANeedDoes)$", "TestA": "TestA"} {
		withRun(t, given)
		Only(TestAMistypedTierIsAnError, TestWhatANeedDoes)
		if got := runFlag().String(); got != want {
			t.Errorf("-run %q becomes %q, want %q", given, got, want)
		}
	}
}
