package released

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/subprocess"
)

// targets adds the targets and variables of the Makefile. A list gets those that `make` prints.
func (f facts) targets(t *testing.T) {
	t.Helper()
	makefile, err := os.ReadFile(filepath.Join(*source, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^include (\S+)$`).FindAllSubmatch(makefile, -1) {
		included, err := os.ReadFile(filepath.Join(*source, string(m[1])))
		if err != nil {
			t.Fatal(err)
		}
		makefile = slices.Concat(makefile, included)
	}
	targets, variables := `(?m)^([a-z ]+):`, `\$\(([A-Z]+)\)`
	if *write != "" {
		targets, variables = `(?m)^([a-z]+):.* ## `, `(?m) ## .*?\b([A-Z]+)=`
	}
	for _, m := range regexp.MustCompile(targets).FindAllSubmatch(makefile, -1) {
		f.add("make", strings.Fields(string(m[1]))...)
	}
	for _, m := range regexp.MustCompile(variables).FindAllSubmatch(makefile, -1) {
		f.add("make", string(m[1])+"=")
	}
}

// commands adds the flags of the programs in dir, and how commands end that do nothing.
func (f facts) commands(t *testing.T, dir string) {
	t.Helper()
	flags := regexp.MustCompile(`(?m)^  (-[A-Za-z0-9-]+)`)
	for _, line := range []string{
		"kvnode -h", "kvgateway -h", "kvnode leave -h", "kvnode remove -h",
		"kvnode -nothing", "kvgateway -nothing", "kvnode -replicas 0", "kvgateway -replicas 0",
		"kvnode -addr 192.0.2.1:1 -nodes 192.0.2.1:1", "kvgateway -addr 192.0.2.1:1 -nodes h:1",
		"kvnode leave -addr 127.0.0.1:1", "kvnode remove -addr 127.0.0.1:1 n1", "kvnode remove",
		"kvnode -version", "kvgateway -version", "ringkv -version", "ringkv -h", "ringkv",
		"ringkv status -h", "ringkv where -h", "ringkv readers -h", "ringkv du -h", "ringkv export -h",
		"ringkv import -h", "ringkv log -h", "ringkv diff -h", "ringkv undo -h",
		"ringkv get -h", "ringkv put -h", "ringkv ls -h", "ringkv rm -h", "ringkv apply -h",
		"ringkv backup -h", "ringkv restore -h", "ringkv adopt -h", "ringkv release -h",
		"ringkv folders -h", "ringkv completion -h", "ringkv watch -h",
		"ringkv grep -h", "ringkv edit -h", "ringkv cp -h", "ringkv mv -h", "ringkv top -h",
		"ringkv version -h", "ringkv version", "ringkv help", "ringkv help get", "ringkv rollouts -h",
		"ringkv mirror -h", "ringkv promote -h", "kvnode stop-now -h", "ringkv finish -h",
		"ringkv erase -h", "ringkv erase",
	} {
		args := strings.Fields(line)
		cmd := exec.CommandContext(t.Context(), filepath.Join(dir, args[0]), args[1:]...)
		cmd.Dir = t.TempDir()
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		f.add(line, fmt.Sprint("status=", cmd.ProcessState.ExitCode()))
		if strings.HasSuffix(line, " -h") {
			for _, m := range flags.FindAllSubmatch(out, -1) {
				f.add(line, string(m[1]))
			}
		}
	}
}

// clientCommands adds the exit status and the JSON members of ringkv's commands against a gateway.
func (c *cluster) clientCommands(t *testing.T) {
	t.Helper()
	for _, line := range []string{
		"status", "status -json", "where large", "readers large", "du", "export", "import",
		"log large", "log -json large", "diff -since 0s large", "undo -yes -to 0s large",
		"top", "top -json", "version -json", "where -json large", "du -json", "export -json listed/",
		"get -json listed/a", "get -r -json listed/", "ls -json listed/", "ls -l -json listed/",
		"grep -json value listed/", "grep -l -json value listed/", "grep nothing listed/", "grep value nothing/",
	} {
		c.ringkv(t, t.TempDir(), line, line)
	}
	c.watchCommands(t)
}

// watchCommands adds the JSON members of a watch's first batch, and of the list of readers that has that watch.
func (c *cluster) watchCommands(t *testing.T) {
	t.Helper()
	const line = "watch -json listed/"
	watch := exec.CommandContext(t.Context(), filepath.Join(c.dir, "ringkv"), strings.Fields(line)...)
	watch.Env = append(os.Environ(), "RINGKV_GATEWAY="+c.addrs["kvgateway"])
	out, err := watch.StdoutPipe()
	if err == nil {
		err = watch.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); !strings.Contains(lines.Text(), `"cursor"`) && lines.Scan(); {
		c.documents("ringkv "+line, lines.Text())
	}
	c.await(t, "kvgateway", "GET /readers?key=listed/a", `"client"`)
	c.ringkv(t, t.TempDir(), "readers -json listed/a", "readers -json listed/a")
	if err := errors.Join(watch.Process.Signal(os.Interrupt), watch.Wait()); err != nil {
		t.Errorf("ringkv %s after Ctrl-C: %v, want exit status 0", line, err)
	}
}

// ringkv runs that program with args in workDir, and adds the result under the name line.
func (c *cluster) ringkv(t *testing.T, workDir, line, args string) {
	t.Helper()
	var cmd *exec.Cmd
	var out []byte
	run := func(ctx context.Context) (err error) {
		cmd = exec.CommandContext(ctx, filepath.Join(c.dir, "ringkv"), strings.Fields(args)...)
		cmd.Dir, cmd.Env = workDir, append(os.Environ(), "RINGKV_GATEWAY="+c.addrs["kvgateway"],
			"VISUAL=echo edited >")
		cmd.Stdin = strings.NewReader(`{"key":"imported","value":"v"}` + "\n")
		if out, err = cmd.Output(); cmd.ProcessState == nil {
			t.Fatal(err)
		}
		// Only status is retried: one late answer of a node makes it report a problem.
		if err != nil && strings.HasPrefix(line, "status") {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	if err := subprocess.Await(t.Context(), "ringkv "+line+" succeeds", run); err != nil {
		t.Fatal(err)
	}
	c.add("ringkv "+line, fmt.Sprint("status=", cmd.ProcessState.ExitCode()))
	if line == "export" || strings.Contains(line, "-json") {
		c.documents("ringkv "+line, string(out))
	}
}
