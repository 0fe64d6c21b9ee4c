package inprocess_test

import (
	"strings"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestANodeRemembersThatTheUpgradeIsFinal(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		const final = "\nringkv_upgrade_final 1\n"
		awaitText(t, c, "n1", "/metrics", final)
		c.Kill(t, c.Nodes()...) // so that no other node can tell it
		c.Start(t, "n1")
		if metrics := awaitText(t, c, "n1", "/metrics", "\nringkv_upgrade_final "); !strings.Contains(metrics, final) {
			t.Error("after a restart, the upgrade isn't final")
		}
	})
}
