package released

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/process"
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
	flags := regexp.MustCompile(`(?m)^  (-[a-z0-9-]+)`)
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
	} {
		args := strings.Fields(line)
		cmd := exec.CommandContext(t.Context(), filepath.Join(dir, args[0]), args[1:]...)
		cmd.Dir = t.TempDir()
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		if strings.Contains(string(out), "unexpected argument") {
			continue // there may be such a command in a later version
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
	} {
		c.ringkv(t, t.TempDir(), line, line)
	}
}

// ringkv runs that program with args in workDir, and adds the result under the name line.
func (c *cluster) ringkv(t *testing.T, workDir, line, args string) {
	t.Helper()
	var cmd *exec.Cmd
	var out []byte
	run := func(ctx context.Context) (err error) {
		cmd = exec.CommandContext(ctx, filepath.Join(c.dir, "ringkv"), strings.Fields(args)...)
		cmd.Dir, cmd.Env = workDir, append(os.Environ(), "RINGKV_GATEWAY="+c.addrs["kvgateway"])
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
	if err := process.Await(t.Context(), "ringkv "+line+" succeeds", run); err != nil {
		t.Fatal(err)
	}
	c.add("ringkv "+line, fmt.Sprint("status=", cmd.ProcessState.ExitCode()))
	if line == "export" || strings.Contains(line, "-json") {
		c.documents("ringkv "+line, string(out))
	}
}
