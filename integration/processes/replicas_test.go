//go:build integration && linux

package processes

import (
	"errors"
	"os"
	"strings"
	"testing"

	"ringkv/integration/load"
	"ringkv/integration/tier"
)

// TestFromOneReplicaToThree takes the steps of "Changing the number of replicas" in deploy/docs/details/backup.md.
func TestFromOneReplicaToThree(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1})
	run := func(args ...string) string {
		t.Helper()
		out, err := c.ringkv(t, "g1", args...)
		if err != nil {
			t.Fatalf("ringkv %q: %v: %s", args, err, out)
		}
		return out
	}
	values := map[string]string{"a": "1", "app/b": "2", "app/db/c": "3"}
	for key, value := range values {
		run("put", key, value)
	}

	c.options.Replicas = 3
	c.Start(t, "n2")
	load.Eventually(t, patience, "the node with another -replicas names the way", func() error {
		if log := c.process(t, "n2").Tail(64 << 10); !strings.Contains(log, "Changing the number of replicas") {
			return errors.New(log)
		}
		return nil
	})
	c.awaitStatusText(t, "g1", "n2 is left out, as it was started with -replicas 3")

	place := t.TempDir()
	run("backup", place)
	for _, name := range []string{"g1", "n1", "n2"} {
		c.Stop(t, name)
	}
	for _, id := range c.Nodes() {
		if err := os.Rename(c.NodeData(id), c.NodeData(id)+".old"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Consul.Client.KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
		t.Fatal(err)
	}
	clear(c.programs) // the next start takes the new -replicas
	for _, name := range []string{"n1", "n2", "n3", "g1"} {
		c.Start(t, name)
	}
	c.awaitStatusText(t, "g1", "All keys have three copies")
	run("restore", place)

	c.Kill(t, "n1") // it had the only copy
	for key, want := range values {
		if got := run("get", key); got != want {
			t.Errorf("%s = %q, want %q", key, got, want)
		}
	}
}
