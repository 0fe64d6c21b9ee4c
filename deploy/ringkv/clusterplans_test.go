package main

import (
	"strings"
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

var migratingCluster = inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "m/"}}

func TestEachCommandWithAPlanHasADryRun(t *testing.T) {
	for _, c := range commands {
		if flags, _, _ := c.newFlags(); strings.Contains(c.json, "the plan") && flags.Lookup("dry-run") == nil {
			t.Errorf("%s lacks -dry-run", c.name)
		}
	}
	withCluster(t, migratingCluster, func(t *testing.T, c testCluster) {
		time.Sleep(time.Minute)
		for _, key := range []string{"app/a", "app/b", "m/a"} {
			c.expect(0, "", "put", key, "kept")
		}
		c.expect(0, "2 keys would change", "undo", "-to", "10s", "-dry-run", "app/")
		c.expect(0, `"dry_run":true`, "undo", "-to", "10s", "-dry-run", "-yes", "-json", "app/a")
		c.expect(0, "kept", "get", "app/a")
		for _, move := range []string{"adopt", "release"} {
			c.expect(0, "1 key: ", move, "-dry-run", "-q", "m/")
			c.expect(0, `"keys":1`, move, "-dry-run", "-yes", "-json", "m/")
			c.expect(0, "Requests waited", move, "-yes", "m/")
		}
	})
}

func TestAnEmptyFolderIsAFolder(t *testing.T) {
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		c.put("/v1/kv/app/new/", "", nil)
		c.put("/v1/kv/app/x", "", []byte("1"))
		for _, command := range []string{"cp", "mv"} {
			c.expect(1, "write app/new/ to put the key into it", command, "app/x", "app/new")
			c.expect(1, "is a folder: add -r", command, "app/new", "app/y")
		}
		c.expect(1, "It is a folder", "get", "app/new")
		c.expect(1, "It is a folder", "rm", "app/new")
		c.expect(0, "deleted", "rm", "app/new/")
	})
}

func TestRestoreAndUndoNameALeadingSlash(t *testing.T) {
	withCluster(t, smallCluster, func(t *testing.T, c testCluster) {
		time.Sleep(time.Minute)
		version := strings.Trim(c.send("PUT", "/kv/app/x", "", []byte("1")).Get("ETag"), `"`)
		dir := t.TempDir()
		c.expect(0, "", "backup", dir)
		c.expect(1, "leading slash", "restore", "-only", "/app/", dir)
		c.expect(1, "leading slash", "undo", "-change", version, "/app/")
	})
}

func TestAMoveOfAMistypedFolderWarns(t *testing.T) {
	withCluster(t, migratingCluster, func(t *testing.T, c testCluster) {
		c.expect(0, "", "put", "m/web/a", "1")
		c.expect(0, "neither store has a key in m/webb/", "release", "-yes", "m/webb/")
		if _, _, errs := c.ringkv("release", "-yes", "m/web/"); strings.Contains(errs, "name right") {
			t.Errorf("a folder with keys gets a warning: %s", errs)
		}
		c.expect(0, "", "adopt", "-yes", "m/")
		c.expect(0, "ringkv has no key in m/webb/", "adopt", "-yes", "m/webb/")
	})
}
