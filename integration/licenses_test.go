package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	"ringkv/integration/harness/tier"
)

func TestLicensesOfLinkedModulesAreCollected(t *testing.T) {
	tier.CI(t)
	script, err := filepath.Abs("../deploy/package/licenses.sh")
	if err != nil {
		t.Fatal(err)
	}
	tree := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod":                  "module app\ngo 1.27\nrequire example.com/lib v1.2.3\nreplace example.com/lib => ./lib\n",
		"main.go":                 "package main\nimport _ \"example.com/lib/copied/inner\"\n",
		"lib/go.mod":              "module example.com/lib\n",
		"lib/LICENSE.md":          "the license",
		"lib/NOTICE":              "the notice",
		"lib/license.go":          "package lib // unwanted",
		"lib/copied/COPYING":      "the license of copied code",
		"lib/copied/inner/any.go": "package inner",
		"lib/unlinked/LICENSE":    "unwanted",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	dir := filepath.Join(t.TempDir(), "with space")
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	collect := func(env ...string) (string, error) {
		cmd := exec.Command(script, ".")
		cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := collect()
	if err != nil || strings.Contains(out, "unwanted") {
		t.Fatalf("%v, or a text of code that isn't linked:\n%s", err, out)
	}
	for _, want := range []string{runtime.Version(), "The Go Authors", "example.com/lib v1.2.3",
		"--- LICENSE.md ---\n\nthe license", "the notice", "--- copied/COPYING ---\n\nthe license of copied code"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing:\n%s", want, out)
		}
	}

	// Homebrew's Go has no LICENSE in GOROOT.
	realGo, err := exec.LookPath("go")
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	wrapper := fmt.Sprintf("#!/bin/sh\n[ \"$*\" != 'env GOROOT' ] || exec echo '%s'\nexec '%s' \"$@\"\n", bin, realGo)
	if err := os.WriteFile(filepath.Join(bin, "go"), []byte(wrapper), 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := collect("PATH=" + bin + ":" + os.Getenv("PATH")); err != nil || !strings.Contains(out, "The Go Authors") {
		t.Errorf("without a LICENSE in GOROOT: %v:\n%s", err, out)
	}

	if err := os.Remove(filepath.Join(dir, "lib/LICENSE.md")); err != nil {
		t.Fatal(err)
	}
	if out, err := collect(); err == nil || !strings.Contains(out, "example.com/lib v1.2.3 => ./lib has no license file") {
		t.Errorf("with only a notice: %v:\n%s", err, out)
	}
}
