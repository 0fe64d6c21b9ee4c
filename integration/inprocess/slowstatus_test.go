package inprocess_test

import (
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestTheStatusTellsSlowNodesFromAnOutage(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		for _, stall := range []time.Duration{time.Second, 5 * time.Second} {
			useKeys(t, c, after(2*time.Second)) // the last status is no longer cached
			c.Hold(t, "g1", "n1")
			c.Hold(t, "g1", "n2")
			healed := make(chan struct{})
			time.AfterFunc(stall, func() {
				defer close(healed)
				c.Heal(t, "g1", "n1")
				c.Heal(t, "g1", "n2")
			})
			var status diagnosis.Status
			err := c.Client.Ask(t, c.Address(t, "g1"), "/cluster", &status)
			wantsOutage := stall > time.Second
			if err != nil || (status.State == diagnosis.Down) != wantsOutage {
				t.Errorf("while two nodes stall for %v, the status says %q, %v", stall, status.Summary, err)
			}
			<-healed
		}
	})
}
