package mirrorcmd

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/gateway/monitor/diagnosis"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

func expectNoMirrorTodo(r clitest.Region) {
	r.T.Helper()
	if out := r.Expect(0, " mirrors ", "status"); strings.Contains(out, "the mirror in") || strings.Contains(out, "behind") {
		r.T.Errorf("the status has something to do for a mirror:\n%s", out)
	}
}

func TestAChainOfMirrorsShowsItsWholeLag(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		origin := r.AddRegion(9002, clitest.OneNode)
		origin.Store(inprocess.Keys{"app/db/a": "1"})
		r.Source.Store(inprocess.Keys{"top/own": "1"})
		first := r.StartMirror("-from", origin.URL, "-gateway", r.Source.URL, "app/", "top/app/")
		r.AwaitHint("up to date")
		r.StartMirror("top/")
		r.AwaitEqual("top/")
		expectNoMirrorTodo(r.Target)
		first.Stop()
		time.Sleep(5*time.Minute + time.Second)
		stopped := r.Source.Checkpoint("top/app/").Time

		r.Target.Expect(0, "start ringkv mirror if it doesn't run", "status", "-gateway", r.Source.URL)
		r.Target.Expect(0, "run ringkv status in the source", "status")
		var status diagnosis.Status
		out := r.Target.Expect(0, "", "status", "-json")
		if err := json.Unmarshal([]byte(out), &status); err != nil || len(status.Todo) == 0 ||
			!strings.HasPrefix(status.Todo[len(status.Todo)-1].Trouble, "the mirror in top/ is behind") {
			t.Errorf("status -json: %v\n%s", err, out)
		}
		r.Mirror(0, "itself a copy", "-once", "top/app/db/", "inner/")
		r.Target.Expect(0, "has all writes until "+utcTime(stopped), "promote", "inner/")
		r.Mirror(0, "up to date", "-once", "-exclude", "app/", "top/", "beside/")
		r.Target.Expect(0, "(0s ago)", "promote", "beside/")

		r.Target.Expect(0, "is promoted", "promote", "-gateway", r.Source.URL, "top/app/")
		r.Await("the end of the chain", func() bool { return r.Target.Checkpoint("top/").Time.After(stopped) })
		expectNoMirrorTodo(r.Target)
	})
}

func TestAMirrorOfAnIncompleteCopyIsIncomplete(t *testing.T) {
	small := clitest.OneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	clitest.WithRegionsOf(t, small, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
		origin := r.AddRegion(9002, clitest.OneNode)
		firstHop := []string{"-from", origin.URL, "-gateway", r.Source.URL, "-once", "app/"}
		for _, c := range [][2]string{{"1/", "its first copy never ended"}, {"2/", "a copy in the middle of a change"}} {
			folder, says := c[0], c[1]
			origin.Store(inprocess.NumberedKeys("app/"+folder, 10, strings.Repeat("v", 15_000)))
			r.Source.SetInterceptor(afterOneStep(t))
			r.Mirror(1, "bad_request", firstHop...)
			r.Mirror(0, "itself a copy", "-once", "app/", folder)
			r.Target.Expect(1, says, "promote", folder)
			r.Source.SetInterceptor(nil)
			r.Mirror(0, "up to date", firstHop...)
		}
	})
}

func TestADeadMirrorIsBehindWhateverItsTime(t *testing.T) {
	for name, complete := range map[string]time.Time{"first copy": {}, "fast clock": time.Now().Add(time.Hour)} {
		for idle, want := range map[time.Duration]bool{time.Minute: false, 6 * time.Minute: true} {
			if got := clustercmd.IsBehind(checkpoint.Checkpoint{Time: complete,
				Version: record.At(time.Now().Add(-idle))}); got != want {
				t.Errorf("%s, %v after the last step: isBehind = %v", name, idle, got)
			}
		}
	}
}

func TestAMirrorNamesMisleadingArguments(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"config/a": "1", "config/tmp/b": "1", "secrets/a": "2"})
		r.Mirror(0, "copies the source's config/ into secrets/", "-once", "config/", "secrets/")
		r.Mirror(0, "secrets/ is up to date with config/ of", "-once", "config/", "secrets/")
		r.Target.Expect(0, "Its keys come from config/.", "status")
		for prefix, warns := range map[string]bool{"tmp/": false, "tmp/*": true, "tmp/,a": true} {
			_, _, said := r.Target.Ringkv("mirror", "-from", r.Source.URL, "-replace", "-dry-run", "-exclude", prefix, "config/")
			if strings.Contains(said, "leaves out nothing") != warns {
				t.Errorf("with -exclude %s, the mirror says: %s", prefix, said)
			}
		}
	})
}
