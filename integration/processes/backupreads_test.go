//go:build integration && linux

package processes

import (
	"fmt"
	"maps"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/load"
	"ringkv/integration/harness/tier"
)

// All nodes' reads fail for some seconds, as on shared storage, during a backup. A client meanwhile asks for the log, which
// needs each file of history.
func TestHistoryOutlastsReadErrors(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const outage = 3 * time.Second
	w := aged.Workload{Age: 49 * time.Hour, ConfigKeys: 20, ConfigEvery: 2 * time.Minute, SegmentBytes: 64 << 10}
	template, end := t.TempDir(), time.Now().Truncate(time.Second)
	if _, err := w.Build(t.Context(), template, end); err != nil {
		t.Fatal(err)
	}
	_, data := smallDisks(t, fmt.Sprint(smallDisk), aged.Nodes()...)
	for _, id := range aged.Nodes() {
		if err := aged.Copy(template, data(id), id); err != nil {
			t.Fatal(err)
		}
	}
	c := NewCluster(t, Options{Data: data})
	ledger := newWriteLedger(c)
	ledger.began = end.Add(-w.Age - time.Second)
	for ago := time.Minute; ago < w.Age; ago += 12 * time.Hour {
		ledger.snapshots = append(ledger.snapshots, ledgerSnapshot{fmt.Sprint("of ", ago, " ago"), end.Add(-ago), w.KeysAgo(ago)})
	}
	for key, value := range w.Puts() {
		ledger.recordPuts(load.KeySet{key: value})
	}
	ledger.expectHistory(t, "before the read errors")
	since := map[string]time.Time{}
	for _, id := range c.Nodes() {
		since[id] = c.storeStatusOf(t, id).HistorySince
	}

	var stops []func()
	for _, id := range c.Nodes() {
		stops = append(stops, inject(t, c.process(t, id), "pread64,preadv2:error=EIO"))
	}
	var backup sync.WaitGroup
	place := t.TempDir()
	backup.Go(func() {
		_, err := c.ringkv(t, "g1", "backup", place)
		if err != nil {
			t.Logf("during the read errors: %.300v", err)
		}
	})
	began, failures := time.Now(), 0
	load.Eventually(t, patience, "reads have failed for some seconds", func() error {
		if r := c.client.Do(t.Context(), "GET", c.Address(t, "g1"), "/log/", nil); r.Status != 200 {
			failures++
		}
		if failures == 0 || time.Since(began) < outage {
			return fmt.Errorf("%d have failed", failures)
		}
		return nil
	})
	for _, stop := range stops {
		stop()
	}
	backup.Wait()

	check := func(when string) {
		t.Helper()
		c.WaitWhole(t)
		ledger.expectCurrentKeys(t, when)
		ledger.expectHistory(t, when)
		for _, id := range c.Nodes() {
			now := c.storeStatusOf(t, id).HistorySince
			t.Logf("%s, %s has %.1f of %.1f hours of history", when, id, max(0, end.Sub(now).Hours()), end.Sub(since[id]).Hours())
			if now.IsZero() || now.After(since[id]) {
				t.Errorf("%s, the history of %s begins at %v, want %v", when, id, now, since[id])
			}
		}
	}
	check("after the read errors")
	c.killAndStartNodes(t)
	check("after a restart")
}

// bytesRead returns how much a process has got from read(2) and its relatives, from the page cache too. That includes
// each scan of a file and each search of an index, but no value that was copied from a mapped file.
func (c *Cluster) bytesRead(t *testing.T, name string) (n int) {
	t.Helper()
	counters := string(read(t, fmt.Sprintf("/proc/%d/io", c.process(t, name).PID())))
	if _, err := fmt.Sscanf(counters, "rchar: %d", &n); err != nil {
		t.Fatalf("%v: %s", err, strings.TrimSpace(counters))
	}
	return n
}

// Each page of a backup scans each file that has no version index. So if the indexes don't fit, the reads grow with the
// square of the keys. The keys are those of the example in limits.md.
func TestABackupOfAPlannedDiskReadsItsDataAboutOnce(t *testing.T) {
	tier.Verify(t)
	t.Parallel()
	const limit = 3
	keys := load.KeySet{}
	for n := range 30_000 {
		key, value := aged.ScatteredKey(n)
		keys[key] = value
	}
	c := newSizedCluster(t, plannedDisk(keys))
	shell{T: t, c: c.Cluster}.run(0, "", "ringkv import -q "+importFile(t, keys))
	data := c.keyBytes(t)
	t.Logf("%d keys take %d MB of a disk of %d MB", len(keys), data/1e6, c.diskBytes/1e6)

	// The first backup has the nodes write the indexes that they would have written within minutes, and another one may
	// coincide with the sorting of segments. Neither is a cost of each backup, so the cheapest of three counts.
	cheapest := math.Inf(1)
	for backup := 1; backup <= 3 && cheapest > limit; backup++ {
		before := map[string]int{}
		for _, id := range c.Nodes() {
			before[id] = c.bytesRead(t, id)
		}
		if _, got := c.backUp(t, "g1", aged.ScatteredFolder); !maps.Equal(got, keys) {
			t.Fatalf("the backup: %v", keys.Differences(got))
		}
		most := 0
		for _, id := range c.Nodes() {
			most = max(most, c.bytesRead(t, id)-before[id])
		}
		ratio := float64(most) / float64(data)
		t.Logf("backup %d: bytes read over the data: %.1f (%d MB on the busiest node)", backup, ratio, most/1e6)
		cheapest = min(cheapest, ratio)
	}
	if cheapest > limit {
		t.Errorf("a backup reads %.1f times the data, want at most %d", cheapest, limit)
	}
}
