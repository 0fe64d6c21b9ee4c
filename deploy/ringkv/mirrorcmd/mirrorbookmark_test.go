package mirrorcmd

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests when -once does without the comparison of a large copy.

// onceCompares runs a mirror with -once, checks the copy, and reports whether the mirror has compared the folders.
func onceCompares(r *clitest.Regions) bool {
	r.T.Helper()
	var hasCompared atomic.Bool
	r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		if isSum(req) {
			hasCompared.Store(true)
		}
		gateway.ServeHTTP(w, req)
	})
	r.Mirror(0, "up to date", "-once", "app/")
	r.ExpectEqual()
	return hasCompared.Load()
}

func TestOnceFindsLateWritesWithoutAComparison(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withMirrorWorld(t, true, func(w *mirrorWorld) {
		w.Source.Store(inprocess.NumberedKeys("app/many/", 2010, "v"))
		// A busy node is often late for a moment, which must cost no bookmark.
		w.Source.SetInterceptor(func(rw http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Query().Has("paged") {
				w.Source.Hold(w.T, "n2", "g1")
				time.AfterFunc(300*time.Millisecond, func() { w.Source.Heal(w.T, "n2", "g1") })
			}
			gateway.ServeHTTP(rw, req)
		})
		if !onceCompares(w.Regions) {
			w.T.Error("the first copy isn't compared")
		}
		release := w.delayWrites("app/new", "app/static0")
		time.Sleep(23 * time.Second)
		if onceCompares(w.Regions) { // this run takes the cursor past the timestamps of those writes
			w.T.Error("the folders are compared again")
		}
		release()
		time.Sleep(antiEntropyTime)
		if onceCompares(w.Regions) || w.Target.Keys("app/")["app/new"] == "" {
			w.T.Error("the folders were compared, or the late write is missing")
		}
		// The dead node may be the only one whose feed names some write.
		w.Source.Kill(w.T, "n1")
		if !onceCompares(w.Regions) {
			w.T.Error("the folders weren't compared although a node is down")
		}
	})
}

func TestWhenOnceComparesALargeCopy(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		overflowFeeds := func(value string) { r.Source.Store(inprocess.NumberedKeys("app/many/", 2100, value)) }
		expect := func(want bool, when string) {
			t.Helper()
			if got := onceCompares(r); got != want {
				t.Errorf("%s, -once compares: %v, want %v", when, got, want)
			}
		}
		for _, value := range []string{"1", "2"} {
			r.Source.Store(inprocess.NumberedKeys("app/"+value+"/", 1500, value))
			expect(false, "after fewer changes than the feeds name")
		}
		overflowFeeds("3")
		expect(true, "after more changes")

		overflowFeeds("4")
		service := r.StartMirror("app/")
		r.AwaitHint("up to date")
		service.Stop()
		expect(false, "after a service")

		r.Source.SetInterceptor(withoutComparisons)
		expect(false, "with a source that can't compare")
		r.Source.SetInterceptor(nil)
		expect(true, "after a run with that source")
	})
}

func TestADifferenceLeavesNoBookmark(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.Keys{"app/a": "1", "app/b": "1"})
		if r.Target.Checkpoint("app/").Bookmark == "" {
			t.Fatal("an equal copy has no bookmark")
		}
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				req.URL.RawQuery += "&exclude=a"
			}
			gateway.ServeHTTP(w, req)
		})
		r.StartMirror("app/")
		time.Sleep(30 * time.Second)
		if c := r.Target.Checkpoint("app/"); c.Bookmark != "" {
			t.Errorf("the checkpoint is %+v", c)
		}
	})
}
