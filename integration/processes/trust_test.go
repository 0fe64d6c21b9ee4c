//go:build integration

package processes

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
)

// expectProxyAdvice is for a cluster with ACLs and -trust loopback. Its status warns of local proxies, and both of
// the settings that it advises end that for a gateway.
func (c *Cluster) expectProxyAdvice(t *testing.T, app string) {
	c.Start(t, "g3", "RINGKV_TRUST=auto")
	c.Start(t, "g4", "RINGKV_TRUST_LOOPBACK=true")
	c.WaitWhole(t)
	for gateway, who := range map[string]string{"g1": "this gateway, n1, n2, n3", "g3": "n1, n2, n3", "g4": "n1, n2, n3"} {
		load.Eventually(t, patience, "the status of "+gateway+" warns, and exits with 0", func() error {
			out, err := c.ringkv(t, gateway, "status")
			if err == nil && !strings.Contains(out, "loopback needs no token at "+who+", so a proxy") {
				err = fmt.Errorf("it doesn't name %s:\n%s", who, out)
			}
			return err
		})
	}
	// These are also the requests of a proxy that adds no header.
	c.expect(t, c.Address(t, "g3"), []question{
		{"", "GET /kv/app/x", 403},
		{"", "PUT /kv/app/x", 403},
		{"", "GET /export", 403},
		{"", "GET /watch/app/", 403},
		{app, "PUT /kv/app/x", 200},
		{"", "GET /readyz", 200},
	}...)
	c.expect(t, c.Address(t, "g4"), question{"", "PUT /kv/app/x", 200})
}
