package historycmd

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func beforeEpoch(ago time.Duration) string { return inprocess.Epoch.Add(-ago).Format(time.RFC3339) }

// expectAgedHistory compares all keys at several past times with those that the workload had then.
func expectAgedHistory(c clitest.Cluster, w *aged.Workload) {
	c.T.Helper()
	for _, ago := range []time.Duration{w.Age - time.Minute, w.Age / 2, 3 * time.Hour, 10 * time.Minute} {
		status, body := fetch(c, "g1", "/at/"+beforeEpoch(ago)+"/v1/kv/?recurse")
		var pairs []struct {
			Key   string
			Value []byte
		}
		if status != http.StatusOK || json.Unmarshal([]byte(body), &pairs) != nil {
			c.T.Fatalf("the keys of %v ago: %d %.300s", ago, status, body)
		}
		got := inprocess.Keys{}
		for _, pair := range pairs {
			got[pair.Key] = string(pair.Value)
		}
		if err := w.KeysAgo(ago).Differences(got); err != nil {
			c.T.Fatalf("the keys of %v ago: %v", ago, err)
		}
	}
}

// awaitHistorySince waits until each node has the history of all its slots, and former replicas have dropped theirs.
func awaitHistorySince(c clitest.Cluster, since time.Time) {
	c.T.Helper()
	c.WaitWhole(c.T)
	for _, id := range c.Nodes() {
		load.Eventually(c.T, time.Minute, id+" has backfilled", func() error {
			var status struct {
				Since time.Time `json:"history_since"`
			}
			_, body := fetch(c, id, "/status")
			if json.Unmarshal([]byte(body), &status) != nil || status.Since.IsZero() || status.Since.After(since) {
				return errors.New(body)
			}
			return nil
		})
	}
	time.Sleep(10 * time.Second)
}

func TestAnAgedClusterKeepsItsHistory(t *testing.T) {
	tier.CI(t)
	w := aged.Small()
	clitest.WithCluster(t, inprocess.Options{Aged: w}, func(t *testing.T, c clitest.Cluster) {
		expectKeys := func(prefix string, ago time.Duration) {
			t.Helper()
			want := w.KeysAgo(ago)
			maps.DeleteFunc(want, func(key, _ string) bool { return !strings.HasPrefix(key, prefix) })
			c.ExpectKeys(t, "g1", prefix, want)
		}
		if files, _ := filepath.Glob(filepath.Join(c.NodeData("n1"), "past-*")); len(files) < 10 {
			t.Fatalf("a node has only %d history files", len(files))
		}
		expectAgedHistory(c, w)
		backups := t.TempDir()
		c.Expect(0, `"snapshot":true`, "backup", "-json", backups)

		c.Start(t, "n4")
		awaitHistorySince(c, inprocess.Epoch.Add(-w.Age))
		expectAgedHistory(c, w)

		c.Kill(t, "n1")
		c.Wipe(t, "n1")
		c.Start(t, "n1")
		awaitHistorySince(c, inprocess.Epoch.Add(-w.Age))
		c.Kill(t, "n2") // reads now need what n1 and n4 have backfilled
		expectAgedHistory(c, w)

		for _, prefix := range []string{"config/", "vault/sys/"} {
			c.Expect(0, "", "undo", "-yes", "-to", beforeEpoch(w.Age/2), prefix)
			expectKeys(prefix, w.Age/2)
		}
		c.Expect(0, "", "rm", "-r", "-yes", "vault/sys/")
		c.Expect(0, "", "restore", "-only", "vault/sys/", backups)
		expectKeys("vault/sys/", 0)
	})
}
