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
	"ringkv/integration/load"
)

// A client that watches a folder sees one release or another, never a mixture.
func TestApplyAndUndoAreOneStep(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	run := c.commandRunner(t)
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
		run(0, "the keys will change atomically", "undo", "-yes", "-to", then, "app/")
		run(0, "up to date", "apply", "-delete", "-dry-run", first, "app/")
	}
}

func TestApplyKeyByKey(t *testing.T) {
	t.Parallel()
	run, dir := NewCluster(t, Options{Gateways: 1}).commandRunner(t), t.TempDir()
	for i := range 1100 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), make([]byte, i%3*1000), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run(0, "", "put", "app/old", "x")
	run(1, "add -key-by-key", "apply", "-yes", dir, "app/")
	run(1, "1100 keys would change", "apply", "-key-by-key", "-dry-run", dir, "app/")
	run(0, "1101 of 1101 keys changed", "apply", "-key-by-key", "-delete", "-yes", dir, "app/")
	run(0, "up to date", "apply", "-delete", "-dry-run", dir, "app/")
}

// commandRunner returns a function that runs ringkv at g1, and wants its exit status and a text in its output.
func (c *Cluster) commandRunner(t *testing.T) func(status int, says string, args ...string) {
	return func(status int, says string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), program("ringkv"), args...)
		cmd.Env = append(os.Environ(), "RINGKV_GATEWAY="+c.Address(t, "g1"))
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != status || !strings.Contains(string(out), says) {
			t.Fatalf("ringkv %q: %v, want %d and %q:\n%s", args, cmd.ProcessState, status, says, out)
		}
	}
}

// The leaders of a folder change. Then an operator undoes, applies and restores a setting in it.
func TestCommandsLeaveLocksAlone(t *testing.T) {
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 1})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	run, client := c.commandRunner(t), c.consulClient(t, "g1")
	kv := client.KV()
	acquire := func(key, value, behavior string) (session string) {
		t.Helper()
		session, _, err := client.Session().CreateNoChecks(
			&api.SessionEntry{Behavior: behavior, LockDelay: time.Millisecond}, nil)
		if err != nil {
			t.Fatal(err)
		}
		load.Eventually(t, patience, "a session acquires "+key, func() error {
			ok, _, err := kv.Acquire(&api.KVPair{Key: key, Value: []byte(value), Session: session}, nil)
			if !ok {
				return fmt.Errorf("it is refused (%v)", err)
			}
			return nil
		})
		return session
	}
	putKey(t, kv, "app/setting", "old")
	putKey(t, kv, "app/slots/.lock", "no holders")
	ending := []string{acquire("app/leader", "host-a", "release"), acquire("app/member", "host-a", "delete")}
	backups := t.TempDir()
	run(0, "left out keys that are deleted when their session ends: app/member", "backup", backups)
	run(0, "would make them permanent: app/member", "export")
	then := time.Now().Format(time.RFC3339Nano)

	for _, session := range ending {
		if _, err := client.Session().Destroy(session, nil); err != nil {
			t.Fatal(err)
		}
	}
	holders := map[string]string{"app/leader": acquire("app/leader", "host-b", "release"),
		"app/job": acquire("app/job", "host-b", "release")}
	putKey(t, kv, "app/slots/.lock", "two holders")
	load.Eventually(t, patience, "the key ends with its session", func() error {
		if pair, _, err := kv.Get("app/member", nil); pair != nil || err != nil {
			return fmt.Errorf("it is %v (%v)", pair, err)
		}
		return nil
	})
	files := t.TempDir()
	if err := os.WriteFile(filepath.Join(files, "setting"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		says string
		args []string
	}{
		{"leaving 4 keys alone", []string{"undo", "-yes", "-to", then, "app/"}},
		{"leaving 2 keys alone", []string{"apply", "-yes", "-delete", files, "app/"}},
		{"a lock: 2 keys, such as app/leader", []string{"restore", "-replace", backups}},
	} {
		putKey(t, kv, "app/setting", "new")
		run(0, tt.says, tt.args...)
		expectKey(t, kv, "app/setting", "old")
		expectKey(t, kv, "app/member", "")
		expectKey(t, kv, "app/slots/.lock", "two holders")
		for key, session := range holders {
			if pair, _, err := kv.Get(key, nil); pair == nil || pair.Session != session || string(pair.Value) != "host-b" {
				t.Fatalf("after %s, %s is %+v (%v)", tt.args[0], key, pair, err)
			}
		}
	}
	run(0, "up to date", "apply", "-dry-run", "-delete", files, "app/")

	// To ask for such a key is a failure, unless the flag says that it is meant.
	run(1, "a session holds its lock", "undo", "-yes", "-to", then, "app/leader")
	if err := os.WriteFile(filepath.Join(files, "leader"), []byte("nobody"), 0o600); err != nil {
		t.Fatal(err)
	}
	run(1, "a session holds its lock", "apply", "-yes", files, "app/")
	expectKey(t, kv, "app/leader", "host-b")
	run(0, "1 keys stored", "restore", "-replace", "-include-locked", "-only", "app/leader", backups)
	if pair, _, err := kv.Get("app/leader", nil); pair == nil || pair.Session != holders["app/leader"] ||
		string(pair.Value) != "host-a" {
		t.Errorf("after a restore with -include-locked, the lock is %+v (%v)", pair, err)
	}
	run(0, "2 of 2 keys changed", "apply", "-yes", "-delete", "-include-locked", files, "app/")
	expectKey(t, kv, "app/job", "")
	run(0, "1 of 1 key changed", "undo", "-yes", "-include-locked", "-to", then, "app/member")
	expectKey(t, kv, "app/member", "host-a")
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
