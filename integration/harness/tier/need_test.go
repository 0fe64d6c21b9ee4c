package tier

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The test runs itself through skipped.sh, once for each row.
func TestWhatANeedDoes(t *testing.T) {
	const variable, listed = "TEST_NEEDS", "DID NOT RUN on this machine:\n  TestWhatANeedDoes: it needs x\n"
	if needs := os.Getenv(variable); needs != "" {
		var missing error
		if strings.HasSuffix(needs, "missing") {
			missing = errors.New("it needs\nx")
		}
		if strings.HasPrefix(needs, "tool") {
			NeedTools(t, nil, missing)
		} else {
			Need(t, nil, missing)
		}
		return
	}
	for _, tt := range []struct {
		needs, tier, ci, want string
		isListed              bool
	}{
		{"Consul", "ci", "", "PASS", false},
		{"Consul", "", "", "PASS", false},
		{"Consul", "test", "true", "SKIP", false},
		{"Consul missing", "test", "true", "SKIP", false},
		{"Consul missing", "ci", "", "SKIP", true},
		{"Consul missing", "ci", "true", "FAIL", false},
		{"tool", "test", "", "PASS", false},
		{"tool missing", "test", "true", "SKIP", true},
		{"tool missing", "ci", "true", "FAIL", false},
	} {
		cmd := exec.CommandContext(t.Context(), "./skipped.sh", "./skipped.sh", variable+"="+tt.needs, "CI="+tt.ci,
			"TEST_TIER="+tt.tier, os.Args[0], "-test.v", "-test.run="+t.Name())
		cmd.Env = append(os.Environ(), "TEST_SKIPPED=", "GORACE=atexit_sleep_ms=0")
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), "--- "+tt.want) || (err != nil) != (tt.want == "FAIL") ||
			strings.HasSuffix(string(out), listed) != tt.isListed {
			t.Errorf("%+v: %v, with the output %q", tt, err, out)
		}
	}
}
