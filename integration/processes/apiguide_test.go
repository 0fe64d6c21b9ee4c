//go:build integration && linux

package processes

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// followAPIGuide runs the commands of the API guide at a gateway that has no keys below app/, and compares their output.
// Each version in the guide stands for the one that the gateway has printed in its place first.
func followAPIGuide(t *testing.T, addr string) {
	tier.Need(t, tier.Installed("curl", "curl"), tier.Installed("python3", "python3"))
	guide, dir := string(read(t, "../../deploy/docs/api.md")), t.TempDir()
	client := regexp.MustCompile("(?s)```python\n(.*?)```").FindStringSubmatch(guide)
	steps := regexp.MustCompile(`(?m)^    \$ (.+)\n((?:    [^$\n].*\n)+)`).FindAllStringSubmatch(guide, -1)
	if client == nil || len(steps) != strings.Count(guide, "\n    $ ") || len(steps) == 0 {
		t.Fatalf("found %d commands with their output, and the client %q", len(steps), client)
	}
	if err := os.WriteFile(filepath.Join(dir, "count.py"), []byte(client[1]), 0o600); err != nil {
		t.Fatal(err)
	}
	version, actual := regexp.MustCompile(`[0-9a-f]{16}-[0-9a-f]{16}`), map[string]string{}
	translate := func(text string) string {
		return version.ReplaceAllStringFunc(text, func(shown string) string { return actual[shown] })
	}
	for _, step := range steps {
		shell := exec.CommandContext(t.Context(), "sh", "-c", translate(strings.ReplaceAll(step[1], "localhost:8001", addr)))
		shell.Dir = dir
		out, err := shell.Output()
		got, want := strings.TrimSpace(string(out)), strings.TrimSpace(strings.ReplaceAll(step[2], "\n     ", ""))
		if shown := version.FindString(want); shown != "" && actual[shown] == "" {
			actual[shown] = version.FindString(got)
		}
		if err != nil || got != translate(want) {
			t.Errorf("%s: %v\n got %s\nwant %s", step[1], err, got, translate(want))
		}
	}
}
