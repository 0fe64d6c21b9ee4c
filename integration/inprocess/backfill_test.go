package inprocess_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"ringkv/hashring/protocol/asof"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// deletedKeys are keys below past/ that only the history has.
type deletedKeys struct {
	*inprocess.Cluster
	keys inprocess.Keys
	then time.Time // when they existed
}

func storeAndDelete(t *testing.T, c *inprocess.Cluster) *deletedKeys {
	t.Helper()
	d := &deletedKeys{Cluster: c, keys: inprocess.NumberedKeys("past/", 100, "old")}
	c.Store(t, "g1", d.keys)
	time.Sleep(asof.Skew)
	d.then = time.Now()
	time.Sleep(time.Second)
	for key := range d.keys {
		if r := c.Client.Do(t.Context(), "DELETE", c.Address(t, "g1"), "/kv/"+key, nil); r.Status != http.StatusOK {
			t.Fatalf("DELETE %s = %v", key, r)
		}
	}
	time.Sleep(time.Minute)
	return d
}

func (d *deletedKeys) expectInHistory(t *testing.T) {
	t.Helper()
	got := inprocess.Keys{}
	for _, pair := range exportAt(t, d.Cluster, d.then) {
		got[pair.Key] = string(pair.Value)
	}
	if err := d.keys.Differences(got); err != nil {
		t.Fatalf("the history has other keys: %v", err)
	}
}

// expectBackfilled waits until all nodes have the history, and former replicas have had time to free their slots.
func (d *deletedKeys) expectBackfilled(t *testing.T) {
	t.Helper()
	waitForPastSince(t, d.Cluster, d.then)
	time.Sleep(10 * time.Second)
	d.expectInHistory(t)
}

func (d *deletedKeys) expectUndone(t *testing.T) {
	t.Helper()
	for key := range d.keys {
		path := fmt.Sprintf("/undo/%s?to=%s", key, d.then.UTC().Format(time.RFC3339Nano))
		if r := d.Client.Do(t.Context(), "POST", d.Address(t, "g1"), path, nil, "If-None-Match: *"); r.Status != 200 {
			t.Fatalf("POST %s = %v", path, r)
		}
	}
	d.ExpectKeys(t, "g1", "past/", d.keys)
}

// leave asks all these nodes at once, and waits until they have left.
func (d *deletedKeys) leave(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if text, err := d.Operate(t, id, "leave", "-wait=false"); err != nil {
			t.Fatalf("kvnode leave = %s (%v)", text, err)
		}
	}
	for _, id := range ids {
		if err := d.AwaitExit(t, id); err != nil {
			t.Fatalf("%s ended with %v after it had left", id, err)
		}
		d.Forget(id)
	}
}

// After a restart, a node asks again who has more history than itself.
func TestAYoungClusterWaitsForNoNodesThatHaveLeft(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{Nodes: 5}, func(t *testing.T, c *inprocess.Cluster) {
		d := storeAndDelete(t, c)
		d.leave(t, "n4")
		d.leave(t, "n5")
		c.Restart(t, "n1")
		time.Sleep(time.Minute)
		var status struct {
			Copying bool `json:"history_copying"`
		}
		if err := c.Client.Ask(t, c.Address(t, "n1"), "/status", &status); err != nil || status.Copying {
			t.Errorf("n1 is backfilling: %v (%v)", status.Copying, err)
		}
		d.expectInHistory(t)
	})
}

// Several nodes join in one rebalance, which replaces a majority of the replicas of many slots. Then some leave.
func TestHistoryOutlastsChangesOfMembers(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		before, after, replicas int
		zones                   bool
		leaving                 []string
	}{
		"three become six":               {before: 3, after: 6, replicas: 3, leaving: []string{"n1", "n5"}},
		"three become six, in zones":     {before: 3, after: 6, replicas: 3, leaving: []string{"n1", "n5"}, zones: true},
		"one becomes three":              {before: 1, after: 3, replicas: 3},
		"one becomes two, with one copy": {before: 1, after: 2, replicas: 1, leaving: []string{"n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := inprocess.Options{Nodes: inprocess.None, Gateways: inprocess.None, Replicas: tc.replicas}
			inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
				start := func(first, last int) {
					for i := first; i <= last; i++ {
						args := []string{"-bootstrap-expect", "1"}
						if tc.zones {
							args = append(args, "-zone", fmt.Sprint("zone", i%3))
						}
						c.Start(t, fmt.Sprint("n", i), args...)
					}
				}
				start(1, tc.before)
				c.Start(t, "g1")
				c.WaitWhole(t)
				d, generation := storeAndDelete(t, c), c.Generation(t)
				start(tc.before+1, tc.after)
				d.expectBackfilled(t)
				if got := c.Generation(t); got != generation+1 {
					t.Fatalf("the nodes have joined in %d rebalances, want one", got-generation)
				}
				d.leave(t, tc.leaving...)
				d.expectBackfilled(t)
				d.expectUndone(t)
			})
		})
	}
}
