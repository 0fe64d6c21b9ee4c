package aged_test

import (
	"testing"
	"time"

	"ringkv/integration/harness/aged"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// The workloads run at a tenth of their pace, on segments of a tenth of the size.
func TestHistoryOfADay(t *testing.T) {
	tier.Verify(t)
	const scale, day = 10, 24 * time.Hour
	for name, w := range map[string]*aged.Workload{"Vault": aged.Vault(day), "Patroni": aged.Patroni(day)} {
		w.Secrets /= scale
		w.ConfigKeys /= scale
		w.PatroniClusters /= scale
		w.LoginEvery *= scale
		w.SegmentBytes = 64 << 20 / scale
		stats, err := w.Build(t.Context(), t.TempDir(), inprocess.Epoch)
		must(t, err)
		gigabytes := float64(stats.PastBytes*scale) / 1e9
		t.Logf("%s: %.3f GB of history, %.3f GB of segments", name, gigabytes, float64(stats.DiskBytes*scale)/1e9)
		if gigabytes > 0.95 {
			t.Errorf("%s has %.2f GB of history after a day, want at most 0.95", name, gigabytes)
		}
	}
}
