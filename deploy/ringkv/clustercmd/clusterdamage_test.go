package clustercmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

func TestUnreadableRecordsAreReportedAndRepaired(t *testing.T) {
	const segmentBytes = 128 << 10
	o := inprocess.Options{NodeArgs: []string{"RINGKV_FAULT_SEGMENT_BYTES=131072"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		keys := inprocess.NumberedKeys("app/", 300, strings.Repeat("v", 2000))
		c.Store(t, "g1", keys)
		segments, _ := filepath.Glob(filepath.Join(c.NodeData("n1"), "segment-*.jsonl"))
		if err := os.Truncate(segments[len(segments)-2], segmentBytes/4*3); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Minute) // no client reads, so the scrub has to find it
		if status := fetchStatusText(c); !strings.Contains(status, "n1 has found") || strings.Contains(status, "yet to repair") {
			t.Errorf("the status is: %s", status)
		}
		c.Restart(t, "n1")
		c.WaitWhole(t)
		c.Kill(t, "n2")
		c.ExpectKeys(t, "g1", "app/", keys)
	})
}
