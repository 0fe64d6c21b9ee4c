package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestALargeStoppedFolderCanBeRemoved(t *testing.T) {
	tier.CI(t)
	withCluster(t, withMemory(3*smallMemory, 3*smallMemory, 3*smallMemory), func(t *testing.T, c testCluster) {
		if keys := c.runAway(inFolder("jobs/")); keys <= changeset.MaxKeys {
			t.Fatalf("the folder has stopped at %d keys, which is few enough for one transaction", keys)
		}
		c.removeStopped("jobs/", 5*time.Minute)
	})
}

// isWriteOf reports whether a request to /apply/ writes a key.
func isWriteOf(key string, r *http.Request, body string) bool {
	return !r.URL.Query().Has("dry-run") && strings.Contains(body, `"`+key+`"`) && !strings.Contains(body, `"check"`)
}

// Just before a move deletes its source, a move in the opposite direction deletes the destination.
func TestOppositeMovesLoseNoKey(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		s := clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0)}
		for folder, keys := range map[string][]string{"equal/": {"a/k", "b/k"}, "copied/": {"a/k"}} {
			for _, key := range append(keys, "a/other", "b/own") {
				s.sendToGateway("POST", "/import", `{"key":"`+folder+key+`","value":"v","type":"text/plain","flags":7}`)
			}
			before := s.keys(folder + "a/k")
			var opposite sync.Once
			s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
				if isWriteOf(folder+"a/k", r, body) {
					opposite.Do(func() { // a/k has the same value, so that move only deletes its source
						s.sendToGateway("DELETE", "/kv/"+folder+"b/k", "")
					})
				}
				forward.ServeHTTP(w, r)
			}).run(1, "a/k stays: .*b/k: somebody deleted it\n1 of 2 keys moved", "ringkv mv -r -yes -key-by-key "+folder+"a "+folder+"b")
			s.expectKeys(folder+"a/", before)
		}
	})
}

func TestAMoveKeyByKey(t *testing.T) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		s := clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0)}
		const move = "ringkv mv -r -yes -replace -key-by-key from to"
		for _, key := range []string{"from/new", "from/replaces", "from/same", "from/other"} {
			s.put(key, "v")
		}
		s.put("to/same", "v")
		s.sendToGateway("POST", "/import", `{"key":"to/replaces","value":"old","type":"text/plain","flags":7}`)
		from, to := s.keys("from/"), s.keys("to/")
		undo := func(out string) {
			t.Helper()
			s.run(0, "keys? changed", undoLineIn(out))
			s.expectKeys("from/", from)
			s.expectKeys("to/", to)
		}

		// The first response to each request is lost, and no request needs a transaction.
		var seen sync.Map
		undo(s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if _, isRetry := seen.LoadOrStore(body, true); isRetry || r.URL.Query().Has("dry-run") {
				forward.ServeHTTP(w, r)
				return
			}
			if strings.Count(body, `"key"`) > 1 {
				t.Errorf("a request names several keys: %s", body)
			}
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}).run(0, "4 of 4 keys moved", move))

		// Ctrl-C lets a step end.
		user, interrupt := s, context.CancelFunc(nil)
		user.interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		out := user.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if isWriteOf("to/new", r, body) {
				interrupt()
			}
			forward.ServeHTTP(w, r)
		}).run(0, "4 of 4 keys moved", move)
		undo(out)

		// The sources change after their copies are written.
		out = s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			for _, key := range []string{"from/new", "from/replaces", "from/same"} {
				if isWriteOf(key, r, body) {
					s.sendToGateway("PUT", "/kv/"+key+"?token=another-client", "theirs")
				}
			}
			forward.ServeHTTP(w, r)
		}).run(1, "(from/(new|replaces|same) stays: somebody changed it.*\n){3}1 of 4 keys moved", move)
		s.expectKeys("to/", `{"key":"to/other","value":"v"}`+"\n"+to)
		if left := s.keys("from/"); strings.Count(left, `"theirs"`) != 3 {
			t.Errorf("from/ has\n%swant the three values of the other client", left)
		}
		from = strings.Replace(s.keys("from/"), "\n", "\n"+`{"key":"from/other","value":"v"}`+"\n", 1)
		undo(out)

		// The move fails between a copy and the deletion of its source, and a second run finishes it.
		s.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if isWriteOf("from/new", r, body) {
				http.Error(w, `{"error":"forbidden","outcome":"none"}`, http.StatusForbidden)
				return
			}
			forward.ServeHTTP(w, r)
		}).run(1, "from/new: copied to to/new, but the deletion of the source has failed.*Run mv again", move)
		s.expectKeys("to/new", strings.Replace(s.keys("from/new"), "from/", "to/", 1))
		s.run(0, "keys? moved", move)
		s.expectKeys("from/", "")
		s.expectKeys("to/", strings.ReplaceAll(from, "from/", "to/"))
	})
}
