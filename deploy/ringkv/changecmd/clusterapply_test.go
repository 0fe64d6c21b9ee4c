package changecmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// A client that watches a folder sees one release or another, never a mixture.
func TestApplyAndUndoAreOneStep(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Gateways: 2}, applyAndUndoReleases)
}

func applyAndUndoReleases(t *testing.T, c clitest.Cluster) {
	c.OutwaitSkew()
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
	c.Expect(0, "20 of 20 keys changed", "apply", "-yes", first, "app/")
	then := clitest.TimeArgument()

	ctx, stop := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	for _, gateway := range c.Gateways() {
		client := c.ConsulClient(t, c.Address(t, gateway))
		watching.Go(func() { watchReleases(ctx, t, client.KV(), files) })
	}
	for n := 1; n <= 5; n++ {
		next := release(n)
		c.Expect(1, "21 keys would change", "apply", "-delete", "-dry-run", next, "app/")
		c.Expect(0, "21 of 21 keys changed", "apply", "-delete", "-yes", next, "app/")
		c.Expect(0, "up to date", "apply", "-delete", "-dry-run", next, "app/")
		if n == 1 {
			time.Sleep(time.Second) // watchers may miss a release that lasts only milliseconds
		}
		c.Expect(0, "the keys will change atomically", "undo", "-yes", "-to", then, "app/")
		c.Expect(0, "up to date", "apply", "-delete", "-dry-run", first, "app/")
	}
}

func TestApplyKeyByKey(t *testing.T) {
	dir := t.TempDir()
	for i := range 1100 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), make([]byte, i%3*1000), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	clitest.WithCluster(t, inprocess.Options{}, func(_ *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "app/old", "x")
		c.Expect(1, "add -key-by-key", "apply", "-yes", dir, "app/")
		c.Expect(1, "1100 keys would change", "apply", "-key-by-key", "-dry-run", dir, "app/")
		c.Expect(0, "1101 of 1101 keys changed", "apply", "-key-by-key", "-delete", "-yes", dir, "app/")
		c.Expect(0, "up to date", "apply", "-delete", "-dry-run", dir, "app/")
	})
}

// The leaders of a folder change. Then an operator undoes, applies and restores a setting in it.
func TestCommandsLeaveLocksAlone(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{}, changeAroundLocks)
}

func changeAroundLocks(t *testing.T, c clitest.Cluster) {
	c.OutwaitSkew()
	kv, client := c.GatewayKeys(), c.ConsulClient(t, c.Address(t, "g1"))
	kv.Store("app/setting", "old")
	kv.Store("app/slots/.lock", "no holders")
	ending := []string{kv.Lock("app/leader", "host-a", "release"), kv.Lock("app/member", "host-a", "delete")}
	backups := t.TempDir()
	c.Expect(0, "left out keys that are deleted when their session ends: app/member", "backup", backups)
	c.Expect(0, "would make them permanent: app/member", "export")
	then := clitest.TimeArgument()

	for _, session := range ending {
		if _, err := client.Session().Destroy(session, nil); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(time.Second) // the gateway learns that the sessions have ended
	holders := map[string]string{"app/leader": kv.Lock("app/leader", "host-b", "release"),
		"app/job": kv.Lock("app/job", "host-b", "release")}
	kv.Store("app/slots/.lock", "two holders")
	kv.Expect("app/member", "")
	files := t.TempDir()
	if err := os.WriteFile(filepath.Join(files, "setting"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		status int
		says   string
		args   []string
	}{
		{0, "leaving 4 keys alone", []string{"undo", "-yes", "-to", then, "app/"}},
		{0, "leaving 2 keys alone", []string{"apply", "-yes", "-delete", files, "app/"}},
		{1, "a lock: 2 keys, such as app/leader", []string{"restore", "-replace", backups}},
	} {
		kv.Store("app/setting", "new")
		c.Expect(tt.status, tt.says, tt.args...)
		kv.Expect("app/setting", "old")
		kv.Expect("app/member", "")
		kv.Expect("app/slots/.lock", "two holders")
		for key, session := range holders {
			if pair, _, err := kv.Get(key, nil); pair == nil || pair.Session != session || string(pair.Value) != "host-b" {
				t.Fatalf("after %s, %s is %+v (%v)", tt.args[0], key, pair, err)
			}
		}
	}
	c.Expect(0, "up to date", "apply", "-dry-run", "-delete", files, "app/")

	// To ask for such a key is a failure, unless the flag says that it is meant.
	c.Expect(1, "a session holds its lock", "undo", "-yes", "-to", then, "app/leader")
	if err := os.WriteFile(filepath.Join(files, "leader"), []byte("nobody"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Expect(1, "a session holds its lock", "apply", "-yes", files, "app/")
	kv.Expect("app/leader", "host-b")
	c.Expect(0, "1 keys stored", "restore", "-replace", "-include-locked", "-only", "app/leader", backups)
	if pair, _, err := kv.Get("app/leader", nil); pair == nil || pair.Session != holders["app/leader"] ||
		string(pair.Value) != "host-a" {
		t.Errorf("after a restore with -include-locked, the lock is %+v (%v)", pair, err)
	}
	c.Expect(0, "2 of 2 keys changed", "apply", "-yes", "-delete", "-include-locked", files, "app/")
	kv.Expect("app/job", "")
	c.Expect(0, "1 of 1 key changed", "undo", "-yes", "-include-locked", "-to", then, "app/member")
	kv.Expect("app/member", "host-a")
}

// watchReleases wants each answer about app/ to have so many keys, all with the same value.
func watchReleases(ctx context.Context, t *testing.T, kv *api.KV, keys int) {
	seen := map[string]bool{}
	for query := new(api.QueryOptions).WithContext(ctx); ctx.Err() == nil; {
		pairs, meta, err := kv.List("app/", query)
		if err != nil {
			if ctx.Err() == nil {
				t.Errorf("a watcher fails: %v", err)
			}
			break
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
