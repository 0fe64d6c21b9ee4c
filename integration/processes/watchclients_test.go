//go:build integration && linux

package processes

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// The manual's client and ringkv watch catch up on what has changed while their gateway was down.
func TestWatchClientsResume(t *testing.T) {
	t.Parallel()
	tier.Need(t, tier.Installed("python3", "python3"))
	found := regexp.MustCompile("(?s)\n## A client that keeps a copy\n.*?```python\n(.*?)```").
		FindStringSubmatch(string(read(t, "../../deploy/docs/watch.md")))
	if found == nil || strings.Count(found[1], "\n") > 20 {
		t.Fatalf("the manual has no client of up to 20 lines: %q", found)
	}
	c := NewCluster(t, Options{Gateways: 2, Static: true})
	gateway := "http://" + c.Address(t, "g2")
	start := func(path string, args ...string) *subprocess.Process {
		t.Helper()
		p, err := subprocess.Start(subprocess.Command{Name: path, Path: path, Args: args,
			Log: filepath.Join(t.TempDir(), "log")})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Kill() }) // it may have exited
		return p
	}
	c.put(t, "app/goes", "1")
	c.put(t, "app/stays", "\xff")
	load.Eventually(t, patience, "the history reaches back far enough to resume a cursor", func() error {
		return subprocess.Ask(t.Context(), "GET", fmt.Sprint(gateway, "/at/", time.Now().Unix()-3, "/kv/app/goes"), "", nil)
	})
	python := start("python3", "-c", found[1], gateway+"/watch/app/")
	cli := start(program("ringkv"), "watch", "app/", "-gateway", gateway)
	awaitOutput(t, python, `[(b'app/goes', b'1'), (b'app/stays', b'\xff')]`)
	awaitOutput(t, cli, `app/stays  1 B "\xff"`)

	c.Kill(t, "g2")
	command(t, program("ringkv"), "rm", "app/goes", "-gateway", c.Address(t, "g1"))
	c.Start(t, "g2")
	awaitOutput(t, python, `[(b'app/stays', b'\xff')]`)
	awaitOutput(t, cli, "delete  app/goes") // after a reset there would be no such line

	c.Stop(t, "g2")
	c.put(t, "app/new", "2")
	c.Start(t, "g2")
	awaitOutput(t, python, `[(b'app/new', b'2'), (b'app/stays', b'\xff')]`)
	awaitOutput(t, cli, `app/new  "2"`)

	if err := cli.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	// Only ?key= can name this folder.
	piped := start("bash", "-o", "pipefail", "-c", `"$0" watch ../ -gateway "$1" | head -1`, program("ringkv"), gateway)
	refused := start("python3", "-c", found[1], gateway+"/watch/no-slash")
	for p, want := range map[*subprocess.Process]int{cli: 0, piped: 0, refused: 1} {
		if got := awaitExit(t, p); got != want {
			t.Errorf("%s exits with %d, want %d: %s", p.Name, got, want, p.Tail(1<<10))
		}
	}
}
