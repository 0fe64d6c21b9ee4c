//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
)

// fakeGo has 20 packages to compile, and ends its build with the commands in $THEN.
const fakeGo = `#!/bin/sh
i=0
while [ $((i += 1)) -le 20 ]; do
	if [ "$1" = list ]; then echo x; else echo "example.com/package$i" >&2; fi
done
[ "$1" = list ] || eval "$THEN"
`

// pathWithGo returns a PATH with a script as go, and with neither consul nor docker.
func pathWithGo(t *testing.T, script string) string {
	path := t.TempDir()
	for _, tool := range []string{"date", "dirname", "grep", "mkdir", "rm", "sleep", "timeout", "uname"} {
		found, err := exec.LookPath(tool)
		tier.NeedTools(t, err)
		if err := os.Symlink(found, filepath.Join(path, tool)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(path, "go"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAConsulWithAnotherRouterIsBuiltAgain(t *testing.T) {
	// The consul of this test is a text, which stands for its build information.
	path := pathWithGo(t, "#!/bin/sh\ncase $1 in version) grep . \"$3\" ;; build) echo rebuilt >\"$4\" ;; esac\n")
	const fromSource = "\tmod\tgithub.com/hashicorp/consul\tv1.14.11\th1:x\n"
	for before, isOutdated := range map[string]bool{
		fromSource: true,
		fromSource + "\tbuild\tDefaultGODEBUG=httpmuxgo121=1\n": false,
		"\tmod\tgithub.com/hashicorp/consul\t(devel)\n":         false,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "consul"), []byte(before), 0o700); err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "../consul/install.sh", dir)
		cmd.Env = []string{"PATH=" + path + ":" + dir}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if after, err := os.ReadFile(filepath.Join(dir, "consul")); err != nil || (string(after) != before) != isOutdated {
			t.Errorf("a consul with %q has %q afterwards, %v", before, after, err)
		}
	}
}

func TestConsulBuildShowsProgress(t *testing.T) {
	tier.CI(t)
	path := pathWithGo(t, fakeGo)
	for _, c := range []struct {
		then, seconds string
		status        int
		want          []string
	}{
		{"", "", 0, []string{"make demo", "package 2 of 20\ncompiling package 4 of 20\n", "20 of 20"}},
		{`echo 'a.go:1: undefined: x' >&2; exit 2`, "600", 1, []string{"a.go:1: undefined: "}},
		{"exec sleep 600", "1", 1, []string{"Run the same command again"}},
	} {
		cmd := exec.CommandContext(t.Context(), "../consul/install.sh", t.TempDir(), c.seconds)
		cmd.Env = []string{"PATH=" + path, "THEN=" + c.then}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != c.status || strings.Contains(string(out), "example.com") {
			t.Errorf("a build that ends with %q: %v, want status %d and no package names:\n%s",
				c.then, err, c.status, out)
		}
		for _, want := range c.want {
			if !strings.Contains(string(out), want) {
				t.Errorf("a build that ends with %q doesn't print %q:\n%s", c.then, want, out)
			}
		}
	}
}
