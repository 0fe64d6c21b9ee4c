package inprocess_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/aged"
	"ringkv/integration/inprocess"
	"ringkv/integration/tier"
)

// History takes nineteen twentieths of its limit, and the current values take several times as much.
func TestANearlyFullHistoryOutlastsANewDiskAndNewNodes(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	w := aged.Small()
	stats, err := w.Build(t.Context(), t.TempDir(), inprocess.Epoch)
	if err != nil {
		t.Fatal(err)
	}
	o := inprocess.Options{Aged: w, NodeArgs: []string{"-history-size", fmt.Sprint(stats.PastBytes * 20 / 19)}}
	inprocess.Test(t, o, func(t *testing.T, c *inprocess.Cluster) {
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
		c.Store(t, "g1", inprocess.NumberedKeys("large/", 200, strings.Repeat("v", int(stats.PastBytes/50))))
		c.Kill(t, "n1")
		c.Wipe(t, "n1")
		c.Start(t, "n1")
		expectHistory()
		for _, id := range []string{"n4", "n5", "n6"} {
			c.Start(t, id)
		}
		expectHistory()
	})
}
