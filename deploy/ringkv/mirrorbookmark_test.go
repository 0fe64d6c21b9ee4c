package main

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests when -once does without the comparison of a large copy.

// onceCompares runs a mirror with -once, checks the copy, and reports whether the mirror has compared the folders.
func (r *regions) onceCompares() bool {
	r.t.Helper()
	var hasCompared atomic.Bool
	r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		if isSum(req) {
			hasCompared.Store(true)
		}
		gateway.ServeHTTP(w, req)
	})
	r.mirror(0, "up to date", "-once", "app/")
	r.expectEqual()
	return hasCompared.Load()
}

func TestOnceFindsLateWritesWithoutAComparison(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withMirrorWorld(t, true, func(w *mirrorWorld) {
		w.source.store(inprocess.NumberedKeys("app/many/", 2010, "v"))
		// A busy node is often late for a moment, which must cost no bookmark.
		w.source.setInterceptor(func(rw http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Query().Has("paged") {
				w.source.Hold(w.t, "n2", "g1")
				time.AfterFunc(300*time.Millisecond, func() { w.source.Heal(w.t, "n2", "g1") })
			}
			gateway.ServeHTTP(rw, req)
		})
		if !w.onceCompares() {
			w.t.Error("the first copy isn't compared")
		}
		release := w.delayWrites("app/new", "app/static0")
		time.Sleep(23 * time.Second)
		if w.onceCompares() { // this run takes the cursor past the timestamps of those writes
			w.t.Error("the folders are compared again")
		}
		release()
		time.Sleep(antiEntropyTime)
		if w.onceCompares() || w.target.keys("app/")["app/new"] == "" {
			w.t.Error("the folders were compared, or the late write is missing")
		}
		// The dead node may be the only one whose feed names some write.
		w.source.Kill(w.t, "n1")
		if !w.onceCompares() {
			w.t.Error("the folders weren't compared although a node is down")
		}
	})
}

func TestWhenOnceComparesALargeCopy(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, _ *atomic.Int64) {
		overflowFeeds := func(value string) { r.source.store(inprocess.NumberedKeys("app/many/", 2100, value)) }
		expect := func(want bool, when string) {
			t.Helper()
			if got := r.onceCompares(); got != want {
				t.Errorf("%s, -once compares: %v, want %v", when, got, want)
			}
		}
		for _, value := range []string{"1", "2"} {
			r.source.store(inprocess.NumberedKeys("app/"+value+"/", 1500, value))
			expect(false, "after fewer changes than the feeds name")
		}
		overflowFeeds("3")
		expect(true, "after more changes")

		overflowFeeds("4")
		service := r.startMirror("app/")
		r.awaitHint("up to date")
		service.stop()
		expect(false, "after a service")

		r.source.setInterceptor(withoutComparisons)
		expect(false, "with a source that can't compare")
		r.source.setInterceptor(nil)
		expect(true, "after a run with that source")
	})
}

func TestADifferenceLeavesNoBookmark(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.Keys{"app/a": "1", "app/b": "1"})
		if r.target.checkpoint("app/").Bookmark == "" {
			t.Fatal("an equal copy has no bookmark")
		}
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				req.URL.RawQuery += "&exclude=a"
			}
			gateway.ServeHTTP(w, req)
		})
		r.startMirror("app/")
		time.Sleep(30 * time.Second)
		if c := r.target.checkpoint("app/"); c.Bookmark != "" {
			t.Errorf("the checkpoint is %+v", c)
		}
	})
}
