package input

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

func TestSharedWithShell(t *testing.T) {
	tier.NeedTools(t, tier.Installed("timeout", "coreutils"))
	if os.Getenv("IS_CHILD") != "" {
		fmt.Println(SharedWithShell(os.Stdin))
		return
	}
	const child = `"$0" -test.run TestSharedWithShell`
	for script, want := range map[string]bool{
		"echo a | %s": false, "echo a | timeout 60 %s": false,
		"echo a | while read k; do %s; done": true, "echo a | while read k; do timeout 60 %s; done": true,
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", fmt.Sprintf(script, child), os.Args[0])
		cmd.Env = append(os.Environ(), "IS_CHILD=1")
		if out, err := cmd.Output(); err != nil || !strings.HasPrefix(string(out), fmt.Sprint(want)) {
			t.Errorf("%s prints %q (%v), want %t", script, out, err, want)
		}
	}
}
