//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// rebalanceAfter is a short -rebalance-after: how long a node may be down before others take its place.
const rebalanceAfter = 12 * time.Second

// A node joins while clients read, write, delete, and compare and set. Then Consul is restored from a snapshot: it has
// an old placement, and doesn't know the new node. The nodes know better. The judge looks for an order of all operations
// on a key that explains every answer. Package inprocess has the other changes of the ring.
func TestReadsAndWritesSurviveWhileTheRingChanges(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := NewCluster(t, Options{Gateways: 2})
	l := load.Start(t, c, load.Changing, "g1", "g2")
	l.Fault("n4 joins, and Consul is restored from before that")
	snapshot := c.client.Do(t.Context(), "GET", c.Consul.Addr, "/v1/snapshot", nil)
	c.Start(t, "n4")
	c.WaitWhole(t)
	joined := c.generation(t)
	r := c.client.Do(t.Context(), "PUT", c.Consul.Addr, "/v1/snapshot", &snapshot.Text)
	if snapshot.Status != 200 || r.Status != 200 {
		t.Fatalf("save and restore Consul = %v, %v", snapshot.Status, r)
	}
	c.WaitWhole(t)
	c.expectNoOlder(t, joined)
	l.Continue(t, load.Rate)
	l.Judge(t, load.Promise{Linear: true, Errors: 0.01})
}

func (c *Cluster) generation(t *testing.T) int {
	t.Helper()
	ring, err := c.client.Ring(t, c.Address(t, "g1"))
	if err != nil {
		t.Fatal(err)
	}
	return ring.Generation
}

// expectNoOlder checks that no gateway has gone back to an older placement.
func (c *Cluster) expectNoOlder(t *testing.T, generation int) {
	t.Helper()
	for _, g := range c.Gateways() {
		if ring, err := c.client.Ring(t, c.Address(t, g)); err != nil ||
			ring.Generation < generation {
			t.Errorf("%s uses generation %d (%v) after %d", g, ring.Generation, err, generation)
		}
	}
}

// waitReplaced waits until the placement has these nodes and no others.
func (c *Cluster) waitReplaced(t *testing.T, ids ...string) {
	t.Helper()
	load.Eventually(t, patience, "the placement goes on without dead nodes", func() error {
		ring, err := c.client.Ring(t, c.Address(t, "g1"))
		if err == nil && (len(ring.Away) > 0 || !slices.Equal(ring.Passing, ids)) {
			err = fmt.Errorf("%+v, want %v", ring, ids)
		}
		return err
	})
}

// A loss is what `kvnode remove` answers.
type loss struct {
	Written bool
	Slots   struct{ Whole, Short, Empty int }
}

func (c *Cluster) remove(t *testing.T, args ...string) loss {
	t.Helper()
	text, err := c.Operate(t, "n1", "remove", args...)
	var answer struct{ Loss loss }
	if err != nil || json.Unmarshal([]byte(text), &answer) != nil {
		t.Fatalf("kvnode remove %v = %s (%v)", args, text, err)
	}
	return answer.Loss
}
