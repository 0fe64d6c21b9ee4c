package coordinator_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/hashring/protocol/record"
	"ringkv/hashring/protocol/wire"
)

func TestABatchReadsWhatAQuorumAgreesOn(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		g := c.cachingGateway()
		mustPut(t, g.Coordinator, "small", "v")
		mustPut(t, g.Coordinator, "cached", longValue("v"))
		large := mustPut(t, g.Coordinator, "large", strings.Repeat("v", record.LargeValue+1))
		keys := []string{"small", "cached", "missing", "large"}
		for pass := range 3 {
			var got []*record.Record
			reads, bytes := g.cost(func() { got, _ = g.ReadBatch(t.Context(), keys, true) })
			if string(got[0].Value) != "v" || string(got[1].Value) != longValue("v") || got[2].Exists() || got[3] != nil {
				t.Errorf("pass %d has wrong records, or the large one", pass)
			}
			if reads != 8 || bytes > record.LargeValue || (bytes == 1) != (pass == 2) {
				t.Errorf("pass %d took %d requests and %d bytes", pass, reads, bytes)
			}
		}
		var heads []*record.Record
		if _, bytes := g.cost(func() { heads, _ = g.ReadBatch(t.Context(), keys, false) }); bytes != 0 || heads[3].Version != large {
			t.Errorf("a batch without values has fetched %d bytes, and the version %v, want %v", bytes, heads[3].Version, large)
		}
	})
}

func TestABatchSaysSinceWhenItsKeysHaveRested(t *testing.T) {
	inCluster(t, func(t *testing.T, c *cluster) {
		co := c.coordinator(1, 0, coordinator.Options{})
		mustPut(t, co, "large", strings.Repeat("v", record.LargeValue+1))
		mustPut(t, co, "a", "v")
		written := time.Now()
		for _, tt := range []struct {
			after time.Duration
			keys  []string
			isOld bool
		}{{wire.OldAge / 2, []string{"a", "missing"}, false}, {wire.OldAge + 10*time.Millisecond, []string{"a", "missing"}, true},
			{2 * wire.OldAge, []string{"a", "large"}, false}} {
			time.Sleep(time.Until(written.Add(tt.after)))
			if _, since := co.ReadBatch(t.Context(), tt.keys, true); since.IsZero() == tt.isOld || (tt.isOld && !since.After(written)) {
				t.Errorf("%v after a write at %v, %q have rested since %v", tt.after, written, tt.keys, since)
			}
		}
	})
}

func TestABatchLeavesDisputedKeysAndSlowNodesToGet(t *testing.T) {
	for name, disturb := range map[string]func(c *cluster){
		"behind": func(c *cluster) { c.start(c.ids[0]) },
		"paused": func(c *cluster) { c.start(c.ids[0]); c.set(c.ids[0], func(n *testNode) { n.deaf = true }) },
		"dead":   func(*cluster) {},
	} {
		inCluster(t, func(t *testing.T, c *cluster) {
			co := c.coordinator(1, 0, coordinator.Options{})
			c.kill(c.ids[0])
			var keys []string
			for i := range 32 {
				keys = append(keys, fmt.Sprint(i))
				mustPut(t, co, keys[i], "v")
			}
			disturb(c)
			began, settled := time.Now(), 0
			found, _ := co.ReadBatch(t.Context(), keys, true)
			for _, rec := range found {
				if rec != nil && string(rec.Value) == "v" {
					settled++
				} else if rec != nil {
					t.Errorf("%s: the batch has %+v", name, rec)
				}
			}
			// A third of the quorums do without the node.
			if took := time.Since(began); settled == 0 || settled > 18 || took > 20*time.Millisecond {
				t.Errorf("%s: %d keys were settled in %v, want about 11 within the time of a hedge", name, settled, took)
			}
		})
	}
}
