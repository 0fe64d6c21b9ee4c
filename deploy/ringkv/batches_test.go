package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/integration/inprocess"
)

// oneBatch is a number of keys that is enough for batches, and fits into one.
const oneBatch = 70

func isBatch(r *http.Request) bool { return r.URL.Query().Has(changeset.Batch) }

// withoutBatches is the link to a proxy that rejects batches.
type withoutBatches struct{ http.RoundTripper }

func (l withoutBatches) RoundTrip(r *http.Request) (*http.Response, error) {
	if !isBatch(r) {
		return l.RoundTripper.RoundTrip(r)
	}
	w := httptest.NewRecorder()
	refuseBatch(w)
	return w.Result(), r.Body.Close()
}

func refuseBatch(w http.ResponseWriter) {
	http.Error(w, `{"error":"bad_request","detail":"there is no parameter \"batch\"","outcome":"none"}`, http.StatusBadRequest)
}

func withBatches(t *testing.T, test func(t *testing.T, s clusterShell)) {
	withCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c testCluster) {
		c.outwaitSkew()
		test(t, clusterShell{testCluster: c, interrupted: t.Context(), proxies: new(0)})
	})
}

// importKeys creates the keys 000, 001 and so on in a folder, and returns them as clusterShell.keys does.
func (s clusterShell) importKeys(folder string, n int) string {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, `{"key":"%s%03d","value":"v%d","type":"text/plain","flags":7}`+"\n", folder, i, i)
	}
	s.sendToGateway("POST", "/import", lines.String())
	time.Sleep(time.Millisecond)
	return s.keys(folder)
}

// atBatch returns a shell that calls intercept in place of forwarding its nth batch, counted from 1.
func (s clusterShell) atBatch(n int64, intercept func(w http.ResponseWriter, forward func(http.ResponseWriter))) clusterShell {
	var batches atomic.Int64
	return s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if isBatch(r) && batches.Add(1) == n {
			intercept(w, func(w http.ResponseWriter) { forward.ServeHTTP(w, r) })
		} else {
			forward.ServeHTTP(w, r)
		}
	})
}

// beforeBatch returns a shell that calls do before its nth batch.
func (s clusterShell) beforeBatch(n int64, do func()) clusterShell {
	return s.atBatch(n, func(w http.ResponseWriter, forward func(http.ResponseWriter)) {
		do()
		forward(w)
	})
}

// losingBatch returns a shell whose nth batch takes effect, and loses its response. With ctrlC, the user then interrupts.
func (s clusterShell) losingBatch(n int64, ctrlC bool) clusterShell {
	var interrupt context.CancelFunc
	s.interrupted, interrupt = context.WithCancel(s.interrupted)
	s.t.Cleanup(interrupt)
	return s.atBatch(n, func(_ http.ResponseWriter, forward func(http.ResponseWriter)) {
		forward(httptest.NewRecorder())
		if ctrlC {
			interrupt()
		}
		panic(http.ErrAbortHandler)
	})
}

func (s clusterShell) putAsOther(key string) {
	s.sendToGateway("PUT", "/kv/"+key+"?token=another-client", "theirs")
}

func undoKeyByKey(out string) string {
	return strings.Replace(undoLineIn(out), "-yes", "-yes -key-by-key", 1)
}

func TestLargePlansNeedOnlyBatches(t *testing.T) {
	withBatches(t, func(t *testing.T, direct clusterShell) {
		s := direct.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if !isBatch(r) && !r.URL.Query().Has("dry-run") {
				t.Errorf("a key has a request of its own: %s %s", r.URL, body)
			}
			forward.ServeHTTP(w, r)
		})
		before, files := s.importKeys("a/", oneBatch), t.TempDir()
		for i := range oneBatch {
			if err := os.WriteFile(filepath.Join(files, fmt.Sprintf("%03d", i)), fmt.Append(nil, "new", i), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		copied := strings.ReplaceAll(before, "a/", "b/")
		for _, tt := range []struct{ command, args, a, b string }{
			{"rm -r", "a/", "", ""},
			{"cp -r", "a/ b/", before, copied},
			{"mv -r", "a/ b/", "", copied},
			{"apply", files + " a/", strings.ReplaceAll(before, `:"v`, `:"new`), ""},
		} {
			out := s.run(0, "70 of 70 keys", "ringkv "+tt.command+" -yes -key-by-key "+tt.args)
			s.expectKeys("a/", tt.a)
			s.expectKeys("b/", tt.b)
			s.run(0, "keys changed", undoKeyByKey(out))
			s.expectKeys("a/", before)
			s.expectKeys("b/", "")
		}
	})
}

func TestBatchesLoseAgainstOtherWriters(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		s.importKeys("rm/", oneBatch)
		out := s.beforeBatch(1, func() { s.putAsOther("rm/001") }).
			run(1, "rm/001 stays: somebody changed it.*\n69 of 70", "ringkv rm -r -yes -key-by-key rm/")
		s.beforeBatch(1, func() { s.putAsOther("rm/002") }).
			run(1, "rm/002 stays: somebody changed it.*\n68 of 69", undoKeyByKey(out))
		if now := s.keys("rm/"); strings.Count(now, "theirs") != 2 || strings.Count(now, "\n") != oneBatch {
			t.Errorf("rm/ has\n%swant all keys, and two values of the other client", now)
		}

		// Before each of its four batches, a move meets a change of another key.
		before := s.importKeys("a/", oneBatch)
		var batches atomic.Int64
		s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if isBatch(r) {
				switch batches.Add(1) {
				case 1:
					s.putAsOther("a/001")
				case 2:
					s.putAsOther("b/002")
				case 3:
					s.putAsOther("a/003")
					s.sendToGateway("DELETE", "/kv/b/004", "") // as a move in the opposite direction would
				case 4:
					s.putAsOther("b/005")
				}
			}
			forward.ServeHTTP(w, r)
		}).run(1, "(a/00[1-4] stays: .*\n){4}66 of 70 keys moved", "ringkv mv -r -yes -key-by-key a/ b/")
		lines := strings.SplitAfter(before, "\n")
		s.expectKeys("a/002", lines[2])
		s.expectKeys("a/004", lines[4])
		s.expectKeys("b/001", "")
		s.expectKeys("b/003", "")
		if now := s.keys(""); strings.Count(now, "theirs") != 2+4 {
			t.Errorf("a write of the other client is lost:\n%s", now)
		}
	})
}

func TestLostBatchesAreCountedAndCanBeUndone(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		// Each case has new keys, since batches leave out keys that have just been contended.
		const remove, move = "ringkv rm -r -yes -key-by-key a/", "ringkv mv -r -yes -key-by-key a/ b/"
		for i, tt := range []struct {
			line string
			lost int64
		}{{remove, 1}, {move, 2}, {move, 3}, {move, 4}} {
			from, to := fmt.Sprint("from", i, "/"), fmt.Sprint("to", i, "/")
			before := s.importKeys(from, oneBatch)
			out := s.losingBatch(tt.lost, true).run(0, "70 of 70 keys", strings.NewReplacer("a/", from, "b/", to).Replace(tt.line))
			s.expectKeys(from, "")
			s.run(0, "keys changed", undoKeyByKey(out))
			s.expectKeys(from, before)
			s.expectKeys(to, "")
		}
		for folder, ctrlC := range map[string]bool{"lost/": false, "interrupted/": true} {
			before := s.importKeys(folder, oneBatch)
			undo := undoKeyByKey(s.run(0, "70 of 70", "ringkv rm -r -yes -key-by-key "+folder))
			if ctrlC {
				s.losingBatch(1, true).run(1, "0 of 70 keys were changed, and perhaps up to 70 more", undo)
			} else {
				s.losingBatch(1, false).run(0, "70 of 70 keys changed", undo)
			}
			s.expectKeys(folder, before)
		}

		// The gateway is gone after a batch.
		gone := s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			switch {
			case r.URL.Query().Has("dry-run"):
				forward.ServeHTTP(w, r)
			case isBatch(r):
				forward.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			default:
				http.Error(w, `{"error":"not_ready","outcome":"none"}`, http.StatusServiceUnavailable)
			}
		})
		s.importKeys("a/", oneBatch)
		then := timeArgument()
		time.Sleep(time.Second)
		gone.run(1, "0 of 70 keys were deleted, and perhaps up to 70 more", remove)
		gone.run(1, "0 of 70 keys were changed, and perhaps up to 70 more", "ringkv undo -yes -key-by-key -to "+then+" a/")

		// The gateway is gone before a move's last check, when the keys have moved.
		var batches atomic.Int64
		gone = s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if isBatch(r) {
				batches.Add(1)
			}
			if batches.Load() < 4 {
				forward.ServeHTTP(w, r)
			} else {
				http.Error(w, `{"error":"not_ready","outcome":"none"}`, http.StatusServiceUnavailable)
			}
		})
		s.importKeys("c/", oneBatch)
		gone.run(1, "and perhaps up to 70 more", "ringkv mv -r -yes -key-by-key c/ d/")
	})
}

func TestTheUndoCoversAFirstBatchOfUnknownOutcome(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		before := s.importKeys("a/", 2*changeset.MaxBatchKeys)
		user, interrupt := s, context.CancelFunc(nil)
		user.interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		out := user.through(func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			switch {
			case r.URL.Query().Has("dry-run"):
				forward.ServeHTTP(w, r)
			case !isBatch(r):
				http.Error(w, `{"error":"not_ready","outcome":"none"}`, http.StatusServiceUnavailable)
			case strings.Contains(body, `"a/000"`):
				forward.ServeHTTP(httptest.NewRecorder(), r)
				time.Sleep(2 * time.Second)
				interrupt()
				panic(http.ErrAbortHandler)
			default:
				time.Sleep(time.Second)
				forward.ServeHTTP(w, r)
			}
		}).run(1, "and perhaps up to 128 more", "ringkv rm -r -yes -key-by-key a/")
		s.run(0, "256 of 256 keys changed", undoKeyByKey(out))
		s.expectKeys("a/", before)
	})
}

func TestCtrlCStopsAfterTheBatchesInFlight(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		before := s.importKeys("a/", 300)
		user, interrupt := s, context.CancelFunc(nil)
		user.interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		slow := func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if isBatch(r) {
				time.Sleep(time.Second) // until all batches that may be in flight have arrived
				interrupt()
			}
			forward.ServeHTTP(w, r)
		}
		out := user.through(slow).run(1, "stopped when 256 of 300 keys were deleted: ", "ringkv rm -r -yes -key-by-key a/")
		s.run(0, "256 of 256 keys changed", undoKeyByKey(out))
		s.expectKeys("a/", before)

		// Steps that a batch has left untouched don't begin.
		then := timeArgument()
		time.Sleep(time.Second)
		s.importKeys("b/", oneBatch)
		user.interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		user.atBatch(1, func(w http.ResponseWriter, _ func(http.ResponseWriter)) {
			interrupt()
			refuseBatch(w)
		}).run(1, "stopped when 0 of 70 keys were changed: ", "ringkv undo -yes -key-by-key -to "+then+" b/")
	})
}

func TestPlansFallBackIfBatchesAreRefused(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		s.importKeys("a/", 260)
		var refused atomic.Int64
		s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if isBatch(r) {
				refused.Add(1)
				refuseBatch(w)
			} else {
				forward.ServeHTTP(w, r)
			}
		}).run(0, "260 of 260 keys deleted", "ringkv rm -r -yes -key-by-key a/")
		if s.expectKeys("a/", ""); refused.Load() > 2 {
			t.Errorf("%d batches were refused, want only those that were in flight at first", refused.Load())
		}

		// A proxy drops the parameter, so that the batch is a transaction.
		before := s.importKeys("b/", oneBatch)
		out := s.through(func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if isBatch(r) {
				r.URL.RawQuery = ""
			}
			forward.ServeHTTP(w, r)
		}).run(0, "70 of 70 keys deleted", "ringkv rm -r -yes -key-by-key b/")
		s.run(0, "70 of 70 keys changed", undoLineIn(out))
		s.expectKeys("b/", before)
	})
}

func TestBatchesKeepLocksAndTTLs(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		s.importKeys("a/", oneBatch)
		s.sendToGateway("PUT", "/kv/a/brief?ttl=1m", "v")
		s.sendToGateway("PUT", "/kv/a/lasting?ttl=1h", "v")
		kv := s.gatewayKeys()
		session := kv.acquire("a/lock", "old", "release")
		lasting, then := s.keys("a/lasting"), timeArgument()
		time.Sleep(time.Second)
		s.run(1, "72 of 72", "ringkv rm -r -yes -key-by-key a/") // which spares the lock
		kv.put("a/lock", "new")
		undo := "ringkv undo -yes -include-locked -key-by-key -to " + then + " a/"
		s.beforeBatch(1, func() { time.Sleep(time.Minute) }).run(1, "a/brief stays: its ttl is over\n72 of 73", undo)
		s.expectKeys("a/lasting", lasting)
		kv.put("a/lock", "new")
		s.sendToGateway("DELETE", "/v1/kv/a/0?recurse", "")
		s.run(1, "71 of 71", undo) // a/brief can't go back
		if pair, _, err := kv.Get("a/lock", nil); err != nil || pair.Session != session || string(pair.Value) != "old" {
			t.Errorf("a/lock is %+v (%v), want its old value, and its holder", pair, err)
		}
	})
}

func TestBatchesDoNotRestoreErasedValues(t *testing.T) {
	withBatches(t, func(t *testing.T, s clusterShell) {
		s.importKeys("a/", oneBatch)
		out := s.run(0, "70 of 70", "ringkv rm -r -yes -key-by-key a/")
		s.beforeBatch(1, func() { s.sendToGateway("POST", "/erase/a/001", "") }).
			run(1, "a/001 stays: its value at that time was dropped from history\n69 of 70", undoKeyByKey(out))
		s.expectKeys("a/001", "")
	})
}
