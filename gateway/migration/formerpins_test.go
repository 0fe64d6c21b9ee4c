package migration_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/base/keyname"
	"ringkv/hashring/protocol/record"
)

func TestAReleaseDropsWhatAPinHasLeftInConsulOnlyIfItIsTold(t *testing.T) {
	for _, key := range []string{"app/a", "app/a-new"} { // ringkv has an old copy, or nothing
		inWorld(t, func(w *world) {
			w.inConsul("old", "app/a")
			g := w.gateway("*")
			g.ok(adoptApp)
			g.stop()
			w.pins = []string{"app/a"}
			w.lazyGateway("*").withPinsEntered()
			w.inConsul("live", key)
			w.pins = nil
			g = w.gateway("*")
			g.want(releaseApp, http.StatusConflict, key, "-consul-keys", "-replace")
			if got := string(w.consul.pairs[key].Value); got != "live" {
				t.Errorf("after the refusal, Consul has %q", got)
			}
			g.ok(releaseApp + "&replace&plan")
			g.ok("PUT /v1/kv/" + key + " restored") // a new version doesn't say that it has Consul's value
			g.want(releaseApp, http.StatusConflict, key)

			g.ok("PUT /v1/kv/" + key + " live")
			g.ok("PUT /v1/kv/app/a-busy 1")
			drain := g.beforeStep(drainStep)
			move := g.startUntil(drain, releaseApp)
			g.ok("PUT /v1/kv/app/a-busy 2")
			drain.resume()
			move.want(http.StatusOK)
		})
	}
}

func TestAReleaseProtectsWhatAPinHasKeptOutOfTheAdoption(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("only copy", "app/a", "app/pinned")
		w.pins = []string{"app/pinned"}
		g := w.gateway("*")
		g.ok(adoptApp)
		g.stop()
		w.pins = nil
		w.gateway("*").want(releaseApp, http.StatusConflict, "app/pinned", "-replace")
	})
}

func TestTheFirstRequestAfterARestartKnowsOfEndedPins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("live", "locks/a")
		then := time.Now()
		export := keyfile.AppendLine(nil, record.Record{Key: "locks/a", Value: []byte("old"), Version: record.At(then)})
		time.Sleep(time.Minute)
		w.pins = []string{"locks/"}
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		g := w.gateway("app/")
		for _, line := range []string{"POST /import?replace " + string(export),
			"GET /at/" + then.UTC().Format(time.RFC3339) + "/v1/kv/locks/a"} {
			w.lazyGateway("app/").want(line, http.StatusNotImplemented, "-consul-keys")
		}
		g.wantValue("locks/a", "live")
	})
}

func TestAnOldCopyThatIsDatedAheadReplacesNoValue(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inRingkv("live", "locks/a")
		w.lazyGateway("").withPinsEntered()
		w.pins = nil
		g := w.gateway("")
		for ahead, status := range map[time.Duration]int{time.Hour: http.StatusNotImplemented, 0: http.StatusOK} {
			time.Sleep(time.Minute)
			rec := record.Record{Key: "locks/a", Value: []byte(ahead.String()), Version: record.At(time.Now().Add(ahead))}
			g.want("POST /import?replace "+string(keyfile.AppendLine(nil, rec)), status)
		}
	})
}

func TestWritesOfAShadowedKeyGetAWarning(t *testing.T) {
	inWorld(t, func(w *world) {
		w.pins = []string{"locks/"}
		g := w.gateway("")
		for _, line := range []string{"PUT /kv/locks/a 1", "DELETE /kv/locks/a"} {
			h := g.ok(line).Header()
			// The Go client of 0.12 goes by the first word.
			if !strings.HasPrefix(h.Get(keyname.WarningHeader), "-consul-keys") || h.Get(keyname.WarningNameHeader) != "shadowed" {
				t.Errorf("%s has the headers %q", line, h)
			}
		}
	})
}
