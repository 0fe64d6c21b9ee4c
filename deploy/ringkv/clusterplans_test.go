package main

import (
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

var migratingCluster = inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "m/"}}

func TestEachCommandWithAPlanHasADryRun(t *testing.T) {
	for _, c := range commands {
		if flags, _ := c.NewFlags(cli.Program{}); strings.Contains(c.JSON, "the plan") && flags.Lookup("dry-run") == nil {
			t.Errorf("%s lacks -dry-run", c.Name)
		}
	}
	clitest.WithCluster(t, migratingCluster, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(time.Minute)
		for _, key := range []string{"app/a", "app/b", "m/a"} {
			c.Expect(0, "", "put", key, "kept")
		}
		c.Expect(0, "2 keys would change", "undo", "-to", "10s", "-dry-run", "app/")
		c.Expect(0, `"dry_run":true`, "undo", "-to", "10s", "-dry-run", "-yes", "-json", "app/a")
		c.Expect(0, "kept", "get", "app/a")
		for _, move := range []string{"adopt", "release"} {
			c.Expect(0, "1 key: ", move, "-dry-run", "-q", "m/")
			c.Expect(0, `"keys":1`, move, "-dry-run", "-yes", "-json", "m/")
			c.Expect(0, "Requests waited", move, "-yes", "m/")
		}
	})
}

func TestAnEmptyFolderIsAFolder(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		c.Put("/v1/kv/app/new/", "", nil)
		c.Put("/v1/kv/app/x", "", []byte("1"))
		for _, command := range []string{"cp", "mv"} {
			c.Expect(1, "write app/new/ to put the key into it", command, "app/x", "app/new")
			c.Expect(1, "is a folder: add -r", command, "app/new", "app/y")
		}
		c.Expect(1, "It is a folder", "get", "app/new")
		c.Expect(1, "It is a folder", "rm", "app/new")
		c.Expect(0, "deleted", "rm", "app/new/")
	})
}

func TestRestoreAndUndoNameALeadingSlash(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(time.Minute)
		version := strings.Trim(c.Send("PUT", "/kv/app/x", "", []byte("1")).Get("ETag"), `"`)
		dir := t.TempDir()
		c.Expect(0, "", "backup", dir)
		c.Expect(1, "leading slash", "restore", "-only", "/app/", dir)
		c.Expect(1, "leading slash", "undo", "-change", version, "/app/")
	})
}

func TestAMoveOfAMistypedFolderWarns(t *testing.T) {
	clitest.WithCluster(t, migratingCluster, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "put", "m/web/a", "1")
		c.Expect(0, "neither store has a key in m/webb/", "release", "-yes", "m/webb/")
		if _, _, errs := c.Ringkv("release", "-yes", "m/web/"); strings.Contains(errs, "name right") {
			t.Errorf("a folder with keys gets a warning: %s", errs)
		}
		c.Expect(0, "", "adopt", "-yes", "m/")
		c.Expect(0, "ringkv has no key in m/webb/", "adopt", "-yes", "m/webb/")
	})
}
