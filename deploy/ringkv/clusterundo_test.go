package main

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

	"ringkv/hashring/base/poll"
	"ringkv/integration/inprocess"
)

// Undo meets what clients do besides plain writes.
func TestUndoKnowsMoreThanValues(t *testing.T) {
	withCluster(t, inprocess.Options{}, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		undoATTL(c)
		undoAHeldLock(t, c)
		undoOddNames(c)
		undoBesideTransactions(t, c)
	})
}

func undoATTL(c testCluster) {
	c.gatewayKeys().put("ttl/k", "v")
	then := timeArgument()
	c.sendToGateway("PUT", "/v1/kv/ttl/k?ttl=1h", "v")
	c.expect(0, `"v" (until `, "log", "ttl/")
	c.expect(0, `"v" (no ttl)`, "diff", "-since", then, "ttl/")
	withTTL := timeArgument()
	c.expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "ttl/")
	c.expect(0, "no changes to ttl/ since", "diff", "-since", then, "ttl/")
	c.expect(0, "1 of 1 key changed", "undo", "-yes", "-to", withTTL, "ttl/")
	c.sendToGateway("PUT", "/v1/kv/ttl/k", "v")
	c.expect(0, `"v" (no ttl)`, "diff", "-since", withTTL, "ttl/")
}

func undoAHeldLock(t *testing.T, c testCluster) {
	then, dir, place := timeArgument(), t.TempDir(), t.TempDir()
	c.gatewayKeys().acquire("held/l", "v", api.SessionBehaviorRelease)
	list, file := c.sendToGateway("GET", "/v1/kv/held/?recurse", ""), filepath.Join(dir, "list")
	if err := os.WriteFile(file, []byte(list), 0o600); err != nil {
		t.Fatal(err)
	}
	c.expect(0, "no session's end will delete held/l", "import", file)
	c.expect(0, "whole", "backup", place)
	c.expect(0, "1 left alone", "restore", "-replace", "-only", "held/", place) // the locked key has the backup's value
	c.sendToGateway("PUT", "/v1/kv/held/l", "other")
	c.expect(1, "belongs to a lock", "restore", "-replace", "-only", "held/", place)
	c.expect(1, "belongs to a lock", "restore", "-replace", "-only", "held/l", place)
	c.expect(1, "ends the lock of held/l", "apply", "-dry-run", "-delete", "-include-locked", dir, "held/")
	c.expect(0, "ends the lock of held/l", "undo", "-yes", "-include-locked", "-to", then, "held/")
}

func undoOddNames(c testCluster) {
	value := strings.Repeat("v", 9000)
	keys := []string{"o/./b", "o/a\tb", "o/../c", "o//d", "o/e "}
	c.gatewayKeys().setAll(value, keys...)
	then := timeArgument()
	for _, flag := range []string{"-key-by-key=false", "-key-by-key"} {
		c.sendToGateway("DELETE", "/v1/kv/o/?recurse", "")
		c.expect(0, "5 of 5 keys changed", "undo", "-yes", flag, "-to", then, "o/")
	}
	for _, key := range keys {
		c.expect(0, "deleted", "rm", key)
		c.expect(0, "delete", "log", key)
		c.expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, key)
		c.expect(0, value, "get", key)
	}
	c.expect(0, "deleted", "rm", "o/./b")
	c.expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "o/./")
}

func undoBesideTransactions(t *testing.T, c testCluster) {
	kv, then := c.gatewayKeys(), timeArgument()
	for i := range 30 { // a log of several pages, and few keys to undo
		var keys []string
		for k := range 100 {
			keys = append(keys, fmt.Sprint("u/m", k))
		}
		kv.setAll(fmt.Sprint(i), keys...)
	}
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		for i := 0; i < 400 && ctx.Err() == nil; i++ {
			kv.setAll("v", fmt.Sprint("u/a", i), fmt.Sprint("u/z", i))
			poll.Pause(ctx, 10*time.Millisecond)
		}
	})
	c.expect(0, "the keys will change atomically", "undo", "-yes", "-to", then, "u/")
	stop()
	writing.Wait()
	left, _, err := kv.Keys("u/", "", nil)
	all := strings.Join(left, " ")
	if err != nil || strings.Count(all, "u/a") != strings.Count(all, "u/z") {
		t.Errorf("undo has taken back half of a transaction, and left %s (%v)", all, err)
	}
}
