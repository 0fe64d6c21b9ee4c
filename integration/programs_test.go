package integration

import (
	"context"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
)

// root is the top of the repository.
const root = ".."

// programs has the package of each program that users get, relative to root.
var programs = map[string]string{
	"kvnode": "node", "kvgateway": "gateway", "ringkv": "deploy/ringkv",
}

// binDir receives the built programs.
var binDir string

func TestMain(m *testing.M) {
	flag.Parse()
	if *updateReference {
		tier.Only(TestReferenceIsUpToDate)
	}
	// Settings in the caller's environment would change the programs' defaults.
	var err error
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); settingVariable.MatchString(name) {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	if err == nil {
		binDir, err = os.MkdirTemp("", "ringkv-programs")
	}
	if err == nil {
		m.Run()
		err = os.RemoveAll(binDir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var settingVariable = regexp.MustCompile(`^(RINGKV|CONSUL)_[A-Z_]+$`)

var readSource sync.Once

var buildPrograms = sync.OnceValue(func() error {
	for name, dir := range programs {
		build := exec.Command("go", "build", "-ldflags", "-s -w", "-o", filepath.Join(binDir, name),
			"./"+dir)
		build.Dir = root
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s: %w: %s", name, err, out)
		}
	}
	return nil
})

// programPath returns the path of a program, which is built without the Makefile on first use.
func programPath(t *testing.T, name string) string {
	t.Helper()
	tier.Need(t)
	// `go test` repeats a cached test only if a file that the test itself has read has changed.
	readSource.Do(func() { files(t) })
	if err := buildPrograms(); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(binDir, name)
}

// runProgram runs a command line such as "kvnode -h", and returns its output and exit status.
func runProgram(t *testing.T, line string) (output string, status int) {
	t.Helper()
	args := strings.Fields(line)
	path := programPath(t, args[0])
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// systemd restarts a program after a failure, but not after a wrong setting, which no restart fixes.
func TestUnitsDontRestartOnAWrongSetting(t *testing.T) {
	// A program that starts after all must not meet a real Consul.
	t.Setenv("CONSUL_HTTP_ADDR", serve(t, http.NotFoundHandler()))
	for _, unit := range []string{"ringkv-node.service", "ringkv-gateway.service"} {
		text := read(t, "../deploy/package/"+unit) +
			read(t, "../deploy/package/ringkv-.service.d/common.conf")
		values := func(key string) (all []string) {
			for _, m := range regexp.MustCompile(`(?m)^`+key+`=(.*)`).FindAllStringSubmatch(text, -1) {
				all = append(all, strings.Fields(m[1])...)
			}
			return all
		}
		if got := values("Restart"); !slices.Equal(got, []string{"on-failure"}) {
			t.Errorf("%s has Restart=%v, want on-failure", unit, got)
		}
		// Without this, the Go runtime ends a crashed program with status 2 as well.
		if !slices.Contains(values("Environment"), "GOTRACEBACK=crash") {
			t.Errorf("%s lacks GOTRACEBACK=crash, so it isn't restarted after a panic", unit)
		}
		final := values("RestartPreventExitStatus")
		// The first is found while flags are parsed, the second once the program is running.
		for _, wrong := range []string{"-replicas 0", "-tls-cert-file missing -tls-key-file missing"} {
			line := filepath.Base(values("ExecStart")[0]) + " -addr 127.0.0.1:0 " + wrong
			out, status := runProgram(t, line)
			if !slices.Equal(final, []string{strconv.Itoa(status)}) {
				t.Errorf("%s exits with %d, and %s stays down for %v: %s",
					line, status, unit, final, out)
			}
		}
	}
}

func TestProgramsLinkNoOpenAPIValidator(t *testing.T) {
	for name := range programs {
		info, err := buildinfo.ReadFile(programPath(t, name))
		if err != nil || len(info.Deps) == 0 {
			t.Fatalf("read the modules of %s: %v", name, err)
		}
		for _, module := range info.Deps {
			if strings.Contains(module.Path, "kin-openapi") {
				t.Errorf("%s links %s, which is only for tests", name, module.Path)
			}
		}
	}
}
