package changecmd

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

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
)

// oneBatch is a number of keys that is enough for batches, and fits into one.
const oneBatch = 70

// atBatch returns a shell that calls intercept in place of forwarding its nth batch, counted from 1.
func atBatch(s clitest.Shell, n int64, intercept func(w http.ResponseWriter, forward func(http.ResponseWriter))) clitest.Shell {
	var batches atomic.Int64
	return through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
		if clitest.IsBatch(r) && batches.Add(1) == n {
			intercept(w, func(w http.ResponseWriter) { forward.ServeHTTP(w, r) })
		} else {
			forward.ServeHTTP(w, r)
		}
	})
}

// beforeBatch returns a shell that calls do before its nth batch.
func beforeBatch(s clitest.Shell, n int64, do func()) clitest.Shell {
	return atBatch(s, n, func(w http.ResponseWriter, forward func(http.ResponseWriter)) {
		do()
		forward(w)
	})
}

// losingBatch returns a shell whose nth batch takes effect, and loses its response. With ctrlC, the user then interrupts.
func losingBatch(s clitest.Shell, n int64, ctrlC bool) clitest.Shell {
	var interrupt context.CancelFunc
	s.Interrupted, interrupt = context.WithCancel(s.Interrupted)
	s.T.Cleanup(interrupt)
	return atBatch(s, n, func(_ http.ResponseWriter, forward func(http.ResponseWriter)) {
		forward(httptest.NewRecorder())
		if ctrlC {
			interrupt()
		}
		panic(http.ErrAbortHandler)
	})
}

func putAsOther(s clitest.Shell, key string) {
	s.SendToGateway("PUT", "/kv/"+key+"?token=another-client", "theirs")
}

func undoKeyByKey(out string) string {
	return strings.Replace(clitest.UndoLineIn(out), "-yes", "-yes -key-by-key", 1)
}

func TestLargePlansNeedOnlyBatches(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, direct clitest.Shell) {
		s := through(direct, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			if !clitest.IsBatch(r) && !r.URL.Query().Has("dry-run") {
				t.Errorf("a key has a request of its own: %s %s", r.URL, body)
			}
			forward.ServeHTTP(w, r)
		})
		before, files := s.ImportKeys("a/", oneBatch), t.TempDir()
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
			out := s.Run(0, "70 of 70 keys", "ringkv "+tt.command+" -yes -key-by-key "+tt.args)
			s.ExpectKeys("a/", tt.a)
			s.ExpectKeys("b/", tt.b)
			s.Run(0, "keys changed", undoKeyByKey(out))
			s.ExpectKeys("a/", before)
			s.ExpectKeys("b/", "")
		}
	})
}

func TestBatchesLoseAgainstOtherWriters(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		s.ImportKeys("rm/", oneBatch)
		out := beforeBatch(s, 1, func() { putAsOther(s, "rm/001") }).
			Run(1, "rm/001 stays: somebody changed it.*\n69 of 70", "ringkv rm -r -yes -key-by-key rm/")
		beforeBatch(s, 1, func() { putAsOther(s, "rm/002") }).
			Run(1, "rm/002 stays: somebody changed it.*\n68 of 69", undoKeyByKey(out))
		if now := s.Keys("rm/"); strings.Count(now, "theirs") != 2 || strings.Count(now, "\n") != oneBatch {
			t.Errorf("rm/ has\n%swant all keys, and two values of the other client", now)
		}

		// Before each of its four batches, a move meets a change of another key.
		before := s.ImportKeys("a/", oneBatch)
		var batches atomic.Int64
		through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if clitest.IsBatch(r) {
				switch batches.Add(1) {
				case 1:
					putAsOther(s, "a/001")
				case 2:
					putAsOther(s, "b/002")
				case 3:
					putAsOther(s, "a/003")
					s.SendToGateway("DELETE", "/kv/b/004", "") // as a move in the opposite direction would
				case 4:
					putAsOther(s, "b/005")
				}
			}
			forward.ServeHTTP(w, r)
		}).Run(1, "(a/00[1-4] stays: .*\n){4}66 of 70 keys moved", "ringkv mv -r -yes -key-by-key a/ b/")
		lines := strings.SplitAfter(before, "\n")
		s.ExpectKeys("a/002", lines[2])
		s.ExpectKeys("a/004", lines[4])
		s.ExpectKeys("b/001", "")
		s.ExpectKeys("b/003", "")
		if now := s.Keys(""); strings.Count(now, "theirs") != 2+4 {
			t.Errorf("a write of the other client is lost:\n%s", now)
		}
	})
}

func TestLostBatchesAreCountedAndCanBeUndone(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		// Each case has new keys, since batches leave out keys that have just been contended.
		const remove, move = "ringkv rm -r -yes -key-by-key a/", "ringkv mv -r -yes -key-by-key a/ b/"
		for i, tt := range []struct {
			line string
			lost int64
		}{{remove, 1}, {move, 2}, {move, 3}, {move, 4}} {
			from, to := fmt.Sprint("from", i, "/"), fmt.Sprint("to", i, "/")
			before := s.ImportKeys(from, oneBatch)
			out := losingBatch(s, tt.lost, true).Run(0, "70 of 70 keys", strings.NewReplacer("a/", from, "b/", to).Replace(tt.line))
			s.ExpectKeys(from, "")
			s.Run(0, "keys changed", undoKeyByKey(out))
			s.ExpectKeys(from, before)
			s.ExpectKeys(to, "")
		}
		for folder, ctrlC := range map[string]bool{"lost/": false, "interrupted/": true} {
			before := s.ImportKeys(folder, oneBatch)
			undo := undoKeyByKey(s.Run(0, "70 of 70", "ringkv rm -r -yes -key-by-key "+folder))
			if ctrlC {
				losingBatch(s, 1, true).Run(1, "0 of 70 keys were changed, and perhaps up to 70 more", undo)
			} else {
				losingBatch(s, 1, false).Run(0, "70 of 70 keys changed", undo)
			}
			s.ExpectKeys(folder, before)
		}

		// The gateway is gone after a batch.
		gone := through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			switch {
			case r.URL.Query().Has("dry-run"):
				forward.ServeHTTP(w, r)
			case clitest.IsBatch(r):
				forward.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			default:
				http.Error(w, `{"error":"not_ready","outcome":"none"}`, http.StatusServiceUnavailable)
			}
		})
		s.ImportKeys("a/", oneBatch)
		then := clitest.TimeArgument()
		time.Sleep(time.Second)
		gone.Run(1, "0 of 70 keys were deleted, and perhaps up to 70 more", remove)
		gone.Run(1, "0 of 70 keys were changed, and perhaps up to 70 more", "ringkv undo -yes -key-by-key -to "+then+" a/")

		// The gateway is gone before a move's last check, when the keys have moved.
		var batches atomic.Int64
		gone = through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if clitest.IsBatch(r) {
				batches.Add(1)
			}
			if batches.Load() < 4 {
				forward.ServeHTTP(w, r)
			} else {
				http.Error(w, `{"error":"not_ready","outcome":"none"}`, http.StatusServiceUnavailable)
			}
		})
		s.ImportKeys("c/", oneBatch)
		gone.Run(1, "and perhaps up to 70 more", "ringkv mv -r -yes -key-by-key c/ d/")
	})
}

func TestTheUndoCoversAFirstBatchOfUnknownOutcome(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		before := s.ImportKeys("a/", 2*changeset.MaxBatchKeys)
		user, interrupt := s, context.CancelFunc(nil)
		user.Interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		out := through(user, func(w http.ResponseWriter, r *http.Request, body string, forward http.Handler) {
			switch {
			case r.URL.Query().Has("dry-run"):
				forward.ServeHTTP(w, r)
			case !clitest.IsBatch(r):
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
		}).Run(1, "and perhaps up to 128 more", "ringkv rm -r -yes -key-by-key a/")
		s.Run(0, "256 of 256 keys changed", undoKeyByKey(out))
		s.ExpectKeys("a/", before)
	})
}

func TestCtrlCStopsAfterTheBatchesInFlight(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		before := s.ImportKeys("a/", 300)
		user, interrupt := s, context.CancelFunc(nil)
		user.Interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		slow := func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if clitest.IsBatch(r) {
				time.Sleep(time.Second) // until all batches that may be in flight have arrived
				interrupt()
			}
			forward.ServeHTTP(w, r)
		}
		out := through(user, slow).Run(1, "stopped when 256 of 300 keys were deleted: ", "ringkv rm -r -yes -key-by-key a/")
		s.Run(0, "256 of 256 keys changed", undoKeyByKey(out))
		s.ExpectKeys("a/", before)

		// Steps that a batch has left untouched don't begin.
		then := clitest.TimeArgument()
		time.Sleep(time.Second)
		s.ImportKeys("b/", oneBatch)
		user.Interrupted, interrupt = context.WithCancel(t.Context())
		defer interrupt()
		atBatch(user, 1, func(w http.ResponseWriter, _ func(http.ResponseWriter)) {
			interrupt()
			clitest.RefuseBatch(w)
		}).Run(1, "stopped when 0 of 70 keys were changed: ", "ringkv undo -yes -key-by-key -to "+then+" b/")
	})
}

func TestPlansFallBackIfBatchesAreRefused(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		s.ImportKeys("a/", 260)
		var refused atomic.Int64
		through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if clitest.IsBatch(r) {
				refused.Add(1)
				clitest.RefuseBatch(w)
			} else {
				forward.ServeHTTP(w, r)
			}
		}).Run(0, "260 of 260 keys deleted", "ringkv rm -r -yes -key-by-key a/")
		if s.ExpectKeys("a/", ""); refused.Load() > 2 {
			t.Errorf("%d batches were refused, want only those that were in flight at first", refused.Load())
		}

		// A proxy drops the parameter, so that the batch is a transaction.
		before := s.ImportKeys("b/", oneBatch)
		out := through(s, func(w http.ResponseWriter, r *http.Request, _ string, forward http.Handler) {
			if clitest.IsBatch(r) {
				r.URL.RawQuery = ""
			}
			forward.ServeHTTP(w, r)
		}).Run(0, "70 of 70 keys deleted", "ringkv rm -r -yes -key-by-key b/")
		s.Run(0, "70 of 70 keys changed", clitest.UndoLineIn(out))
		s.ExpectKeys("b/", before)
	})
}

func TestBatchesKeepLocksAndTTLs(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		s.ImportKeys("a/", oneBatch)
		s.SendToGateway("PUT", "/kv/a/brief?ttl=1m", "v")
		s.SendToGateway("PUT", "/kv/a/lasting?ttl=1h", "v")
		kv := s.GatewayKeys()
		session := kv.Lock("a/lock", "old", "release")
		lasting, then := s.Keys("a/lasting"), clitest.TimeArgument()
		time.Sleep(time.Second)
		s.Run(1, "72 of 72", "ringkv rm -r -yes -key-by-key a/") // which spares the lock
		kv.Store("a/lock", "new")
		undo := "ringkv undo -yes -include-locked -key-by-key -to " + then + " a/"
		beforeBatch(s, 1, func() { time.Sleep(time.Minute) }).Run(1, "a/brief stays: its ttl is over\n72 of 73", undo)
		s.ExpectKeys("a/lasting", lasting)
		kv.Store("a/lock", "new")
		s.SendToGateway("DELETE", "/v1/kv/a/0?recurse", "")
		s.Run(1, "71 of 71", undo) // a/brief can't go back
		if pair, _, err := kv.Get("a/lock", nil); err != nil || pair.Session != session || string(pair.Value) != "old" {
			t.Errorf("a/lock is %+v (%v), want its old value, and its holder", pair, err)
		}
	})
}

func TestBatchesDoNotRestoreErasedValues(t *testing.T) {
	clitest.WithBatches(t, func(t *testing.T, s clitest.Shell) {
		s.ImportKeys("a/", oneBatch)
		out := s.Run(0, "70 of 70", "ringkv rm -r -yes -key-by-key a/")
		beforeBatch(s, 1, func() { s.SendToGateway("POST", "/erase/a/001", "") }).
			Run(1, "a/001 stays: its value at that time was dropped from history\n69 of 70", undoKeyByKey(out))
		s.ExpectKeys("a/001", "")
	})
}
