package clustercmd

import (
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// The only node has lost its disk. What the status advises works, whichever ID the new node has.
func TestTheOnlyNodeIsReplaced(t *testing.T) {
	for _, id := range []string{"n1", "n2"} {
		t.Run(id, func(t *testing.T) {
			clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
				c.Expect(0, "", "put", "lost", "1")
				c.Kill(t, "n1")
				c.Wipe(t, "n1")
				c.Forget("n1")
				c.Start(t, id)
				time.Sleep(10 * time.Second)

				c.Expect(2, "`kvnode remove -yes -accept-loss n1`", "status")
				if out, err := c.Operate(t, id, "remove", "-yes", "-accept-loss", "n1"); err != nil {
					t.Fatalf("kvnode remove: %v\n%s", err, out)
				}
				c.WaitWhole(t)
				c.Expect(2, "`ringkv restore -open`", "status")
				c.Expect(0, "", "restore", "-open")
				c.Expect(0, "All keys have one copy", "status")
				c.Expect(0, "", "put", "new", "2")
				c.ExpectKeys(t, "g1", "", inprocess.Keys{"new": "2"})
			})
		})
	}
}
