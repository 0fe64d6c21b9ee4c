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

// The example of package client works in another module, in both ways that api.md describes.
func TestClientExampleInAnotherModule(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	example := string(read(t, root+"/gateway/client/example/main.go"))
	if _, main, _ := strings.Cut(example, "func main"); strings.Count(example, "\n") > 30 ||
		!strings.Contains(string(read(t, root+"/deploy/docs/api.md")), main) {
		t.Error("the example has more than 30 lines, or api.md shows another one")
	}
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1})
	for way, setup := range map[string]string{
		"replace": `go mod edit -require ringkv@v0.0.0 -replace ringkv="$0"`,
		"copy": `mkdir client; cp "$0"/gateway/client/*.go client; sed -i s,ringkv/gateway,app, main.go
			go mod edit -go 1.22`,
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
