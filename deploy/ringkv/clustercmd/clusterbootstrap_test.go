package clustercmd

import (
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// After a power cut, Consul has lost its data and n3 its disk. n3 starts first.
func TestALoneEmptyNodeFoundsNoCluster(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{NodeArgs: []string{"-bootstrap-expect", "3"}}, func(t *testing.T, c clitest.Cluster) {
		if took := time.Since(inprocess.Epoch); took > 5*time.Second {
			t.Errorf("founding the cluster took %v of fake time", took)
		}
		keys := inprocess.NumberedKeys("app/", 20, "kept")
		c.Store(t, "g1", keys)
		c.Kill(t, "g1", "n1", "n2", "n3")
		c.Consul.Empty()
		c.Wipe(t, "n3")
		c.Start(t, "n3")
		c.Start(t, "g1")

		expectWaiting := func(why string) {
			t.Helper()
			time.Sleep(15 * time.Second) // the controller waits up to 10 s for more nodes
			for _, name := range []string{"g1", "n3"} {
				for _, request := range []string{"GET /kv/app/1", "GET /v1/kv/app/1", "GET /v1/kv/app/?recurse",
					"PUT /v1/kv/app/1?cas=0"} {
					method, path, _ := strings.Cut(request, " ")
					if r := c.Client.Do(t.Context(), method, c.Address(t, name), path, nil); r.Status < 500 {
						t.Fatalf("%s at %s = %v, want an error", request, name, r)
					}
				}
			}
			for name, path := range map[string]string{"g1": "/readyz", "n3": "/in-sync"} {
				r := c.Client.Do(t.Context(), "GET", c.Address(t, name), path, nil)
				if r.Status != 503 || !strings.Contains(r.Text, why) {
					t.Errorf("%s of %s = %v, want 503 and %q", path, name, r, why)
				}
			}
			c.Expect(2, why, "status")
			c.Expect(1, "", "backup", t.TempDir())
		}
		expectWaiting("-bootstrap-expect waits for 3 nodes, of which 1 can be reached: start the nodes that have data")
		c.Start(t, "n1")
		expectWaiting("Consul has lost the placement of n1")

		c.Start(t, "n2")
		c.WaitWhole(t)
		c.Expect(0, "All keys have three copies", "status")
		c.Kill(t, "n1")
		c.ExpectKeys(t, "g1", "app/", keys)
	})
}
