package migration_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"ringkv/gateway/core/ownership"
)

func TestRoutesOfRingkvHideOldCopies(t *testing.T) {
	withApp(t, func(w *world, a, _ *gateway) {
		a.ok(adoptApp)
		w.inRingkv("old copy", "web/a")
		now := fmt.Sprint(time.Now().Unix() + 1)
		for _, path := range []string{"/export", "/du", "/log/", "/at/" + now + "/export"} {
			got := a.ok("GET "+path, "app/")
			if strings.Contains(got.Body.String(), "web/") || got.Header().Get("Ringkv-In-Consul") == "" {
				t.Errorf("%s = %s, %v, want only app/, and a header that says so", path, got.Body, got.Header())
			}
		}
		a.ok("GET /at/"+now+"/v1/kv/app/?keys", "app/a")
		a.want("GET /at/"+now+"/v1/kv/?keys", http.StatusNotImplemented, "-from-consul", "/at/TIME/export")
		for _, line := range []string{"GET /kv/web/a", "PUT /kv/web/a 1", "DELETE /kv/web/a",
			"GET /log/web/a", "GET /log/web/", "GET /at/" + now + "/kv/web/a", "POST /undo/web/a?to=" + now,
			`POST /apply/?dry-run {"keys":[{"key":"app/a","value":"1"},{"key":"web/a","value":"1"}]}`,
			`POST /import {"key":"web/a","value":"1"}`, `POST /import?replace {"key":"web/b","value":"1"}`} {
			a.want(line, http.StatusNotImplemented, "ringkv adopt")
		}
		if rec := w.nodes.Held("web/a"); string(rec.Value) != "old copy" {
			t.Errorf("a refused request has written %+v", rec)
		}
		a.ok(`POST /import {"key":"app/b","value":"1"}`, `"stored":1`)
		a.ok(`POST /import {"key":"app/b","value":"2"}`, `"kept":1`)
	})
}

func TestHistoryBeginsWithTheSwitch(t *testing.T) {
	withApp(t, func(_ *world, a, _ *gateway) {
		before := fmt.Sprint(time.Now().Unix())
		a.ok(adoptApp)
		for _, line := range []string{"GET /at/" + before + "/kv/app/a", "GET /at/" + before + "/export",
			"POST /undo/app/a?to=" + before} {
			a.want(line, http.StatusGone, `"since"`)
		}
		a.ok("GET /log/app/a", "app/a")
		a.wantValue("app/a", "old")
	})
}

// A plan doesn't show the records that ringkv has of Consul's keys, so its deletion must not take them along.
func TestAFolderWithKeysOfConsulIsNotDeletedAtOnce(t *testing.T) {
	const deletion = `?recurse {"up_to":"7fffffffffffffff-0000000000000000"}`
	inWorld(t, func(w *world) {
		g := w.gateway("mixed/old/")
		w.inRingkv("1", "mixed/a", "mixed/old/stray", "pinned/a", "pinned/p/stray", "own/a")
		w.editTable(g, func(t *ownership.Table) { t.Pins = ownership.Patterns{"pinned/p/"} })
		g.want("POST /apply/mixed/"+deletion, http.StatusNotImplemented, "still in Consul")
		g.want("POST /apply/pinned/"+deletion, http.StatusNotImplemented, "-consul-keys")
		g.ok("POST /apply/own/" + deletion)
		for key, stays := range map[string]bool{"mixed/a": true, "mixed/old/stray": true, "pinned/p/stray": true, "own/a": false} {
			if w.nodes.Held(key).Exists() != stays {
				t.Errorf("%s is %+v", key, w.nodes.Held(key))
			}
		}
	})
}
