//go:build !smallring

package main

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

// probe prints whether its //go:debug line has an effect, and crashes when its input ends.
const probe = `//go:debug panicnil=1
package main

import "os"

func main() {
	func() {
		defer func() { println("panicnil:", recover() == nil) }()
		panic(nil)
	}()
	os.Stdin.Read(make([]byte, 1))
	panic("the cause")
}
`

// TestLinkerReachesTheRuntime builds a program as the Makefile builds what is shipped, but for one trace a
// millisecond. The linker doesn't complain if a later Go has no such variable. The program must keep its own
// GODEBUG, and the manual's pattern must find the cause of its crash.
func TestLinkerReachesTheRuntime(t *testing.T) {
	tier.Need(t, tier.Installed("make", "make"))
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module probe\ngo 1.27\n", "main.go": probe} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("make", "-C", "..", "-f", "Makefile", "-f", "-", "probe", "AWAKE=schedtrace=1")
	build.Stdin = strings.NewReader("probe: ; cd '" + dir + "' && $(call SHIP,probe,.)\n") // make 3.81 has no --eval
	build.Env = append(os.Environ(), "MAKEFLAGS=")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", build, err, out)
	}
	program := filepath.Join(dir, "probe")
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()

	// With the shipped interval, no trace tears the lines of the crash.
	crash := exec.CommandContext(ctx, program)
	crash.Env = append(os.Environ(), "GODEBUG=schedtrace=2147483647")
	log, _ := crash.CombinedOutput() // it fails
	if !strings.Contains(string(log), "panicnil: true") {
		t.Errorf("the program's //go:debug line has no effect:\n%s", log)
	}
	manual, err := os.ReadFile("../deploy/docs/troubleshooting.md")
	pattern := regexp.MustCompile(`journalctl .* grep .* '(.+)'`).FindSubmatch(manual)
	if pattern == nil {
		t.Fatalf("the manual has no pattern for the cause of a crash (%v)", err)
	}
	cause := regexp.MustCompile("(?m)(?:" + string(pattern[1]) + ").*")
	if found := cause.Find(log); string(found) != "panic: the cause" {
		t.Errorf("%s finds %q, want the cause in:\n%s", cause, found, log)
	}

	run := exec.CommandContext(ctx, program)
	if _, err := run.StdinPipe(); err != nil { // it stays open
		t.Fatal(err)
	}
	stderr, err := run.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { stop(); _ = run.Wait() }() // killed, it has no better end
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "SCHED ") {
			return
		}
	}
	t.Error("schedtrace=1 has no effect")
}
