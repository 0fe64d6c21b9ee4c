package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

func TestTheManualNamesTheRequiredGo(t *testing.T) {
	required := regexp.MustCompile(`(?m)^go ((\d+\.\d+)\.\d+)$`).FindStringSubmatch(read(t, filepath.Join(root, "go.mod")))
	if required == nil {
		t.Fatal("go.mod requires no patch release of Go, so one without the security fixes would do")
	}
	for page, want := range map[string]string{
		"README.md":                   "with Go " + required[2] + ":",
		"deploy/docs/installation.md": "Go " + required[1] + " or later",
	} {
		if !strings.Contains(read(t, filepath.Join(root, page)), want) {
			t.Errorf("%s doesn't say %q", page, want)
		}
	}
}

// Under sudo, Go may be out of reach, and make install takes the programs that are there.
func TestInstallWithoutGoNeedsThePrograms(t *testing.T) {
	tier.NeedTools(t, tier.Installed("make", "make"))
	tools, programs := t.TempDir(), t.TempDir()
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(tools, "install"), "#!/bin/sh\necho would install; exit 1\n")
	expect := func(want string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "make", "-C", root, "install", "INTO="+programs, "PREFIX="+t.TempDir())
		cmd.Env = []string{"PATH=" + tools}
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("make install ends with %v, want %q:\n%s", err, want, out)
		}
	}
	expect("first run make build")
	write(filepath.Join(programs, "THIRD_PARTY_LICENSES"), "")
	expect("would install")
}
