package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func (r region) expectNoMirrorTodo() {
	r.t.Helper()
	if out := r.expect(0, " mirrors ", "status"); strings.Contains(out, "the mirror in") || strings.Contains(out, "behind") {
		r.t.Errorf("the status has something to do for a mirror:\n%s", out)
	}
}

func TestAChainOfMirrorsShowsItsWholeLag(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		origin := r.addRegion(9002, oneNode)
		origin.store(inprocess.Keys{"app/db/a": "1"})
		r.source.store(inprocess.Keys{"top/own": "1"})
		first := r.startMirror("-from", origin.url, "-gateway", r.source.url, "app/", "top/app/")
		r.awaitHint("up to date")
		r.startMirror("top/")
		r.awaitEqual("top/")
		r.target.expectNoMirrorTodo()
		first.stop()
		time.Sleep(5*time.Minute + time.Second)
		stopped := r.source.checkpoint("top/app/").Time

		r.target.expect(0, "start ringkv mirror if it doesn't run", "status", "-gateway", r.source.url)
		r.target.expect(0, "run ringkv status in the source", "status")
		var status diagnosis.Status
		out := r.target.expect(0, "", "status", "-json")
		if err := json.Unmarshal([]byte(out), &status); err != nil || len(status.Todo) == 0 ||
			!strings.HasPrefix(status.Todo[len(status.Todo)-1].Trouble, "the mirror in top/ is behind") {
			t.Errorf("status -json: %v\n%s", err, out)
		}
		r.mirror(0, "itself a copy", "-once", "top/app/db/", "inner/")
		r.target.expect(0, "has all writes until "+utcTime(stopped), "promote", "inner/")
		r.mirror(0, "up to date", "-once", "-exclude", "app/", "top/", "beside/")
		r.target.expect(0, "(0s ago)", "promote", "beside/")

		r.target.expect(0, "is promoted", "promote", "-gateway", r.source.url, "top/app/")
		r.await("the end of the chain", func() bool { return r.target.checkpoint("top/").Time.After(stopped) })
		r.target.expectNoMirrorTodo()
	})
}

func TestAMirrorOfAnIncompleteCopyIsIncomplete(t *testing.T) {
	small := oneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	withRegionsOf(t, small, oneNode, func(t *testing.T, r *regions) {
		origin := r.addRegion(9002, oneNode)
		firstHop := []string{"-from", origin.url, "-gateway", r.source.url, "-once", "app/"}
		for _, c := range [][2]string{{"1/", "its first copy never ended"}, {"2/", "a copy in the middle of a change"}} {
			folder, says := c[0], c[1]
			origin.store(inprocess.NumberedKeys("app/"+folder, 10, strings.Repeat("v", 15_000)))
			r.source.setInterceptor(afterOneStep(t))
			r.mirror(1, "bad_request", firstHop...)
			r.mirror(0, "itself a copy", "-once", "app/", folder)
			r.target.expect(1, says, "promote", folder)
			r.source.setInterceptor(nil)
			r.mirror(0, "up to date", firstHop...)
		}
	})
}

func TestADeadMirrorIsBehindWhateverItsTime(t *testing.T) {
	for name, complete := range map[string]time.Time{"first copy": {}, "fast clock": time.Now().Add(time.Hour)} {
		for idle, want := range map[time.Duration]bool{time.Minute: false, 6 * time.Minute: true} {
			if got := isBehind(checkpoint.Checkpoint{Time: complete, Version: record.At(time.Now().Add(-idle))}); got != want {
				t.Errorf("%s, %v after the last step: isBehind = %v", name, idle, got)
			}
		}
	}
}

func TestAMirrorNamesMisleadingArguments(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"config/a": "1", "config/tmp/b": "1", "secrets/a": "2"})
		r.mirror(0, "copies the source's config/ into secrets/", "-once", "config/", "secrets/")
		r.mirror(0, "secrets/ is up to date with config/ of", "-once", "config/", "secrets/")
		r.target.expect(0, "Its keys come from config/.", "status")
		for prefix, warns := range map[string]bool{"tmp/": false, "tmp/*": true, "tmp/,a": true} {
			_, _, said := r.target.ringkv("mirror", "-from", r.source.url, "-replace", "-dry-run", "-exclude", prefix, "config/")
			if strings.Contains(said, "leaves out nothing") != warns {
				t.Errorf("with -exclude %s, the mirror says: %s", prefix, said)
			}
		}
	})
}
