package historycmd

import (
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestATimeBeforeTheFoundingMeansNoKeys(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		before := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
		c.Expect(0, "", "put", "app/k", "first")
		version := strings.Trim(c.Send("PUT", "/kv/app/k", "", []byte("second")).Get("ETag"), `"`)
		c.Expect(0, "app/k\t-\t\"second\"", "diff", "-since", "1h", "app/")
		c.Expect(0, `"first"`, "log", "-since", "30d", "app/k")
		c.Expect(1, "doesn't reach that far back", "undo", "-yes", "-to", "1h", "app/")
		c.Expect(1, "doesn't reach that far back", "undo", "-yes", "-to", "1h", "app/k")
		statuses := map[string]int{"/kv/app/k": 410, "/export": 410, "/v1/kv/app/k": 410, "/v1/kv/?recurse": 410}
		for path, want := range statuses {
			if r := c.Client.Do(t.Context(), "GET", c.Addr, "/at/"+before+path, nil); r.Status != want {
				t.Errorf("/at/TIME%s = %v, want %d", path, r, want)
			}
		}
		// Released commands plan an undo from this log.
		if r := c.Client.Do(t.Context(), "GET", c.Addr, "/log/app/?changed&snapshot&since="+before, nil); r.Status != 410 {
			t.Errorf("/log/ = %v, want 410", r)
		}
		body := `{"keys":[{"key":"app/k","version":"` + version + `"}]}`
		if r := c.Client.Do(t.Context(), "POST", c.Addr, "/undo/app/?to="+before, &body); r.Status != 410 {
			t.Errorf("/undo/ = %v, want 410", r)
		}

		c.Start(t, "n2")
		c.WaitRing(t, "n1", "n2")
		time.Sleep(time.Minute)
		c.Expect(0, `"first"`, "log", "-since", "1h", "app/")

		for _, period := range []string{"0", "168h"} { // this leaves a gap in the history
			c.Restart(t, "n1", "-history", period)
			c.Restart(t, "n2", "-history", period)
			c.WaitWhole(t)
			c.OutwaitSkew()
		}
		c.Expect(0, "history of these keys begins only at", "log", "-since", "1h", "app/")
	})
}

func TestNoKeysIsOnlySaidIfNothingWasLost(t *testing.T) {
	three := inprocess.Options{Static: true, Nodes: 3, Replicas: 3}
	write := func(c clitest.Cluster) {
		c.Expect(0, "", "put", "app/gone", "first")
		c.Expect(0, "", "rm", "app/gone")
		time.Sleep(time.Minute)
	}
	wipe := func(c clitest.Cluster, ids ...string) {
		c.Kill(c.T, ids...)
		for _, id := range ids {
			c.Wipe(c.T, id)
			c.Start(c.T, id)
		}
		c.WaitWhole(c.T)
	}
	for _, state := range []struct {
		name     string
		options  inprocess.Options
		complete bool
		reach    func(c clitest.Cluster)
	}{
		{"new", three, true, write},
		{"restarted", clitest.SmallCluster, true, func(c clitest.Cluster) { write(c); c.Restart(c.T, "n1") }},
		{"two nodes begin late", three, true, func(c clitest.Cluster) { time.Sleep(time.Minute); wipe(c, "n1", "n2"); write(c) }},
		{"one disk replaced", three, true, func(c clitest.Cluster) { write(c); wipe(c, "n1") }},
		{"two disks replaced", three, false, func(c clitest.Cluster) { write(c); wipe(c, "n1", "n2") }},
		{"and the third node is down", three, false, func(c clitest.Cluster) { write(c); wipe(c, "n1", "n2"); c.Kill(c.T, "n3") }},
		{"in memory", clitest.InMemory, false, write},
		{"switched off", clitest.SmallCluster, false, func(c clitest.Cluster) { write(c); c.Restart(c.T, "n1", "-history", "0") }},
		{"switched off and on", clitest.SmallCluster, false, func(c clitest.Cluster) {
			write(c)
			c.Restart(c.T, "n1", "-history", "0")
			c.WaitWhole(c.T)
			c.Restart(c.T, "n1", "-history", "168h")
		}},
		{"adopted", inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}, false,
			func(c clitest.Cluster) { write(c); c.Expect(0, "", "adopt", "-yes", "app/") }},
	} {
		t.Run(state.name, func(t *testing.T) {
			if state.name != "new" && state.name != "two disks replaced" {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			clitest.WithCluster(t, state.options, func(_ *testing.T, c clitest.Cluster) {
				state.reach(c)
				time.Sleep(20 * time.Second)
				c.Expect(0, "", "put", "app/k", "now")
				c.Expect(1, "history", "undo", "-yes", "-to", "1h", "app/")
				if state.complete {
					c.Expect(0, "app/k\t-\t\"now\"", "diff", "-since", "1h", "app/")
					c.Expect(0, `"first"`, "log", "-since", "30d", "app/")
					c.Expect(0, "history begins at its first start", "log", "-since", "30d", "app/")
					c.Expect(1, "and then is unknown", "log", "-exit-if-no", "10", "-since", "30d", "app/typo")
					c.Expect(1, "history", "get", "-exit-if-no", "10", "-at", "1h", "app/k")
					return
				}
				c.Expect(1, "history", "diff", "-since", "1h", "app/")
				c.Expect(1, "history", "log", "-exit-if-no", "10", "-since", "1h", "app/typo")
				c.Expect(1, "history", "get", "-exit-if-no", "10", "-at", "1h", "app/k")
			})
		})
	}
}
