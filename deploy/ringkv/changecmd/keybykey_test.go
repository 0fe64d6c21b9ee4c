package changecmd

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// isWriteOf reports whether a request to /apply/ writes a key.
func isWriteOf(key string, r *http.Request, body string) bool {
	return !r.URL.Query().Has("dry-run") && strings.Contains(body, `"`+key+`"`) && !strings.Contains(body, `"check"`)
}

// Just before a move deletes its source, a move in the opposite direction deletes the destination.
func TestOppositeMovesLoseNoKey(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		s := c.Shell()
		for folder, keys := range map[string][]string{"equal/": {"a/k", "b/k"}, "copied/": {"a/k"}} {
			for _, key := range append(keys, "a/other", "b/own") {
				s.SendToGateway("POST", "/import", `{"key":"`+folder+key+`","value":"v","type":"text/plain","flags":7}`)
			}
			before := s.Keys(folder + "a/k")
			var opposite sync.Once
			through(s, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
				if isWriteOf(folder+"a/k", r, body) {
					opposite.Do(func() { // a/k has the same value, so that move only deletes its source
						s.SendToGateway("DELETE", "/kv/"+folder+"b/k", "")
					})
				}
				forward.ServeHTTP(w, r)
			}).Run(1, "a/k stays: .*b/k: somebody deleted it\n1 of 2 keys moved",
				"ringkv mv -r -yes -key-by-key "+folder+"a "+folder+"b")
			s.ExpectKeys(folder+"a/", before)
		}
	})
}

func TestAMoveKeyByKey(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		s := c.Shell()
		const move = "ringkv mv -r -yes -replace -key-by-key from to"
		for _, key := range []string{"from/new", "from/replaces", "from/same", "from/other"} {
			s.Put(key, "v")
		}
		s.Put("to/same", "v")
		s.SendToGateway("POST", "/import", `{"key":"to/replaces","value":"old","type":"text/plain","flags":7}`)
		from, to := s.Keys("from/"), s.Keys("to/")
		undo := func(out string) {
			t.Helper()
			s.Run(0, "keys? changed", clitest.UndoLineIn(out))
			s.ExpectKeys("from/", from)
			s.ExpectKeys("to/", to)
		}

		// The first response to each request is lost, and no request needs a transaction.
		var seen sync.Map
		undo(through(s, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if _, isRetry := seen.LoadOrStore(body, true); isRetry || r.URL.Query().Has("dry-run") {
				forward.ServeHTTP(w, r)
				return
			}
			if strings.Count(body, `"key"`) > 1 {
				t.Errorf("a request names several keys: %s", body)
			}
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}).Run(0, "4 of 4 keys moved", move))

		// Ctrl-C lets a step end.
		user, interrupt := s, context.CancelFunc(nil)
		user.Interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		out := through(user, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if isWriteOf("to/new", r, body) {
				interrupt()
			}
			forward.ServeHTTP(w, r)
		}).Run(0, "4 of 4 keys moved", move)
		undo(out)

		// The sources change after their copies are written.
		out = through(s, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			for _, key := range []string{"from/new", "from/replaces", "from/same"} {
				if isWriteOf(key, r, body) {
					s.SendToGateway("PUT", "/kv/"+key+"?token=another-client", "theirs")
				}
			}
			forward.ServeHTTP(w, r)
		}).Run(1, "(from/(new|replaces|same) stays: somebody changed it.*\n){3}1 of 4 keys moved", move)
		s.ExpectKeys("to/", `{"key":"to/other","value":"v"}`+"\n"+to)
		if left := s.Keys("from/"); strings.Count(left, `"theirs"`) != 3 {
			t.Errorf("from/ has\n%swant the three values of the other client", left)
		}
		from = strings.Replace(s.Keys("from/"), "\n", "\n"+`{"key":"from/other","value":"v"}`+"\n", 1)
		undo(out)

		// The move fails between a copy and the deletion of its source, and a second run finishes it.
		through(s, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if isWriteOf("from/new", r, body) {
				http.Error(w, `{"error":"forbidden","outcome":"none"}`, http.StatusForbidden)
				return
			}
			forward.ServeHTTP(w, r)
		}).Run(1, "from/new: copied to to/new, but the deletion of the source has failed.*Run mv again", move)
		s.ExpectKeys("to/new", strings.Replace(s.Keys("from/new"), "from/", "to/", 1))
		s.Run(0, "keys? moved", move)
		s.ExpectKeys("from/", "")
		s.ExpectKeys("to/", strings.ReplaceAll(from, "from/", "to/"))
	})
}
