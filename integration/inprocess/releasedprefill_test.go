//go:build !smallring

package inprocess_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"ringkv/integration/inprocess"
)

// The cluster of release 0.11 ran in this package:
//
//	n1 stores data/000 to data/599 ─► n2 joins with -move-rate 100KiB ─► SIGTERM during n2's prefill
//
// So n2 has 139 keys, and no slot that is in sync. The archive has the same kinds of files as that of 0.7. Never replace it.
var prefill011 = release{archive: "testdata/a0ec7cda-prefill.zip", replicas: 1, nodes: []string{"n1", "n2"}}

func TestAnInterruptedPrefillOfARelease(t *testing.T) {
	withReleased(t, prefill011, func(t *testing.T, c *releasedCluster) {
		const prefilled, valueSize = 139, 10_000
		want := inprocess.Keys{}
		for i := range 600 {
			want[fmt.Sprintf("data/%03d", i)] = strings.Repeat(fmt.Sprintf("%03d ", i), valueSize/4)
		}
		c.startAll()
		c.WaitRing(t, "n1", "n2")
		c.ExpectKeys(t, "g1", "data/", want)

		var status struct {
			Keys int
			Move struct {
				Fetched int `json:"bytes_fetched"`
			}
		}
		reply := c.Client.Do(t.Context(), "GET", c.Address(t, "n2"), "/status", nil)
		if err := json.Unmarshal([]byte(reply.Text), &status); err != nil {
			t.Fatal(err)
		}
		if fetched := status.Move.Fetched / valueSize; fetched == 0 || fetched != status.Keys-prefilled {
			t.Errorf("n2 has fetched %d of its %d keys, want all but the %d that it had", fetched, status.Keys, prefilled)
		}
	})
}
