package inprocess_test

import (
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestTheFirstRequestWithADatacenterNeedsNoConsul(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	inprocess.Test(t, inprocess.Options{}, func(t *testing.T, c *inprocess.Cluster) {
		useKeys(t, c, after(time.Second))
		c.Cut(t, "g1", "consul")
		if r := c.Client.Do(t.Context(), "PUT", c.Address(t, "g1"), "/v1/kv/k?dc=dc1", new("v")); r.Status != 200 {
			t.Errorf("PUT ?dc=dc1 = %v, want 200", r)
		}
	})
}
