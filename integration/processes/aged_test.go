//go:build integration && linux

package processes

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// agedData returns Options.Data for a cluster that has had a workload until end.
func agedData(t *testing.T, w *aged.Workload, end time.Time) func(id string) string {
	t.Helper()
	template, dir := t.TempDir(), t.TempDir()
	if _, err := w.Build(t.Context(), template, end); err != nil {
		t.Fatal(err)
	}
	for _, id := range aged.Nodes() {
		if err := aged.Copy(template, filepath.Join(dir, id), id); err != nil {
			t.Fatal(err)
		}
	}
	return func(id string) string { return filepath.Join(dir, id) }
}

// The new disk backfills from a node of the last release and one of today.
func TestAnAgedDiskIsReplacedBesideTheLastRelease(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	old := buildReleased(t)
	w, end := aged.Small(), time.Now().Truncate(time.Second)
	w.LoginEvery, w.SegmentBytes = 2*time.Minute, 1<<20
	c := NewCluster(t, Options{Data: agedData(t, w, end), KeepsWayBack: true})
	c.replace(t, "n2", old)
	c.WaitWhole(t)
	c.Kill(t, "n1")
	c.Wipe(t, "n1")
	c.Start(t, "n1")
	c.WaitWhole(t)
	load.Eventually(t, patience, "n1 has backfilled", func() error {
		var status struct {
			Since time.Time `json:"history_since"`
		}
		err := c.client.Ask(t, c.Address(t, "n1"), "/status", &status)
		if err == nil && status.Since.After(end.Add(-w.Age)) {
			return fmt.Errorf("its history begins at %v", status.Since)
		}
		return err
	})
	c.Kill(t, "n3")
	for ago := time.Minute; ago < w.Age; ago += 6 * time.Hour {
		r := c.awaitOK(t, "GET", "g1", fmt.Sprintf("/at/%d/v1/kv/?recurse", end.Add(-ago).Unix()), "")
		var pairs []struct {
			Key   string
			Value []byte
		}
		if err := json.Unmarshal([]byte(r.Text), &pairs); err != nil {
			t.Fatal(err)
		}
		got := load.KeySet{}
		for _, pair := range pairs {
			got[pair.Key] = string(pair.Value)
		}
		if err := w.KeysAgo(ago).Differences(got); err != nil {
			t.Errorf("the keys of %v ago: %v", ago, err)
		}
	}
}
