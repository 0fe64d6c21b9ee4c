//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"ringkv/hashring"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// awaitBackfills waits until each node is in sync, as the manual has automation do. That includes its backfill.
func (c *sizedCluster) awaitBackfills(t *testing.T) {
	t.Helper()
	c.WaitWhole(t)
	for _, id := range c.Nodes() {
		c.awaitOK(t, "GET", id, "/in-sync", "")
	}
}

// awaitAllSlots waits until some nodes are replicas of nearly all slots, and the rebalance has ended.
func (c *sizedCluster) awaitAllSlots(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		load.Eventually(t, patience, id+" has nearly all slots", func() error {
			var status struct {
				Owned int `json:"slots_owned"`
			}
			err := c.client.Ask(t, c.Address(t, id), "/status", &status)
			if err == nil && status.Owned < hashring.Slots*9/10 {
				err = fmt.Errorf("it has %d", status.Owned)
			}
			return err
		})
	}
	c.awaitBackfills(t)
}

// replaceDisks gives one node after another an empty disk.
func (c *sizedCluster) replaceDisks(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		c.Kill(t, id)
		c.Wipe(t, id)
		c.Start(t, id)
		c.awaitBackfills(t)
	}
}

// decommission runs kvnode leave for one node after another.
func (c *sizedCluster) decommission(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if out, err := c.Operate(t, id, "leave"); err != nil {
			t.Fatalf("kvnode leave on %s: %v\n%s", id, err, out)
		}
		c.AwaitExit(t, id)
		c.Forget(id)
	}
	c.awaitBackfills(t)
}

// restartWith restarts a node with further flags.
func (c *sizedCluster) restartWith(t *testing.T, id string, flags ...string) {
	t.Helper()
	c.Stop(t, id)
	command := c.programs[id]
	command.Args = slices.Concat(command.Args, flags)
	c.programs[id] = command
	c.Start(t, id)
	c.awaitOK(t, "GET", id, "/in-sync", "")
}

// killDuringBackfill replaces a node's disk, and kills the node once it has begun to store history.
func (c *sizedCluster) killDuringBackfill(t *testing.T, id string) {
	t.Helper()
	c.Kill(t, id)
	c.Wipe(t, id)
	c.Start(t, id)
	load.Eventually(t, patience, id+" backfills", func() error {
		names, err := filepath.Glob(filepath.Join(c.NodeData(id), "past-*-00000000-*"))
		if len(names) == 0 {
			return errors.Join(err, os.ErrNotExist)
		}
		return nil
	})
	c.Kill(t, id)
	c.Start(t, id)
	c.awaitBackfills(t)
}

// After an accident, the nodes change in each way that operations.md describes. The old values are larger than the tenth
// of the disk that history has on a node which has never seen those keys.
func TestAnAccidentCanBeUndoneAfterTheNodesHaveChanged(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	replaceAllDisks := func(c *sizedCluster, t *testing.T) { c.replaceDisks(t, "n1", "n2", "n3", "n1", "n2") }
	for name, s := range map[string]undoScenario{
		"a chain of new disks": {changeNodes: replaceAllDisks, restart: true},
		"an overwrite":         {changeNodes: replaceAllDisks, accident: importWrongValues, undoMayEvict: true},
		"kills during backfills": {changeNodes: func(c *sizedCluster, t *testing.T) {
			for _, id := range c.Nodes() {
				c.killDuringBackfill(t, id)
			}
		}},
		"new nodes": {changeNodes: func(c *sizedCluster, t *testing.T) {
			for _, id := range []string{"n4", "n5", "n6"} {
				c.Start(t, id)
			}
			c.awaitBackfills(t)
			c.decommission(t, "n1", "n2", "n3")
		}},
		"fewer nodes": {nodes: 6, changeNodes: func(c *sizedCluster, t *testing.T) { c.decommission(t, "n4", "n5", "n6") }},
		"an eviction": {changeNodes: func(c *sizedCluster, t *testing.T) {
			c.Start(t, "n4")
			c.awaitBackfills(t)
			c.Kill(t, "n1")
			c.Forget("n1")
			c.awaitAllSlots(t, c.Nodes()...)
		}},
		"more replicas": {changeNodes: func(c *sizedCluster, t *testing.T) {
			c.Start(t, "n4")
			c.Start(t, "n5")
			c.awaitBackfills(t)
			for _, id := range c.Nodes() {
				c.restartWith(t, id, "-replicas", "5")
			}
			c.awaitAllSlots(t, c.Nodes()...)
		}},
		"a weight and a zone": {changeNodes: func(c *sizedCluster, t *testing.T) {
			c.Start(t, "n4")
			c.Start(t, "n5")
			c.awaitBackfills(t)
			c.restartWith(t, "n4", "-weight", "4")
			c.awaitAllSlots(t, "n4")
			c.restartWith(t, "n5", "-zone", "b")
			c.awaitAllSlots(t, "n5")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s.diskBytes, s.keys = 2*smallDisk, distinctValues("app/", 190, 100_000, originalMark)
			if s.accident == nil {
				s.accident = deleteRecursively
			}
			s.run(t)
		})
	}
}
