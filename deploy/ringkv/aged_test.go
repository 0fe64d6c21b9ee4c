package main

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func beforeEpoch(ago time.Duration) string { return inprocess.Epoch.Add(-ago).Format(time.RFC3339) }

// expectAgedHistory compares all keys at several past times with those that the workload had then.
func (c testCluster) expectAgedHistory(w *aged.Workload) {
	c.t.Helper()
	for _, ago := range []time.Duration{w.Age - time.Minute, w.Age / 2, 3 * time.Hour, 10 * time.Minute} {
		status, body := c.fetch("g1", "/at/"+beforeEpoch(ago)+"/v1/kv/?recurse")
		var pairs []struct {
			Key   string
			Value []byte
		}
		if status != http.StatusOK || json.Unmarshal([]byte(body), &pairs) != nil {
			c.t.Fatalf("the keys of %v ago: %d %.300s", ago, status, body)
		}
		got := inprocess.Keys{}
		for _, pair := range pairs {
			got[pair.Key] = string(pair.Value)
		}
		if err := w.KeysAgo(ago).Differences(got); err != nil {
			c.t.Fatalf("the keys of %v ago: %v", ago, err)
		}
	}
}

// awaitHistorySince waits until each node has the history of all its slots, and former replicas have dropped theirs.
func (c testCluster) awaitHistorySince(since time.Time) {
	c.t.Helper()
	c.WaitWhole(c.t)
	for _, id := range c.Nodes() {
		load.Eventually(c.t, time.Minute, id+" has backfilled", func() error {
			var status struct {
				Since time.Time `json:"history_since"`
			}
			_, body := c.fetch(id, "/status")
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
	withCluster(t, inprocess.Options{Aged: w}, func(t *testing.T, c testCluster) {
		expectKeys := func(prefix string, ago time.Duration) {
			t.Helper()
			want := w.KeysAgo(ago)
			maps.DeleteFunc(want, func(key, _ string) bool { return !strings.HasPrefix(key, prefix) })
			c.ExpectKeys(t, "g1", prefix, want)
		}
		if files, _ := filepath.Glob(filepath.Join(c.NodeData("n1"), "past-*")); len(files) < 10 {
			t.Fatalf("a node has only %d history files", len(files))
		}
		c.expectAgedHistory(w)
		backups := t.TempDir()
		c.expect(0, `"snapshot":true`, "backup", "-json", backups)

		c.Start(t, "n4")
		c.awaitHistorySince(inprocess.Epoch.Add(-w.Age))
		c.expectAgedHistory(w)

		c.Kill(t, "n1")
		c.Wipe(t, "n1")
		c.Start(t, "n1")
		c.awaitHistorySince(inprocess.Epoch.Add(-w.Age))
		c.Kill(t, "n2") // reads now need what n1 and n4 have backfilled
		c.expectAgedHistory(w)

		for _, prefix := range []string{"config/", "vault/sys/"} {
			c.expect(0, "", "undo", "-yes", "-to", beforeEpoch(w.Age/2), prefix)
			expectKeys(prefix, w.Age/2)
		}
		c.expect(0, "", "rm", "-r", "-yes", "vault/sys/")
		c.expect(0, "", "restore", "-only", "vault/sys/", backups)
		expectKeys("vault/sys/", 0)
	})
}
