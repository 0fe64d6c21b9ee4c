//go:build integration && linux

package processes

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"ringkv/hashring/protocol/wire"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// Nodes that may open 200 files have room for 59 or 60 gateways.
func TestNodesThatAreFullOfGateways(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	c := NewCluster(t, Options{NodeFiles: 200})
	nodes := map[string]string{}
	for _, id := range c.Nodes() {
		nodes[id] = c.Address(t, id)
	}
	var others []*wire.Pool
	for range 70 {
		p := wire.NewPool(wire.PoolOptions{Replicas: 3, Cluster: "ringkv-node", DialTimeout: patience})
		t.Cleanup(p.Close)
		p.Outages(t.Context(), nodes)
		others = append(others, p)
	}
	outages := others[len(others)-1].Outages(t.Context(), nodes)
	for id := range nodes {
		if err := outages[id].Err; !errors.Is(err, wire.ErrNodeFull) {
			t.Fatalf("%s isn't full: %v", id, err)
		}
	}

	c.Start(t, "n4") // it copies its share from nodes that are full
	c.WaitWhole(t)

	c.Start(t, "g2")
	g1, g2 := c.Address(t, "g1"), c.Address(t, "g2")
	awaitReadiness := func(status int, text string) {
		t.Helper()
		load.Eventually(t, patience, "/readyz says "+text, func() error {
			r := c.client.Do(t.Context(), http.MethodGet, g2, "/readyz", nil)
			if r.Status != status || !strings.Contains(r.Text, text) {
				return fmt.Errorf("%v", r)
			}
			return nil
		})
	}
	awaitReadiness(http.StatusServiceUnavailable, "limit of gateways")
	got := c.client.Put(t.Context(), g2, "key", "v").String()
	if !strings.Contains(got, "overloaded") ||
		!strings.Contains(got, "no room for this gateway") || strings.Contains(got, "down") {
		t.Errorf("a PUT at the gateway that is refused: %s", got)
	}
	large := strings.Repeat("v", 300<<10)
	if r := c.client.Put(t.Context(), g1, "large", large); r.Status != http.StatusOK {
		t.Errorf("a large value at the gateway that was let in: %v", r)
	}
	load.Eventually(t, patience, "the status names the limit", func() error {
		r := c.client.Do(t.Context(), http.MethodGet, g1, "/", nil)
		if !strings.Contains(r.Text, "n1 reached the limit gateways") {
			return fmt.Errorf("%v", r)
		}
		return nil
	})

	for _, p := range others {
		p.Close()
	}
	awaitReadiness(http.StatusOK, "ok")
}
