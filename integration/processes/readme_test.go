//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"ringkv/deploy/process"
)

// The README's quick start works against the demo when it is pasted as a whole, and prints what the
// README says. So does its command for Consul's CLI.
func TestTheReadmeIsRight(t *testing.T) {
	need(t, "curl", "curl")
	_, section, _ := strings.Cut(string(read(t, "../../README.md")), "\n## Quick start\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile(`(?m)(^    .+\n)+`).FindAllString(section, -1)
	consul := regexp.MustCompile("`(consul kv .+)` now prints `(.+)`").FindStringSubmatch(section)
	if len(blocks) != 2 || consul == nil {
		t.Fatalf("the quick start is %q, want commands, their output, and a command of consul", section)
	}
	cli, err := process.FindConsul()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", os.Getenv("PATH")+":"+filepath.Dir(cli))
	ports, err := process.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	dir, node := t.TempDir(), ports[0]
	if err := os.Symlink(program(""), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	demo, err := process.Start(process.Command{
		Name: "demo", Path: program("run"), Log: filepath.Join(dir, "log"),
		Args: []string{"-demo", "-data", filepath.Join(dir, "data"), "-node-port", fmt.Sprint(node),
			"-gateway-port", fmt.Sprint(node + 10)},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = demo.Kill() }) // it has exited, if all went well
	awaitOutput(t, demo, "Ctrl-C stops the demo")

	varying := regexp.MustCompile(`"version":"[^"]+"|\d\d:\d\d:\d\d`)
	plain := func(text string) string {
		return strings.Join(strings.Fields(varying.ReplaceAllString(text, "…")), " ")
	}
	for _, step := range [][2]string{{blocks[0], blocks[1]}, {consul[1], consul[2]}} {
		script := strings.ReplaceAll(step[0], "localhost:8001", fmt.Sprint("localhost:", node+10))
		shell := exec.CommandContext(t.Context(), "sh", "-ec", script)
		shell.Dir = dir
		out, err := shell.CombinedOutput()
		for want := range strings.Lines(step[1]) {
			if err != nil || !strings.Contains(plain(string(out)), plain(want)) {
				t.Fatalf("%s: %v, want success and %q in:\n%s", script, err, want, out)
			}
		}
	}
	if err := demo.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, demo)
}
