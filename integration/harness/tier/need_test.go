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
		needs, short, ci, want string
		isListed               bool
	}{
		{"Consul", "false", "", "PASS", false},
		{"Consul", "true", "true", "SKIP", false},
		{"Consul missing", "true", "true", "SKIP", false},
		{"Consul missing", "false", "", "SKIP", true},
		{"Consul missing", "false", "true", "FAIL", false},
		{"tool", "true", "", "PASS", false},
		{"tool missing", "true", "true", "SKIP", true},
		{"tool missing", "false", "true", "FAIL", false},
	} {
		cmd := exec.CommandContext(t.Context(), "./skipped.sh", "./skipped.sh", variable+"="+tt.needs, "CI="+tt.ci,
			os.Args[0], "-test.v", "-test.run="+t.Name(), "-test.short="+tt.short)
		cmd.Env = append(os.Environ(), "TEST_SKIPPED=", "GORACE=atexit_sleep_ms=0")
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), "--- "+tt.want) || (err != nil) != (tt.want == "FAIL") ||
			strings.HasSuffix(string(out), listed) != tt.isListed {
			t.Errorf("%+v: %v, with the output %q", tt, err, out)
		}
	}
}
