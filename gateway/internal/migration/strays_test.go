package migration

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"ringkv/gateway/record"
)

func TestAdoptReplacesWritesInRingkvOnlyIfItIsTold(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		adopt := func(want ...string) {
			t.Helper()
			a.want(adoptApp+"&plan", http.StatusConflict, want[0], "-replace")
			a.want(adoptApp, http.StatusConflict, want[0], "-replace")
			if got := string(w.nodes.Held(want[0]).Value); got != "hidden" {
				t.Errorf("after the refusal, %s has %q", want[0], got)
			}
			for _, line := range []string{adoptApp + "&replace&plan", adoptApp + "&replace"} {
				var got struct {
					Names []string `json:"replaced_in_ringkv"`
				}
				if a.ok(line).decode(&got); !slices.Equal(got.Names, want) {
					t.Errorf("%s names %q, want %q", line, got.Names, want)
				}
			}
		}
		w.inRingkv("hidden", "app/a", "app/b", "app/same")
		w.inConsul("hidden", "app/same")
		adopt("app/a", "app/b")

		a.ok(releaseApp)
		a.ok("PUT /v1/kv/app/a new") // ringkv's old copy is no loss
		time.Sleep(time.Second)
		w.inRingkv("hidden", "app/c")
		adopt("app/c")
	})
}

func TestTheCopiesOfAFailedAdoptionAreNoObstacle(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.startUntil(a.beforeStep(drainStep), adoptApp)
		b.ok("PUT /v1/kv/app/a new")
		b.ok(adoptApp)
		b.wantValue("app/a", "new")
	})
}

func TestAnOldCopyThatIsDatedAheadIsNoStray(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.nodes.Seed(record.Record{Key: "app/a", Value: []byte("ahead"), Origin: record.At(time.Now().Add(4 * time.Second))})
		a.ok(releaseApp)
		a.ok("PUT /v1/kv/app/a new")
		a.ok(adoptApp)
	})
}
