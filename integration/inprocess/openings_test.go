package inprocess_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The status and the metric name an open program for as long as it leaves the cluster open, and the state stays well.
func TestTheStatusNamesOpenPrograms(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		expectMetric := func(value string) {
			t.Helper()
			r := c.Client.Do(t.Context(), "GET", c.Address(t, "g1"), "/metrics", nil)
			if !strings.Contains(r.Text, "\nringkv_cluster_open "+value+"\n") {
				t.Errorf("ringkv_cluster_open isn't %s", value)
			}
		}
		await := func(want, remedy string) {
			t.Helper()
			load.Eventually(t, 2*time.Minute, "the status has "+want, func() error {
				time.Sleep(5 * time.Second) // fake time
				s := statusOf(t, c)
				if !strings.HasPrefix(fmt.Sprint(s.Open), want) || !strings.Contains(s.Text(), remedy) || s.State != diagnosis.Well {
					return fmt.Errorf("it has %v:\n%s", s.Open, s.Text())
				}
				return nil
			})
		}
		await("[]", "")
		expectMetric("0")

		c.Start(t, "n4", "-trust", "any")
		c.WaitWhole(t)
		expectMetric("1") // before anybody has asked for the status
		await("[{no_trust [node n4]}]", "systemctl restart ringkv-node")

		c.Restart(t, "n4")
		await("[]", "")
		expectMetric("0")

		c.Start(t, "g2", "-trust", "auto,0.0.0.0/0")
		await("[{trusts_all [gateway g2", "systemctl restart ringkv-gateway")
	})
}
