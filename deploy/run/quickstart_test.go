//go:build unix && !smallring

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/tier"
)

// The README's quick start works against the demo when it is pasted as a whole, and prints what the README says. It
// does so again after a node was killed. The programs always have the real ring.
func TestQuickStart(t *testing.T) {
	tier.Need(t)
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(readme), "\n## Quick start\n")
	section, _, _ = strings.Cut(section, "\n## ")
	if _, err := exec.LookPath("curl"); err != nil { // leave out its command and its output
		section = regexp.MustCompile(`(?m)^    (curl |\{).*\n`).ReplaceAllString(section, "")
	}
	blocks := regexp.MustCompile(`(?m)(^    .+\n)+`).FindAllString(section, -1)
	consul := regexp.MustCompile("`consul (kv .+)` now prints `(.+)`").FindStringSubmatch(section)
	if len(blocks) != 2 || consul == nil {
		t.Fatalf("the quick start is %q, want commands, their output, and a command of consul", section)
	}

	d := startDemo(t)
	d.paste(t, blocks[0], blocks[1])
	t.Run("consul", func(t *testing.T) {
		cli, missing := subprocess.FindConsul()
		tier.Need(t, missing)
		d.paste(t, shellQuote(cli)+" "+consul[1], consul[2])
	})
	t.Run("with a node killed", func(t *testing.T) {
		resp, err := http.Post("http://"+subprocess.Loopback(d.nodePort)+"/destroy", "", nil) // sends the node SIGKILL
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		d.awaitOutput(t, "To start it again:")
		d.paste(t, "bin/ringkv get app/greeting -gateway localhost:8001", "hello")
		d.paste(t, blocks[0], blocks[1])
	})
}

// A runningDemo is what make demo starts, on free ports.
type runningDemo struct {
	*subprocess.Process
	dir                   string // has bin/ and data/
	nodePort, gatewayPort int
}

// startDemo builds the programs, and runs the demo until the test ends.
func startDemo(t *testing.T) runningDemo {
	// Only the first node's port can be reserved, since the others follow it.
	ports, err := subprocess.FreePorts(10)
	first := slices.IndexFunc(ports, func(port int) bool {
		return errors.Join(subprocess.Listenable(port+1), subprocess.Listenable(port+2), subprocess.Listenable(port+3)) == nil
	})
	if first < 0 {
		t.Fatalf("found no four free ports in a row: %v", err)
	}
	d := runningDemo{dir: t.TempDir(), nodePort: ports[first], gatewayPort: ports[first] + 3}
	bin := filepath.Join(d.dir, "bin") + "/"
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", bin,
		"ringkv/node", "ringkv/gateway", "ringkv/deploy/ringkv", ".").CombinedOutput(); err != nil {
		t.Fatalf("build the programs: %v: %s", err, out)
	}
	if err = errors.Join(os.Rename(bin+"node", bin+"kvnode"), os.Rename(bin+"gateway", bin+"kvgateway")); err == nil {
		d.Process, err = subprocess.Start(subprocess.Command{Name: "demo", Path: bin + "run", Log: filepath.Join(d.dir, "log"),
			Args: []string{"-demo", "-data", filepath.Join(d.dir, "data"), "-node-port", fmt.Sprint(d.nodePort),
				"-gateway-port", fmt.Sprint(d.gatewayPort)}})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 3*stopTimeout)
		defer cancel()
		if err := subprocess.Stop(ctx, d.Process); err != nil {
			t.Error(err)
		}
	})
	d.awaitOutput(t, "Ctrl-C stops the demo")
	return d
}

func (d runningDemo) awaitOutput(t *testing.T, text string) {
	t.Helper()
	err := subprocess.Await(t.Context(), "the demo prints "+text, func(context.Context) error {
		if out := d.Tail(8 << 10); !strings.Contains(out, text) {
			return fmt.Errorf("it has printed %q", out)
		}
		return nil
	}, d.Process)
	if err != nil {
		t.Fatal(err)
	}
}

// paste runs a script of the README, and wants each line of output among what it prints.
func (d runningDemo) paste(t *testing.T, script, output string) {
	t.Helper()
	varying := regexp.MustCompile(`"version":"[^"]+"|\d\d:\d\d:\d\d`)
	plain := func(text string) string {
		return strings.Join(strings.Fields(varying.ReplaceAllString(text, "…")), " ")
	}
	script = strings.ReplaceAll(script, "localhost:8001", fmt.Sprint("localhost:", d.gatewayPort))
	shell := exec.CommandContext(t.Context(), "sh", "-ec", script)
	shell.Dir, shell.Env = d.dir, []string{"PATH=" + os.Getenv("PATH")} // no proxy, and no variable of Consul
	out, err := shell.CombinedOutput()
	for want := range strings.Lines(output) {
		if err != nil || !strings.Contains(plain(string(out)), plain(want)) {
			t.Fatalf("%s: %v, want success and %q in:\n%s", script, err, want, out)
		}
	}
}
