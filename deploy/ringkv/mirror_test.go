package main

import (
	"encoding/json"
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

func TestAMirrorFailsOverAndBack(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "app/b": "1", "other/c": "1"})
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		r.source.store(inprocess.Keys{"app/a": "2", "app/b": "", "app/c": "2"})
		r.awaitEqual("app/")
		r.target.expectKeys("", inprocess.Keys{"app/a": "2", "app/c": "2"})

		time.Sleep(time.Minute)
		if age := time.Since(r.target.checkpoint("app/").Time); age > 6*time.Second {
			t.Errorf("the checkpoint of an idle folder is %v old", age)
		}
		r.source.cut()
		complete := r.target.checkpoint("app/")
		r.source.store(inprocess.Keys{"app/late": "3"})
		time.Sleep(time.Minute)
		r.target.expect(0, "app/ mirrors "+complete.Cluster+": complete as of 1m", "status")
		var status struct {
			State   string
			Mirrors []mirrorLag
		}
		out := r.target.expect(0, "", "status", "-json")
		if err := json.Unmarshal([]byte(out), &status); err != nil || status.State == "" || len(status.Mirrors) != 1 ||
			!status.Mirrors[0].Time.Equal(complete.Time) || *status.Mirrors[0].Lag < 60 || *status.Mirrors[0].Lag > 70 {
			t.Errorf("status -json: %v\n%s", err, out)
		}

		r.target.expect(0, "app/ is promoted, and has all writes until "+shortTime(complete.Time), "promote", "app/")
		r.target.expect(0, "app/ was already promoted, and has all writes until", "promote", "-all")
		r.target.expect(0, `"mirrors":[]`, "status", "-json")
		r.source.heal()
		service.expectEnd("app/ is promoted")
		r.mirror(1, "app/ is promoted", "app/")
		r.target.store(inprocess.Keys{"app/a": "4", "app/d": "4"})
		after := inprocess.Keys{"app/a": "4", "app/c": "2", "app/d": "4"}
		r.target.expectKeys("app/", after)

		back := []string{"mirror", "-gateway", r.source.url, "-from", r.target.url, "app/"}
		r.target.expect(1, "-replace", back...)
		r.target.expect(0, "app/late\tdelete", append(back, "-replace", "-yes")...)
		r.source.expectKeys("app/", after)
		r.target.expect(0, "is promoted", "promote", "-gateway", r.source.url, "app/")
		r.mirror(0, "up to date", "-replace", "app/")
		r.mirror(0, "up to date", "-once", "app/")
	})
}
