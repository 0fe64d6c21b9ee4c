//go:build unix

package migrationcmd

import (
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestAdoptSaysHowToFinish(t *testing.T) {
	said := clitest.Hints(t)
	for args, want := range map[string]string{
		"adopt -all":                    "  ringkv finish -all\n",
		"adopt -json a;b/":              "  ringkv finish 'a;b/'\n",
		"adopt -gateway GATEWAY -- -c/": "  ringkv finish -gateway GATEWAY -- -c/\n",
		"adopt -no-copy -all":           "",
		"release -all":                  "",
	} {
		clitest.ScriptedFolders(t, `200 {"keys":1}`, `200 {"keys":1}`)
		fill := strings.NewReplacer("GATEWAY", clitest.ProgramOf(t).Address).Replace
		status, out, _ := clitest.Run(t, slices.Insert(strings.Fields(fill(args)), 1, "-yes")...)
		if text := said(); status != 0 || !strings.HasSuffix(text, fill(want)) || strings.Contains(out, "ringkv finish") ||
			strings.Contains(text, "ringkv finish") != (want != "") {
			t.Errorf("%s ends with %d, prints %q, and says %q, want %q", args, status, out, text, want)
		}
	}
}

func TestAdoptAdvisesNoDeletionBeforeTheStepForReplication(t *testing.T) {
	const (
		found   = `200 {"keys":1,"consul_replicate":["dc2","dc3"]}`
		warning = "consul-replicate has copied keys of this folder in dc2, dc3"
		step    = "erase the copy in dc2, dc3. First stop consul-replicate"
	)
	said := clitest.Hints(t)
	for _, tt := range []struct {
		args, plan string
		inOrder    []string
	}{
		{"adopt -dry-run", found, []string{warning}},
		{"adopt -yes", found, []string{warning, step, "ringkv finish"}},
		{"adopt -yes -json", found, []string{warning, step, "ringkv finish"}},
		{"adopt -yes -q", found, []string{warning, step, "ringkv finish"}},
		{"adopt -yes", `200 {"keys":1}`, []string{"if consul-replicate or another tool", "ringkv finish"}},
	} {
		clitest.ScriptedFolders(t, tt.plan, `200 {"keys":1}`)
		status, _, _ := clitest.Run(t, strings.Fields(tt.args+" app/")...)
		text := said()
		rest := text
		for _, want := range tt.inOrder {
			before, after, found := strings.Cut(rest, want)
			if status != 0 || !found || strings.Contains(before, "ringkv finish") {
				t.Fatalf("%s ends with %d, and says %q, want %q in this order", tt.args, status, text, tt.inOrder)
			}
			rest = after
		}
	}
}
