package migration_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/core/kv"
	"ringkv/gateway/core/ownership"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/clustertest"
	"ringkv/integration/harness/tier"
)

// deleteTree begins the event by which a release deletes old copies.
const deleteTree = string(clustertest.DeleteTree) + " "

// releaseKeepingCopies releases app/ as a mover does that dies right after the switch.
func (g *gateway) releaseKeepingCopies() {
	g.t.Helper()
	g.trap(deleteTree, 0).result <- errNoQuorum
	g.ok(releaseApp, "old_copies_error")
}

// wantOnNodes checks the keys that the nodes have, besides the cluster's own.
func (w *world) wantOnNodes(want ...string) {
	w.t.Helper()
	got := slices.DeleteFunc(w.nodes.Keys(), func(key string) bool { return strings.HasPrefix(key, record.ReservedPrefix) })
	if !slices.Equal(got, want) {
		w.t.Errorf("the nodes have %.300s, want %q", fmt.Sprint(got), want)
	}
}

func TestAReleaseDeletesItsOldCopiesByOneDecision(t *testing.T) {
	tier.CI(t)
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		a.ok("POST /folders?folder=apple/&to=ringkv")
		a.ok("PUT /v1/kv/apple/a 1")
		a.ok("PUT /v1/kv/app/l?acquire=" + first + " leader")
		for i := range 1200 {
			w.inRingkv("a client's", fmt.Sprint("app/k", i))
		}
		a.ok(releaseApp)
		w.wantOnNodes("apple/a")
		if n := a.count(deleteTree); n != 1 || len(w.storedMarks()) > 0 {
			t.Errorf("the release has made %d deletions, and stored the marks %q", n, w.storedMarks())
		}
		a.wantValue("app/k7", "a client's")
		a.ok("GET /v1/kv/app/l", first)
		a.ok(adoptApp, `"copies": 1202`)
		a.wantValue("app/k7", "a client's")
	})
}

func TestAReleaseOfAllKeysSparesThoseOfRingkv(t *testing.T) {
	inWorld(t, func(w *world) {
		w.inConsul("old", "app/a", "redis/a", "ring", "ringkv", "ringkvs", ".ring", "é/a")
		g := w.gateway("*")
		g.ok("POST /folders?folder=&to=ringkv")
		w.inRingkv("own", "ringkv/own", record.ReservedPrefix+"own")
		g.ok("POST /folders?folder=&to=consul")
		w.wantOnNodes("ringkv/own")
		if !w.nodes.Held(record.ReservedPrefix+"own").Exists() || !w.table().Folders[""].Marked {
			t.Errorf("one of ringkv's keys is gone, or the table is %+v", w.table())
		}
		g.wantValue("ring", "old")
	})
}

func TestASecondReleaseDeletesWhatTheFirstHasLeft(t *testing.T) {
	withApp(t, func(w *world, a, b *gateway) {
		a.ok(adoptApp)
		for _, key := range []string{"app/b", "app/x", "app/x/b", "app/y/b"} {
			a.ok("PUT /v1/kv/" + key + " 1")
		}
		a.releaseKeepingCopies()
		time.Sleep(time.Second)
		w.inRingkv("only copy", "app/y/stray")
		b.ok(releaseApp+"&plan", `"already": true`, `"old_copies": 5`)
		w.wantOnNodes("app/a", "app/b", "app/x", "app/x/b", "app/y/b", "app/y/stray")

		// The subfolder is adopted between the release's list and its deletion.
		paused := b.trap(deleteTree, 0)
		release := b.startUntil(paused, releaseApp)
		a.ok("POST /folders?folder=app/x/&to=ringkv")
		paused.resume()
		release.want(http.StatusConflict, "adopt has begun")
		a.wantValue("app/x/b", "1")

		a.ok("POST /folders?folder=app/y/&to=consul", `"old_copies": 1`)
		w.wantOnNodes("app/a", "app/b", "app/x", "app/x/b", "app/y/stray")
		b.ok(releaseApp)
		w.wantOnNodes("app/y/stray")
		b.want(adoptApp, http.StatusConflict, "app/y/stray")
	})
}

// The adoption writes no key, since each old copy equals Consul's value.
func TestALateCleanupSparesTheKeysOfAnAdoption(t *testing.T) {
	for _, isUnderWay := range []bool{true, false} {
		withApp(t, func(_ *world, a, b *gateway) {
			a.ok(adoptApp)
			late := a.trap(deleteTree, 0)
			release := a.startUntil(late, releaseApp)
			switching := b.beforeStep(switchStep)
			adoption := b.startUntil(switching, adoptApp)
			if !isUnderWay {
				switching.resume()
			}
			late.resume()
			release.want(http.StatusOK, "adopt has begun")
			if isUnderWay {
				switching.resume()
			}
			adoption.want(http.StatusOK, `"copies": 0`)
			b.wantValue("app/a", "old")
		})
	}
}

func TestAnAdoptionOvertakesACleanupThatHasCheckedTheTable(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		g := w.lazyGateway("*")
		announcing := g.trap(deleteTree, 0)
		release := g.startUntil(announcing, releaseApp)
		checked := g.trap("got "+record.FoldersKey, 0)
		announcing.resume()
		release.reaches(checked)
		a.ok(adoptApp)
		checked.resume()
		release.want(http.StatusOK)
		a.wantValue("app/a", "old")
	})
}

func TestACleanupSparesWhatIsWrittenAfterItsList(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		paused := a.trap(deleteTree, 0)
		release := a.startUntil(paused, releaseApp)
		time.Sleep(time.Second)
		w.inRingkv("only copy", "app/s")
		paused.resume()
		release.want(http.StatusOK)
		w.wantOnNodes("app/s")
		a.want(adoptApp, http.StatusConflict, "app/s")
	})
}

// Consul has never got these values.
func TestAFolderThatWasReleasedWithoutACopyKeepsItsKeys(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.editTable(a, func(t *ownership.Table) { t.Folders["app/"] = ownership.Entry{In: ownership.Unknown, Turn: 2} })
		a.ok(releaseApp + "&no-copy")
		a.ok(releaseApp, `"already": true`)
		w.wantOnNodes("app/a")
	})
}

// A hookedRecorder calls a function before the first byte of the body.
type hookedRecorder struct {
	*httptest.ResponseRecorder
	hook func()
}

func (r *hookedRecorder) Write(b []byte) (int, error) {
	if hook := r.hook; hook != nil {
		r.hook = nil
		hook()
	}
	return r.ResponseRecorder.Write(b)
}

// withReleaseDuring has app/ move to Consul, and its keys deleted, once a long response has begun.
func withReleaseDuring(t *testing.T, path string, check func(w *httptest.ResponseRecorder, keys int, isAborted bool)) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.folderCache = 64 << 10
		b := w.gateway("*")
		keys := make([]string, 6*kv.PageSize)
		for i := range keys {
			keys[i] = fmt.Sprint("app/long/", i)
		}
		w.inRingkv("1", keys...)
		if err := b.router.Values().Take(64<<20 - 600<<10); err != nil {
			t.Fatal(err)
		}
		response := &hookedRecorder{httptest.NewRecorder(), func() {
			w.editTable(a, func(t *ownership.Table) { t.Folders["app/"] = ownership.Entry{In: ownership.Consul, Turn: 2} })
			if _, err := w.nodes.DeleteTree(w.t.Context(), coordinator.TreeDeletion{Prefix: "app/"}); err != nil {
				t.Error(err)
			}
		}}
		defer func() {
			err, _ := recover().(error)
			check(response.ResponseRecorder, len(keys), errors.Is(err, http.ErrAbortHandler))
		}()
		b.router.ServeHTTP(response, httptest.NewRequestWithContext(w.t.Context(), "GET", "http://localhost"+path, nil))
	})
}

func TestALongListOutlastsARelease(t *testing.T) {
	tier.CI(t)
	withReleaseDuring(t, "/v1/kv/app/long/?recurse", func(w *httptest.ResponseRecorder, keys int, isAborted bool) {
		if got := strings.Count(w.Body.String(), `"Key"`); isAborted || got != keys {
			t.Errorf("the list has %d of %d keys; aborted: %v", got, keys, isAborted)
		}
	})
}

// The rest of the export would lack the keys that are Consul's by then.
func TestALongExportFailsAtARelease(t *testing.T) {
	tier.CI(t)
	withReleaseDuring(t, "/export?prefix=app/long/", func(w *httptest.ResponseRecorder, keys int, isAborted bool) {
		if !isAborted {
			t.Errorf("the export ends with %d, and %d of %d keys", w.Code, strings.Count(w.Body.String(), "\n"), keys)
		}
	})
}
