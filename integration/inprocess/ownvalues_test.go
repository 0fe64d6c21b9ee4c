package inprocess_test

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// Each of three nodes holds all values. If it is asked for one, the others send only versions.
func TestValuesComeFromTheNodeThatIsAsked(t *testing.T) {
	tier.CI(t)
	inprocess.Test(t, inprocess.Options{Gateways: inprocess.None}, func(t *testing.T, c *inprocess.Cluster) {
		const keys, size = 20, 64 << 10
		value := strings.Repeat("v", size)
		for i := range keys {
			if r := c.Client.Put(t.Context(), c.Address(t, "n1"), fmt.Sprint("k", i), value); r.Status != 200 {
				t.Fatalf("PUT of k%d = %v", i, r)
			}
		}
		synctest.Wait() // the third replica has the values, too
		before := bytesSentByNodes(t, c)
		for _, id := range c.Nodes() {
			for i := range keys {
				if r := c.Client.Get(t.Context(), c.Address(t, id), fmt.Sprint("k", i)); r.Value != value {
					t.Fatalf("GET of k%d at %s = %d, %d bytes", i, id, r.Status, len(r.Value))
				}
			}
		}
		if sent := bytesSentByNodes(t, c) - before; sent == 0 || sent >= size {
			t.Errorf("reading %d values of %d bytes at each node took %.0f bytes between nodes, want only versions",
				keys, size, sent)
		}
	})
}

// bytesSentByNodes returns how many bytes of responses all nodes have sent by the wire protocol.
func bytesSentByNodes(t *testing.T, c *inprocess.Cluster) (sum float64) {
	t.Helper()
	counter := regexp.MustCompile(`(?m)^ringkv_wire_server_written_bytes_total (.*)$`)
	for _, id := range c.Nodes() {
		line := counter.FindStringSubmatch(c.Client.Do(t.Context(), "GET", c.Address(t, id), "/metrics", nil).Text)
		if line == nil {
			t.Fatalf("%s doesn't count what it sends", id)
		}
		bytes, err := strconv.ParseFloat(line[1], 64)
		if err != nil {
			t.Fatal(err)
		}
		sum += bytes
	}
	return sum
}
