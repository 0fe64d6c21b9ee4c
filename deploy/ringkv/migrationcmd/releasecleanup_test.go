package migrationcmd

import (
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

func TestAReleaseLeavesNoValueOnTheNodes(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.Expect(0, "", "adopt", "-yes", "app/")
		c.Expect(0, "", "put", "app/password", "secret")
		c.Expect(0, "", "put", "own/a", "stays")
		c.Expect(0, "app/ is in Consul", "release", "-yes", "app/")
		if _, _, errs := c.Ringkv("release", "app/"); strings.Contains(errs, "terminal") {
			t.Errorf("a second release has something to do: %s", errs)
		}

		// An adoption that has failed leaves such a copy.
		copier := c.SkewedCoordinator(t, "s1", 0)
		_, _, err := copier.Change(record.AsCopy(t.Context()), "app/copy", func(record.Record) *record.Record {
			return &record.Record{Key: "app/copy", Value: []byte("secret")}
		})
		if err != nil {
			t.Fatal(err)
		}
		c.Expect(0, "old copies of 1 key", "release", "-dry-run", "app/")
		c.Expect(1, "nothing was deleted", "release", "app/")
		c.Expect(0, "old copies of 1 key", "release", "-yes", "app/")

		c.Stop(t, "n1")
		if out := c.Expect(0, "stays", "export", "-incomplete", "-data", c.NodeData("n1")); strings.Contains(out, "secret") {
			t.Errorf("the node still has a released value:\n%s", out)
		}
	})
}
