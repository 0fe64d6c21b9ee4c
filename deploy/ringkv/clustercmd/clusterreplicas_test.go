package clustercmd

import (
	"os"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// TestFromOneReplicaToThree follows the status through "Changing the number of replicas" in deploy/docs/operations.md.
func TestFromOneReplicaToThree(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		values := map[string]string{"a": "1", "app/b": "2", "app/db/c": "3"}
		for key, value := range values {
			c.Expect(0, "", "put", key, value)
		}
		start := func(id, replicas string) {
			c.Start(t, id, "-replicas", replicas)
			c.WaitWhole(t)
			time.Sleep(5 * time.Second)
		}

		start("n2", "15")
		c.Expect(0, "the raise from 1 to 15 replicas waits for more nodes: the cluster has 2", "status")
		c.Stop(t, "n2")
		start("n2", "3")
		start("n3", "3")
		c.Expect(0, "the raise from 1 to 3 replicas waits for n1, whose -replicas is still 1", "status")

		c.Stop(t, "n3") // its flag is lowered again before that of n1 is raised
		start("n3", "1")
		c.Stop(t, "n1")
		start("n1", "3")
		c.Expect(0, "To keep one copy, restart n1, n2 with -replicas 1", "status")

		c.Stop(t, "n3")
		start("n3", "3")
		c.WaitWhole(t)
		c.Expect(0, "All keys have three copies", "status")

		c.Stop(t, "n1")
		c.Start(t, "n1", "-replicas", "1")
		if err := c.AwaitExit(t, "n1"); err == nil || !strings.Contains(err.Error(), "start with -replicas 3") {
			t.Errorf("a node with the old number ends with %v", err)
		}
		for key, want := range values {
			if got := c.Expect(0, "", "get", key); got != want {
				t.Errorf("%s = %q, want %q", key, got, want)
			}
		}
	})
}

// TestFromThreeReplicasToOne takes the steps of "Lowering the number of replicas" in deploy/docs/backup.md.
func TestFromThreeReplicasToOne(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, NodeArgs: []string{"-bootstrap-expect", "1"}},
		func(t *testing.T, c clitest.Cluster) {
			c.Expect(0, "", "put", "a", "1")
			c.Start(t, "n2", "-replicas", "1")
			time.Sleep(2 * time.Second)
			if log := c.Log(t, "n2"); !strings.Contains(log, "Changing the number of replicas") {
				t.Errorf("the node with a lower -replicas doesn't name the way:\n%s", log)
			}
			c.Expect(1, "n2 is left out, as it was started with -replicas 1", "status")

			place := t.TempDir()
			c.Expect(0, "", "backup", place)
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
			for _, name := range []string{"n1", "n2", "g1"} {
				c.Start(t, name, "-replicas", "1")
			}
			c.WaitWhole(t)
			c.Expect(2, "ringkv restore PLACE", "status")
			c.Expect(0, "", "restore", place)
			c.Expect(0, "All keys have one copy", "status")
			c.Expect(0, "1", "get", "a")
		})
}
