//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// storeAndDelete leaves 200 keys below gone/ only in the history. undo brings them back, and checks them.
func (c *Cluster) storeAndDelete(t *testing.T) (undo func()) {
	keys := load.NumberedKeys("gone/", 200, "old")
	c.store(t, "g1", keys)
	then := c.awaitOK(t, "PUT", "g1", "/kv/marker", "").Version
	c.awaitOK(t, "DELETE", "g1", "/v1/kv/gone/?recurse", "")
	return func() {
		if _, err := c.ringkv(t, "g1", "undo", "-yes", "-to", then, "gone/"); err != nil {
			t.Fatal(err)
		}
		c.expectKeys(t, "g1", "gone/", keys)
	}
}

// storeBallast stores 3 MiB, so that a handoff at a low -move-rate lasts.
func (c *Cluster) storeBallast(t *testing.T) {
	c.store(t, "g1", load.NumberedKeys("ballast/", 96, strings.Repeat("x", 32<<10)))
}

func (c *Cluster) expectHandoff(t *testing.T, id string) {
	t.Helper()
	if r := c.client.Do(t.Context(), "GET", c.Address(t, id), "/in-sync", nil); r.Status == 200 {
		t.Fatalf("%s has joined too soon for this test", id)
	}
}

func (c *Cluster) awaitInSync(t *testing.T) {
	t.Helper()
	for _, id := range c.Nodes() {
		c.awaitOK(t, "GET", id, "/in-sync", "")
	}
}

// Each old machine dies, and is evicted, while its successor joins.
func TestAnAutoscalingGroupReplacesAllMachines(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{NodeArgs: []string{"-rebalance-after", "3s", "-move-rate", "256KiB/s"}})
	c.store(t, "g1", load.NumberedKeys("kept/", 60, "v"))
	c.storeBallast(t)
	undo, stop := c.storeAndDelete(t), c.keepReading(t)
	for i := 1; i <= 3; i++ {
		old, successor := fmt.Sprint("n", i), fmt.Sprint("n", i+3)
		c.Start(t, successor)
		c.WaitRing(t, c.Nodes()...)
		c.expectHandoff(t, successor)
		c.Kill(t, old)
		c.Forget(old)
		c.awaitState(t, diagnosis.Well, old+" is down, and was taken out")
		c.awaitInSync(t)
	}
	stop()
	undo()
}

// upgradeDuringAJoin replaces all programs while a node takes over its slots, and goes back while another one does.
func upgradeDuringAJoin(t *testing.T) {
	old, today := buildReleased(t), program("")
	c := NewCluster(t, Options{Gateways: 2, Programs: old, KeepsWayBack: true})
	c.lasting = c.holdLocks(t)
	c.storeBallast(t)
	undo := c.storeAndDelete(t)
	replaceAll := func(t *testing.T, programs string) {
		others, joining := c.Nodes(), fmt.Sprint("n", len(c.Nodes())+1)
		l := c.startUpgradeLoad(t, load.Steady, "g2")
		c.Start(t, joining, "RINGKV_MOVE_RATE=1KiB/s")
		c.WaitRing(t, c.Nodes()...)
		for _, name := range append(others, "g1") {
			l.Fault("replace %s", name)
			c.replace(t, name, programs)
			c.awaitOK(t, "GET", name, map[byte]string{'n': "/in-sync", 'g': "/readyz"}[name[0]], "")
			c.WaitRing(t, c.Nodes()...)
		}
		c.expectHandoff(t, joining)
		l.Fault("replace %s", joining)
		c.replace(t, joining, programs)
		c.awaitInSync(t)
		l.Continue(t, load.Rate)
		l.Judge(t, load.Promise{OnlyRaces: true})
		c.replace(t, "g2", programs)
		c.WaitWhole(t)
		c.options.Programs = programs
	}
	c.runSteps(t, []upgradeStep{{"upgrade", today, replaceAll}, {"back", old, replaceAll}}, c.historyCheck(t))
	undo()
}

func TestTheStatusNamesDisksWithoutInodes(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	mounts, data := smallDisks(t, "64m,nr_inodes=300", "n1", "n2", "n3")
	c := NewCluster(t, Options{Data: data, NodeArgs: []string{"-history", "0"}})
	c.store(t, "g1", load.NumberedKeys("kept/", 60, "v"))
	for _, dir := range mounts {
		err := os.Mkdir(filepath.Join(dir, "other"), 0o700)
		for i := 0; err == nil && i < 300; i++ {
			err = os.WriteFile(filepath.Join(dir, "other", fmt.Sprint(i)), nil, 0o600)
		}
	}
	load.Eventually(t, patience, "a write needs a new file", func() error {
		if c.client.Put(t.Context(), c.Address(t, "g1"), fmt.Sprint("junk/", time.Now().UnixNano()), junkValue).Status == 200 {
			return errors.New("it succeeds")
		}
		return nil
	})
	c.awaitState(t, diagnosis.Down, "too many nodes refuse writes", "fails to write", "no space left", "free inodes")
	c.awaitOK(t, "GET", "g1", "/kv/kept/0", "")
	for _, dir := range mounts {
		if err := os.RemoveAll(filepath.Join(dir, "other")); err != nil {
			t.Fatal(err)
		}
	}
	c.awaitState(t, diagnosis.Well, "One node may fail")
	c.put(t, "new", junkValue)
}
