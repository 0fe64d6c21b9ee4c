//go:build integration && linux

package processes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

func (c *Cluster) retainedBytes(id string) (bytes int64) {
	names, _ := filepath.Glob(filepath.Join(c.NodeData(id), "past-*.jsonl")) // the pattern is valid
	for _, name := range names {
		if info, err := os.Stat(name); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// The last release hands over half of its slots, and then today's programs a third. Neither retains their records, and each
// gets the other's purged files, extracts and backfills. With one replica, no node can answer for another.
func TestPurgedHistoryAndTheWayBack(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const keys, rounds, size = 40, 4, 20_000
	const written = keys * rounds * size
	old, today := buildReleased(t), program("")
	c := NewCluster(t, Options{Nodes: 1, Replicas: 1, Programs: old})
	values := map[string]string{} // by the path of a read of the past
	write := func(size int) {
		for i := range keys * rounds {
			path, value := fmt.Sprint("/kv/key", i%keys), fmt.Sprint(i, strings.Repeat("v", size))
			values["/at/"+c.awaitOK(t, "PUT", "g1", path, value).Version+path] = value
		}
	}
	check := func() {
		t.Helper()
		c.WaitWhole(t)
		for path, want := range values {
			if r := c.awaitOK(t, "GET", "g1", path, ""); r.Value != want {
				t.Fatalf("GET %s = %.100s, want %.10q", path, r, want)
			}
		}
	}
	awaitRetained := func(id string, least, most int64) {
		t.Helper()
		load.Eventually(t, patience, id+" has rewritten its files", func() error {
			if n := c.retainedBytes(id); n < least || n > most {
				return fmt.Errorf("it retains %d bytes, want %d to %d", n, least, most)
			}
			return nil
		})
	}
	write(size)
	c.Start(t, "n2")
	awaitRetained("n1", 1, written)
	c.replace(t, "n1", today)
	c.replace(t, "n2", today)
	check()

	write(size / 10)
	before := c.retainedBytes("n2")
	c.options.Programs = today
	c.Start(t, "n3")
	awaitRetained("n2", before+1, written)
	awaitRetained("n3", 1, written)
	check()
	for _, id := range c.Nodes() {
		c.replace(t, id, old)
	}
	check()
}
