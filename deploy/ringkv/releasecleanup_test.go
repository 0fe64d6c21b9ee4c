package main

import (
	"strings"
	"testing"

	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

func TestAReleaseLeavesNoValueOnTheNodes(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}
	withCluster(t, o, func(t *testing.T, c testCluster) {
		c.expect(0, "", "adopt", "-yes", "app/")
		c.expect(0, "", "put", "app/password", "secret")
		c.expect(0, "", "put", "own/a", "stays")
		c.expect(0, "app/ is in Consul", "release", "-yes", "app/")
		if _, _, errs := c.ringkv("release", "app/"); strings.Contains(errs, "terminal") {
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
		c.expect(0, "old copies of 1 key", "release", "-dry-run", "app/")
		c.expect(1, "nothing was deleted", "release", "app/")
		c.expect(0, "old copies of 1 key", "release", "-yes", "app/")

		c.Stop(t, "n1")
		if out := c.expect(0, "stays", "export", "-incomplete", "-data", c.NodeData("n1")); strings.Contains(out, "secret") {
			t.Errorf("the node still has a released value:\n%s", out)
		}
	})
}
