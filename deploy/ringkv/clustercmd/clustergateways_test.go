package clustercmd

import (
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestTheStatusNamesAKilledGateway(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, Gateways: 3}, func(t *testing.T, c clitest.Cluster) {
		time.Sleep(20 * time.Second)
		if out := c.Expect(0, "Gateways: g1-8001 (up), g2-8001 (up), g3-8001 (up).", "status"); strings.Contains(out, "is down") {
			t.Errorf("the status is\n%s", out)
		}
		c.Kill(t, "g2")
		c.Stop(t, "g3")
		time.Sleep(time.Minute)
		c.Expect(0, "Gateways: g2-8001 (down), g1-8001 (up).", "status")
		c.Expect(0, "a gateway is down, or fails a check: g2-8001 at", "status")
	})
}

func TestTheStatusLeadsFromTheLossOfAllDisksToARestore(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 3, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		nodes := []string{"n1", "n2", "n3"}
		c.Put("/kv/app/a", "", []byte("1"))
		c.Expect(0, "", "backup", t.TempDir())
		c.Expect(0, "Last backup:", "status")
		c.Kill(t, nodes...)
		time.Sleep(time.Minute)
		out := c.Expect(2, "Disaster recovery", "status")
		if strings.Contains(out, "restart that gateway") {
			t.Errorf("the status blames a gateway for the loss of the nodes:\n%s", out)
		}
		if strings.Contains(out, "Last backup") || strings.Contains(out, "kvnode remove") ||
			!strings.Contains(out, "last backup is unknown") {
			t.Errorf("without any node, the status is\n%s", out)
		}

		for _, id := range nodes { // before the old placement is deleted
			c.Wipe(t, id)
			c.Start(t, id)
		}
		time.Sleep(time.Minute)
		c.Expect(2, "Disaster recovery", "status")
		if _, err := c.ConsulClient(t, inprocess.ConsulAddress).KV().Delete("ringkv/ringkv-node/placement", nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.Stop(t, "g1")
		c.Start(t, "g1")
		time.Sleep(time.Minute)
		c.Expect(2, "stop all nodes, empty their data directories again", "status")
	})
}
