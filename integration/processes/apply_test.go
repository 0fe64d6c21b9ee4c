//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/past"
)

// A client that watches a folder sees one release or another, never a mixture.
func TestApplyAndUndoAreOneStep(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	run := func(status int, says string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), program("ringkv"), args...)
		cmd.Env = append(os.Environ(), "RINGKV_GATEWAY="+c.Address(t, "g1"))
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(out), says) {
			t.Fatalf("ringkv %q: %v, want %d and %q:\n%s", args, cmd.ProcessState, status, says, out)
		}
	}
	const files = 20
	release := func(n int) string { // each has a file of its own, too
		dir := t.TempDir()
		for i := range files {
			name := fmt.Sprint("key", i)
			if i == 0 {
				name = fmt.Sprint("only", n)
			}
			if err := os.WriteFile(filepath.Join(dir, name), fmt.Append(nil, n), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	first := release(0)
	run(0, "20 of 20 keys changed", "apply", "-yes", first, "app/")
	then := time.Now().Format(time.RFC3339Nano)

	ctx, stop := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	for _, gateway := range c.Gateways() {
		client, err := api.NewClient(&api.Config{Address: c.Address(t, gateway)})
		if err != nil {
			t.Fatal(err)
		}
		watching.Go(func() { watchReleases(ctx, t, client.KV(), files) })
	}
	for n := 1; n <= 5; n++ {
		next := release(n)
		run(1, "21 keys would change", "apply", "-delete", "-dry-run", next, "app/")
		run(0, "21 of 21 keys changed", "apply", "-delete", "-yes", next, "app/")
		run(0, "up to date", "apply", "-delete", "-dry-run", next, "app/")
		run(0, "this will be one step", "undo", "-yes", "-to", then, "app/")
		run(0, "up to date", "apply", "-delete", "-dry-run", first, "app/")
	}
}

// watchReleases wants each answer about app/ to have so many keys, all with the same value.
func watchReleases(ctx context.Context, t *testing.T, kv *api.KV, keys int) {
	seen := map[string]bool{}
	for query := new(api.QueryOptions).WithContext(ctx); ctx.Err() == nil; {
		pairs, meta, err := kv.List("app/", query)
		if err != nil {
			continue
		}
		query.WaitIndex = meta.LastIndex
		values := map[string]int{}
		for _, p := range pairs {
			values[string(p.Value)]++
			seen[string(p.Value)] = true
		}
		if len(values) != 1 || len(pairs) != keys {
			t.Errorf("a watcher sees a mixture, with so many keys of each release: %v", values)
		}
	}
	if len(seen) < 2 {
		t.Errorf("a watcher has only seen the releases %v", seen)
	}
}
