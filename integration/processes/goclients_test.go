//go:build integration && linux

package processes

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// A client that oapi-codegen makes from openapi.yaml can call each operation. ../clients/generated has the calls.
func TestGeneratedClient(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, GatewayEnv: []string{"RINGKV_FROM_CONSUL=old/"}})
	addr := c.Address(t, "g1")
	load.Eventually(t, patience, "the history covers new writes", func() error {
		version := c.awaitOK(t, "PUT", "g1", "/kv/app/sub/b", "1").Version
		if r := c.client.Do(t.Context(), "GET", addr, "/at/"+version+"/export", nil); r.Status != http.StatusOK {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	calls := exec.CommandContext(t.Context(), program("generated-client"), "http://"+addr)
	if out, err := calls.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// The example of package client works in another module, in both ways that go.md describes.
func TestClientExampleInAnotherModule(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1})
	for way, setup := range map[string]string{
		"replace": `go mod edit -require ringkv@v0.0.0 -replace ringkv="$0"`,
		"copy": `mkdir client; cp "$0"/gateway/client/*.go client; rm client/*_test.go
			sed -i s,ringkv/gateway,app, main.go; go mod tidy`,
	} {
		build := exec.CommandContext(t.Context(), "sh", "-ec",
			`go mod init app; cp "$0"/gateway/client/example/main.go .; `+setup+"; go build -ldflags '-s -w'", root)
		build.Dir, build.Env = t.TempDir(), append(os.Environ(), "GOPROXY=off")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", way, err, out)
		}
		c.awaitOK(t, "PUT", "g1", "/kv/app/hosts", "db0;")
		await := startExample(t, filepath.Join(build.Dir, "app"), c.Address(t, "g1"))
		await(`read "db0;"`)
		await(`hosts: "db0;db1;"`)
		c.Kill(t, "g1")
		c.awaitOK(t, "PUT", "n1", "/kv/app/hosts", "db2;")
		c.Start(t, "g1")
		await(`hosts: "db2;"`)
	}
}

// The code of the guide compiles in another module, and its test passes there.
func TestGoGuideInAnotherModule(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	source := `package app
		import ("context"; "errors"; "log"; "strconv"; "strings"; "testing"; "time"
			"ringkv/gateway/client"; "ringkv/integration/ringkvtest")
		`
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(read(t, "../../deploy/docs/go.md"), -1) {
		source += string(block[1])
	}
	dir := newOutsideModule(t, "app_test.go", []byte(source))
	if out := goIn(t, dir, "test", "-v", "-vet=off"); !strings.Contains(out, "--- PASS: TestEnqueue") {
		t.Errorf("the test of the guide has not run:\n%s", out)
	}
}

// newOutsideModule returns the directory of a module that has one file, and imports this checkout.
func newOutsideModule(t *testing.T, file string, source []byte) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, file), source, 0o600); err != nil {
		t.Fatal(err)
	}
	command(t, "cp", root+"/go.mod", root+"/go.sum", dir) // go mod tidy would find these requirements, but needs a proxy
	goIn(t, dir, "mod", "edit", "-module", "app", "-require", "ringkv@v0.0.0", "-replace", "ringkv="+root)
	return dir
}

// goIn runs the go command in a directory, and returns its output.
func goIn(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOPROXY=off")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// startExample runs a program until the test ends. await checks the next line of its log.
func startExample(t *testing.T, path, gateway string) (await func(text string)) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	cmd := exec.CommandContext(ctx, path)
	cmd.Env = []string{"RINGKV_GATEWAY=" + gateway}
	t.Cleanup(func() { cancel(); cmd.Wait() })
	log, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(log)
	return func(text string) {
		t.Helper()
		if !lines.Scan() || !strings.Contains(lines.Text(), text) {
			t.Fatalf("the example logs %q, want %s", lines.Text(), text)
		}
	}
}
