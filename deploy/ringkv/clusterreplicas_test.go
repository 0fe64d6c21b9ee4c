package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

// TestFromOneReplicaToThree takes the steps of "Changing the number of replicas" in deploy/docs/details/backup.md.
func TestFromOneReplicaToThree(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		values := map[string]string{"a": "1", "app/b": "2", "app/db/c": "3"}
		for key, value := range values {
			c.expect(0, "", "put", key, value)
		}

		c.Start(t, "n2", "-replicas", "3")
		time.Sleep(2 * time.Second)
		if log := c.Log(t, "n2"); !strings.Contains(log, "Changing the number of replicas") {
			t.Errorf("the node with another -replicas doesn't name the way:\n%s", log)
		}
		c.expect(0, "n2 is left out, as it was started with -replicas 3", "status")

		place := t.TempDir()
		c.expect(0, "", "backup", place)
		for _, name := range []string{"g1", "n1", "n2"} {
			c.Stop(t, name)
		}
		for _, id := range c.Nodes() {
			if err := os.Rename(c.NodeData(id), c.NodeData(id)+".old"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"n1", "n2", "n3", "g1"} {
			c.Start(t, name, "-replicas", "3")
		}
		c.WaitWhole(t)
		c.expect(0, "All keys have three copies", "status")
		c.expect(0, "", "restore", place)

		c.Kill(t, "n1") // it had the only copy
		for key, want := range values {
			if got := c.expect(0, "", "get", key); got != want {
				t.Errorf("%s = %q, want %q", key, got, want)
			}
		}
	})
}
