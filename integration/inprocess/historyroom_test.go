package inprocess_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// History takes nineteen twentieths of its limit, and the current values take several times as much.
func TestANearlyFullHistoryOutlastsANewDiskAndNewNodes(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	t.Parallel()
	w := aged.Small()
	inprocess.Test(t, inprocess.Options{Aged: w}, func(t *testing.T, c *inprocess.Cluster) {
		time.Sleep(time.Minute) // the nodes merge the small segments, whose old values then enter history
		var status struct {
			Bytes int `json:"history_bytes"`
		}
		if err := c.Client.Ask(t, c.Address(t, "n1"), "/status", &status); err != nil {
			t.Fatal(err)
		}
		limit := fmt.Sprint("-history-size=", status.Bytes*20/19)
		for _, id := range c.Nodes() {
			c.Restart(t, id, limit)
			c.WaitWhole(t)
		}
		ago := w.Age - time.Minute
		then := inprocess.Epoch.Add(-ago)
		expectHistory := func() {
			t.Helper()
			waitForPastSince(t, c, then)
			time.Sleep(time.Minute) // former replicas drop their slots, and compact
			waitForPastSince(t, c, then)
			var pairs api.KVPairs
			path := "/at/" + then.Format(time.RFC3339) + "/v1/kv/?recurse"
			if err := c.Client.Ask(t, c.Address(t, "g1"), path, &pairs); err != nil {
				t.Fatal(err)
			}
			got := inprocess.Keys{}
			for _, pair := range pairs {
				got[pair.Key] = string(pair.Value)
			}
			if err := w.KeysAgo(ago).Differences(got); err != nil {
				t.Fatalf("the history has other keys: %v", err)
			}
		}
		c.Store(t, "g1", inprocess.NumberedKeys("large/", 200, strings.Repeat("v", status.Bytes/50)))
		c.Kill(t, "n1")
		c.Wipe(t, "n1")
		c.Start(t, "n1", limit)
		expectHistory()
		for _, id := range []string{"n4", "n5", "n6"} {
			c.Start(t, id, limit)
		}
		expectHistory()
	})
}
