package main

import (
	"strings"
	"testing"
	"time"

	"ringkv/integration/inprocess"
	"ringkv/integration/tier"
)

func TestATimeBeforeTheFoundingMeansNoKeys(t *testing.T) {
	tier.SkipUnderRace(t)
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		before := time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
		c.expect(0, "", "put", "app/k", "first")
		version := strings.Trim(c.send("PUT", "/kv/app/k", "", []byte("second")).Get("ETag"), `"`)
		c.expect(0, "app/k\t-\t\"second\"", "diff", "-since", "1h", "app/")
		c.expect(0, `"first"`, "log", "-since", "30d", "app/k")
		c.expect(1, "didn't exist yet", "undo", "-yes", "-to", "1h", "app/")
		c.expect(1, "didn't exist yet", "undo", "-yes", "-to", "1h", "app/k")
		statuses := map[string]int{"/kv/app/k": 404, "/export": 410, "/v1/kv/app/k": 410, "/v1/kv/?recurse": 410}
		for path, want := range statuses {
			if r := c.Client.Do(t.Context(), "GET", c.addr, "/at/"+before+path, nil); r.Status != want {
				t.Errorf("/at/TIME%s = %v, want %d", path, r, want)
			}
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
		c.expect(1, "doesn't reach that far back", "log", "-since", "1h", "app/")
		if r := c.Client.Do(t.Context(), "GET", c.addr, "/at/"+before+"/kv/app/k", nil); r.Status != 410 {
			t.Errorf("/at/TIME/kv/ = %v after a gap, want 410", r)
		}
	})
}
