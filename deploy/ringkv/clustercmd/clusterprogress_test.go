package clustercmd

import (
	"math"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/integration/inprocess"
)

func TestTheStatusTellsHowFarANewDiskIs(t *testing.T) {
	const keys = 500
	clitest.WithCluster(t, inprocess.Options{Nodes: 3}, func(t *testing.T, c clitest.Cluster) {
		c.Store(t, "g1", inprocess.NumberedKeys("app/", keys, strings.Repeat("v", 8<<10)))
		c.Kill(t, "n3")
		c.Wipe(t, "n3")
		c.Start(t, "n3", "-move-rate", "32KiB")
		estimates := map[time.Time]time.Duration{}
		for began, copied := time.Now(), 0.0; copied < 1; {
			time.Sleep(3 * time.Second)
			var status diagnosis.Status
			err := c.Client.Ask(t, c.Addr, "/cluster", &status)
			if err != nil || time.Since(began) > 10*time.Minute {
				t.Fatalf("the move doesn't end: %+v, %v", status.Move, err)
			}
			copied = float64(c.MemoryOf("n3").Keys) / keys
			if status.Move != nil && math.Abs(status.Move.Progress-copied) > 0.15 {
				t.Errorf("%.2f of the keys are copied, and the status says %+v", copied, status.Move)
			}
			if status.Left() > 0 && copied < 0.9 {
				estimates[time.Now()] = status.Left()
			}
		}
		if len(estimates) == 0 {
			t.Error("the status never tells the time left")
		}
		for at, left := range estimates {
			if took := time.Since(at); left < took/3 || left > 3*took {
				t.Errorf("the status said that %v were left, and it took %v", left, took)
			}
		}
	})
}
