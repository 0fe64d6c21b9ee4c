//go:build integration && linux

package processes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/past"
	"ringkv/hashring/poll"
	"ringkv/integration/tier"
)

// Undo meets what clients do besides plain writes. The parts share a cluster, whose history takes seconds to begin.
func TestUndoKnowsMoreThanValues(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 1})
	c.waitForPast(t, func(since time.Time) bool { return time.Since(since) > past.Skew })
	kv := c.consulClient(t, "g1").KV()
	now := func() string { return time.Now().Format(time.RFC3339Nano) }
	setAll := func(value string, keys ...string) error {
		var ops api.KVTxnOps
		for _, key := range keys {
			ops = append(ops, &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: []byte(value)})
		}
		ok, _, _, err := kv.Txn(ops, nil)
		if !ok {
			return fmt.Errorf("the transaction has failed: %w", err)
		}
		return nil
	}
	send := func(t *testing.T, method, path, body string) {
		t.Helper()
		if r := c.client.Do(t.Context(), method, c.Address(t, "g1"), path, &body); r.Status != 200 {
			t.Fatalf("%s %s = %v", method, path, r)
		}
	}

	t.Run("a ttl", func(t *testing.T) {
		run := c.commandRunner(t)
		putKey(t, kv, "ttl/k", "v")
		then := now()
		send(t, "PUT", "/v1/kv/ttl/k?ttl=1h", "v")
		run(0, `"v" (until `, "log", "ttl/")
		run(0, `"v" (no ttl)`, "diff", "-since", then, "ttl/")
		withTTL := now()
		run(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "ttl/")
		run(0, "is what it was then", "diff", "-since", then, "ttl/")
		run(0, "1 of 1 key changed", "undo", "-yes", "-to", withTTL, "ttl/")
		send(t, "PUT", "/v1/kv/ttl/k", "v")
		run(0, `"v" (no ttl)`, "diff", "-since", withTTL, "ttl/")
	})

	t.Run("a held lock", func(t *testing.T) {
		run, then, dir, place := c.commandRunner(t), now(), t.TempDir(), t.TempDir()
		send(t, "PUT", "/v1/kv/held/l?acquire="+newSession(t, c.Consul.Client, api.SessionBehaviorRelease), "v")
		list, file := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), "/v1/kv/held/?recurse", nil), filepath.Join(dir, "list")
		if err := os.WriteFile(file, []byte(list.Text), 0o600); err != nil {
			t.Fatal(err)
		}
		run(0, "no session's end will delete held/l", "import", file)
		run(0, "whole", "backup", place)
		run(0, "belongs to a lock", "restore", "-replace", "-only", "held/", place)
		run(1, "belongs to a lock", "restore", "-replace", "-only", "held/l", place)
		run(1, "ends the lock of held/l", "apply", "-dry-run", "-delete", "-include-locked", dir, "held/")
		run(0, "ends the lock of held/l", "undo", "-yes", "-include-locked", "-to", then, "held/")
	})

	t.Run("odd names", func(t *testing.T) {
		run, value := c.commandRunner(t), strings.Repeat("v", 2000)
		keys := []string{"o/./b", "o/a\tb", "o/../c", "o//d", "o/e "}
		if err := setAll(value, keys...); err != nil {
			t.Fatal(err)
		}
		then := now()
		for _, flag := range []string{"-key-by-key=false", "-key-by-key"} {
			send(t, "DELETE", "/v1/kv/o/?recurse", "")
			run(0, "5 of 5 keys changed", "undo", "-yes", flag, "-to", then, "o/")
		}
		for _, key := range keys {
			run(0, "deleted", "rm", key)
			run(0, "delete", "log", key)
			run(0, "1 of 1 key changed", "undo", "-yes", "-to", then, key)
			run(0, value, "get", key)
		}
		run(0, "deleted", "rm", "o/./b")
		run(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "o/./")
	})

	t.Run("transactions", func(t *testing.T) {
		then := now()
		for i := range 30 { // a log of several pages, and few keys to undo
			var keys []string
			for k := range 100 {
				keys = append(keys, fmt.Sprint("u/m", k))
			}
			if err := setAll(fmt.Sprint(i), keys...); err != nil {
				t.Fatal(err)
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		var writing sync.WaitGroup
		defer writing.Wait()
		defer stop()
		writing.Go(func() {
			for i := 0; i < 400 && ctx.Err() == nil; i++ {
				_ = setAll("v", fmt.Sprint("u/a", i), fmt.Sprint("u/z", i)) // a failure changes neither key
				poll.Pause(ctx, 10*time.Millisecond)
			}
		})
		c.commandRunner(t)(0, "the keys will change atomically", "undo", "-yes", "-to", then, "u/")
		stop()
		writing.Wait()
		left, _, err := kv.Keys("u/", "", nil)
		all := strings.Join(left, " ")
		if err != nil || strings.Count(all, "u/a") != strings.Count(all, "u/z") {
			t.Errorf("undo has taken back half of a transaction, and left %s (%v)", all, err)
		}
	})
}
