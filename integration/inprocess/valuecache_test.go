package inprocess_test

import (
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestAGatewayCachesALargeValueUntilItIsDeleted(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Gateways: 2}, func(t *testing.T, c *inprocess.Cluster) {
		reader, writer := c.Address(t, "g1"), c.Address(t, "g2")
		read := func(times int, want string) {
			t.Helper()
			for range times {
				if r := c.Client.Get(t.Context(), reader, "k"); r.Value != want {
					t.Fatalf("GET = %d, %.9q, want %.9q", r.Status, r.Value, want)
				}
			}
		}
		// The second value travels on the connection for large values.
		for _, value := range []string{strings.Repeat("a\n", 50<<10), strings.Repeat("b\n", 200<<10)} {
			before := bytesSentByNodes(t, c)
			if r := c.Client.Put(t.Context(), writer, "k", value); r.Status != 200 {
				t.Fatalf("PUT = %v", r)
			}
			time.Sleep(time.Second) // the third replica has the value, too
			read(20, value)
			if sent := int(bytesSentByNodes(t, c) - before); sent/len(value) != 2 || sent%len(value) > 50<<10 {
				t.Errorf("the nodes have sent %d bytes for a value of %d, want it twice", sent, len(value))
			}
		}
		if r := c.Client.Delete(t.Context(), writer, "k"); r.Status != 200 {
			t.Fatalf("DELETE = %v", r)
		}
		before := sumOfMetric(t, c, "ringkv_value_cache_bytes", "g1")
		time.Sleep(15 * time.Second)
		if after := sumOfMetric(t, c, "ringkv_value_cache_bytes", "g1"); before < 400<<10 || after != 0 {
			t.Errorf("the cache has %.0f bytes at the deletion and %.0f later, want the value and then nothing", before, after)
		}
	})
}
