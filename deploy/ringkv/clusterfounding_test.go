package main

import (
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestATimeBeforeTheFoundingMeansNoKeys(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		before := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
		c.expect(0, "", "put", "app/k", "first")
		version := strings.Trim(c.send("PUT", "/kv/app/k", "", []byte("second")).Get("ETag"), `"`)
		c.expect(0, "app/k\t-\t\"second\"", "diff", "-since", "1h", "app/")
		c.expect(0, `"first"`, "log", "-since", "30d", "app/k")
		c.expect(1, "doesn't reach that far back", "undo", "-yes", "-to", "1h", "app/")
		c.expect(1, "doesn't reach that far back", "undo", "-yes", "-to", "1h", "app/k")
		statuses := map[string]int{"/kv/app/k": 410, "/export": 410, "/v1/kv/app/k": 410, "/v1/kv/?recurse": 410}
		for path, want := range statuses {
			if r := c.Client.Do(t.Context(), "GET", c.addr, "/at/"+before+path, nil); r.Status != want {
				t.Errorf("/at/TIME%s = %v, want %d", path, r, want)
			}
		}
		// Released commands plan an undo from this log.
		if r := c.Client.Do(t.Context(), "GET", c.addr, "/log/app/?changed&snapshot&since="+before, nil); r.Status != 410 {
			t.Errorf("/log/ = %v, want 410", r)
		}
		body := `{"keys":[{"key":"app/k","version":"` + version + `"}]}`
		if r := c.Client.Do(t.Context(), "POST", c.addr, "/undo/app/?to="+before, &body); r.Status != 410 {
			t.Errorf("/undo/ = %v, want 410", r)
		}

		c.Start(t, "n2")
		c.WaitRing(t, "n1", "n2")
		time.Sleep(time.Minute)
		c.expect(0, `"first"`, "log", "-since", "1h", "app/")

		for _, period := range []string{"0", "168h"} { // this leaves a gap in the history
			c.Restart(t, "n1", "-history", period)
			c.Restart(t, "n2", "-history", period)
			c.WaitWhole(t)
			c.outwaitSkew()
		}
		c.expect(0, "history of these keys begins only at", "log", "-since", "1h", "app/")
	})
}

func TestNoKeysIsOnlySaidIfNothingWasLost(t *testing.T) {
	three := inprocess.Options{Static: true, Nodes: 3, Replicas: 3}
	write := func(c testCluster) {
		c.expect(0, "", "put", "app/gone", "first")
		c.expect(0, "", "rm", "app/gone")
		time.Sleep(time.Minute)
	}
	wipe := func(c testCluster, ids ...string) {
		c.Kill(c.t, ids...)
		for _, id := range ids {
			c.Wipe(c.t, id)
			c.Start(c.t, id)
		}
		c.WaitWhole(c.t)
	}
	for _, state := range []struct {
		name     string
		options  inprocess.Options
		complete bool
		reach    func(c testCluster)
	}{
		{"new", three, true, write},
		{"restarted", smallCluster, true, func(c testCluster) { write(c); c.Restart(c.t, "n1") }},
		{"two nodes begin late", three, true, func(c testCluster) { time.Sleep(time.Minute); wipe(c, "n1", "n2"); write(c) }},
		{"one disk replaced", three, true, func(c testCluster) { write(c); wipe(c, "n1") }},
		{"two disks replaced", three, false, func(c testCluster) { write(c); wipe(c, "n1", "n2") }},
		{"and the third node is down", three, false, func(c testCluster) { write(c); wipe(c, "n1", "n2"); c.Kill(c.t, "n3") }},
		{"in memory", inMemory, false, write},
		{"switched off", smallCluster, false, func(c testCluster) { write(c); c.Restart(c.t, "n1", "-history", "0") }},
		{"switched off and on", smallCluster, false, func(c testCluster) {
			write(c)
			c.Restart(c.t, "n1", "-history", "0")
			c.WaitWhole(c.t)
			c.Restart(c.t, "n1", "-history", "168h")
		}},
		{"adopted", inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}, false,
			func(c testCluster) { write(c); c.expect(0, "", "adopt", "-yes", "app/") }},
	} {
		t.Run(state.name, func(t *testing.T) {
			if state.name != "new" && state.name != "two disks replaced" {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			withCluster(t, state.options, func(_ *testing.T, c testCluster) {
				state.reach(c)
				time.Sleep(20 * time.Second)
				c.expect(0, "", "put", "app/k", "now")
				c.expect(1, "history", "undo", "-yes", "-to", "1h", "app/")
				if state.complete {
					c.expect(0, "app/k\t-\t\"now\"", "diff", "-since", "1h", "app/")
					c.expect(0, `"first"`, "log", "-since", "30d", "app/")
					c.expect(0, "history begins at its first start", "log", "-since", "30d", "app/")
					c.expect(1, "and then is unknown", "log", "-exit-if-no", "10", "-since", "30d", "app/typo")
					c.expect(1, "history", "get", "-exit-if-no", "10", "-at", "1h", "app/k")
					return
				}
				c.expect(1, "history", "diff", "-since", "1h", "app/")
				c.expect(1, "history", "log", "-exit-if-no", "10", "-since", "1h", "app/typo")
				c.expect(1, "history", "get", "-exit-if-no", "10", "-at", "1h", "app/k")
			})
		})
	}
}
