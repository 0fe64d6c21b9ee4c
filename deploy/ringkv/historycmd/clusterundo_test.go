package historycmd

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

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/base/poll"
	"ringkv/integration/inprocess"
)

// Undo meets what clients do besides plain writes.
func TestUndoKnowsMoreThanValues(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		undoATTL(c)
		undoAHeldLock(t, c)
		undoOddNames(c)
		undoBesideTransactions(t, c)
	})
}

func undoATTL(c clitest.Cluster) {
	c.GatewayKeys().Store("ttl/k", "v")
	then := clitest.TimeArgument()
	c.SendToGateway("PUT", "/v1/kv/ttl/k?ttl=1h", "v")
	c.Expect(0, `"v" (until `, "log", "ttl/")
	c.Expect(0, `"v" (no ttl)`, "diff", "-since", then, "ttl/")
	withTTL := clitest.TimeArgument()
	c.Expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "ttl/")
	c.Expect(0, "no changes to ttl/ since", "diff", "-since", then, "ttl/")
	c.Expect(0, "1 of 1 key changed", "undo", "-yes", "-to", withTTL, "ttl/")
	c.SendToGateway("PUT", "/v1/kv/ttl/k", "v")
	c.Expect(0, `"v" (no ttl)`, "diff", "-since", withTTL, "ttl/")
}

func undoAHeldLock(t *testing.T, c clitest.Cluster) {
	then, dir, place := clitest.TimeArgument(), t.TempDir(), t.TempDir()
	c.GatewayKeys().Lock("held/l", "v", api.SessionBehaviorRelease)
	list, file := c.SendToGateway("GET", "/v1/kv/held/?recurse", ""), filepath.Join(dir, "list")
	if err := os.WriteFile(file, []byte(list), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Expect(0, "no session's end will delete held/l", "import", file)
	c.Expect(0, "whole", "backup", place)
	c.Expect(0, "1 left alone", "restore", "-replace", "-only", "held/", place) // the locked key has the backup's value
	c.SendToGateway("PUT", "/v1/kv/held/l", "other")
	c.Expect(1, "belongs to a lock", "restore", "-replace", "-only", "held/", place)
	c.Expect(1, "belongs to a lock", "restore", "-replace", "-only", "held/l", place)
	c.Expect(1, "ends the lock of held/l", "apply", "-dry-run", "-delete", "-include-locked", dir, "held/")
	c.Expect(0, "ends the lock of held/l", "undo", "-yes", "-include-locked", "-to", then, "held/")
}

func undoOddNames(c clitest.Cluster) {
	value := strings.Repeat("v", 9000)
	keys := []string{"o/./b", "o/a\tb", "o/../c", "o//d", "o/e "}
	c.GatewayKeys().SetAll(value, keys...)
	then := clitest.TimeArgument()
	for _, flag := range []string{"-key-by-key=false", "-key-by-key"} {
		c.SendToGateway("DELETE", "/v1/kv/o/?recurse", "")
		c.Expect(0, "5 of 5 keys changed", "undo", "-yes", flag, "-to", then, "o/")
	}
	for _, key := range keys {
		c.Expect(0, "deleted", "rm", key)
		c.Expect(0, "delete", "log", key)
		c.Expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, key)
		c.Expect(0, value, "get", key)
	}
	c.Expect(0, "deleted", "rm", "o/./b")
	c.Expect(0, "1 of 1 key changed", "undo", "-yes", "-to", then, "o/./")
}

func undoBesideTransactions(t *testing.T, c clitest.Cluster) {
	kv, then := c.GatewayKeys(), clitest.TimeArgument()
	for i := range 30 { // a log of several pages, and few keys to undo
		var keys []string
		for k := range 100 {
			keys = append(keys, fmt.Sprint("u/m", k))
		}
		kv.SetAll(fmt.Sprint(i), keys...)
	}
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	writing.Go(func() {
		for i := 0; i < 400 && ctx.Err() == nil; i++ {
			kv.SetAll("v", fmt.Sprint("u/a", i), fmt.Sprint("u/z", i))
			poll.Pause(ctx, 10*time.Millisecond)
		}
	})
	c.Expect(0, "the keys will change atomically", "undo", "-yes", "-to", then, "u/")
	stop()
	writing.Wait()
	left, _, err := kv.Keys("u/", "", nil)
	all := strings.Join(left, " ")
	if err != nil || strings.Count(all, "u/a") != strings.Count(all, "u/z") {
		t.Errorf("undo has taken back half of a transaction, and left %s (%v)", all, err)
	}
}
