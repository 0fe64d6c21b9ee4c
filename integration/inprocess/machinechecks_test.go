package inprocess_test

import (
	"strings"
	"testing"

	"github.com/hashicorp/consul/api"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestAReplacedDiskJoinsBesideAWarningOfItsMachine(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		agent := c.ConsulClient(t, inprocess.ConsulAddress).Agent()
		setCheck := func(status, serviceID string) {
			err := agent.CheckRegister(&api.AgentCheckRegistration{Name: "updates", ServiceID: serviceID,
				TTL: "1h"})
			if err == nil {
				err = agent.UpdateTTL("updates", "", status)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		replaceDisk := func(id string) {
			c.Kill(t, id)
			c.Wipe(t, id)
			c.Start(t, id)
		}
		setCheck(api.HealthWarning, "")
		replaceDisk("n3")
		c.WaitWhole(t)
		awaitText(t, c, "g1", "/metrics", "ringkv_ring_down_nodes 0\n")

		setCheck(api.HealthCritical, "ringkv-node-n2")
		awaitText(t, c, "g1", "/", `n2 answers, and fails the check "updates"`)
		replaceDisk("n2")
		if status := awaitText(t, c, "g1", "/", `n2 can't join while it fails the check "updates"`); strings.Contains(status, "start it") {
			t.Errorf("the status advises starting a node that runs:\n%s", status)
		}
		setCheck(api.HealthPassing, "ringkv-node-n2")
		c.WaitWhole(t)
	})
}
