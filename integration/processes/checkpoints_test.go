//go:build integration && linux

package processes

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// nextStep returns the body of a request that replaces this version of app/'s checkpoint, and creates some keys.
func nextStep(version string, keys ...string) string {
	value := fmt.Sprintf(`{"format":1,"folder":"app/","version":%q}`, version)
	body := fmt.Sprintf(`{"keys":[{"key":%q,"version":%q,"value":%q}`, checkpoint.Key("app/"), version, value)
	for _, key := range keys {
		body += fmt.Sprintf(`,{"key":%q,"value":"v"}`, key)
	}
	return body + "]}"
}

func (c *Cluster) expectCheckpoint(t *testing.T, version string) {
	t.Helper()
	if list := c.awaitOK(t, "GET", "g1", "/mirrors", "").Text; !strings.Contains(list, version) {
		t.Errorf("the mirrors are %s, want the version %s", list, version)
	}
}

// Gateways and nodes keep a checkpoint from their clients, and so do the commands that work on all keys.
func TestACheckpointIsHiddenFromClientsAndCommands(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2})
	var before string
	load.Eventually(t, patience, "history has begun", func() error {
		before = c.awaitOK(t, "PUT", "g1", "/kv/other", "v").Version
		_, err := c.ringkv(t, "g1", "get", "-at", before, "other")
		return err
	})
	version := c.awaitOK(t, "POST", "g1", "/mirrors/app/", firstStep("app/", "")).Version
	version = c.awaitOK(t, "POST", "g1", "/mirrors/app/", nextStep(version, "app/a")).Version
	version = c.awaitOK(t, "POST", "g1", "/mirrors/app/", nextStep(version)).Version
	c.expectCheckpoint(t, version)

	for _, name := range []string{"g2", "n1"} {
		r := c.client.Do(t.Context(), "DELETE", c.Address(t, name), "/kv/"+checkpoint.Key("app/"), nil)
		if r.Status != http.StatusForbidden {
			t.Errorf("deleting the checkpoint at %s gets %v", name, r)
		}
		keys := c.awaitOK(t, "GET", name, "/export", "").Text
		if !strings.Contains(keys, "app/a") || strings.Contains(keys, checkpoint.Prefix) {
			t.Errorf("%s exports %s", name, keys)
		}
	}

	place := filepath.Join(t.TempDir(), "backups")
	run := func(says string, args ...string) {
		t.Helper()
		if out, err := c.ringkv(t, "g1", args...); err != nil || !strings.Contains(out, says) {
			t.Fatalf("ringkv %q prints %q, want %q: %v", args, out, says, err)
		}
	}
	run("2 keys", "backup", place)
	version = c.awaitOK(t, "POST", "g1", "/mirrors/app/", nextStep(version)).Version
	run("app/a", "undo", "-all", "-yes", "-to", before)
	c.expectCheckpoint(t, version)
	run("", "restore", "-replace", place)
	c.holds(t, "app/a", "v")
	c.expectCheckpoint(t, version)
}

func TestAFullDiskHoldsAMirrorBack(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	dir := mountTmpfs(t, "16m")
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Data: func(id string) string { return filepath.Join(dir, id) }})
	version := c.awaitOK(t, "POST", "g1", "/mirrors/app/", firstStep("app/", "")).Version
	fill(t, dir)
	load.Eventually(t, patience, "the node takes no new values", func() error {
		r := c.client.Put(t.Context(), c.Address(t, "g1"), "ballast", strings.Repeat("v", 256<<10))
		if !strings.Contains(r.Text, "n1 has a full disk") {
			return fmt.Errorf("a write gets %v", r)
		}
		return nil
	})
	step := nextStep(version, "app/a")
	load.Eventually(t, patience, "the step is refused for the full disk", func() error {
		r := c.client.Do(t.Context(), "POST", c.Address(t, "g1"), "/mirrors/app/", &step)
		if r.Status != http.StatusServiceUnavailable || r.Outcome != "none" || !strings.Contains(r.Text, "full disk") {
			return fmt.Errorf("it gets %v", r)
		}
		return nil
	})
	c.expectCheckpoint(t, version)
	command(t, "mount", "-o", "remount,size=128m", dir)
	c.expectCheckpoint(t, c.awaitOK(t, "POST", "g1", "/mirrors/app/", step).Version)
}
