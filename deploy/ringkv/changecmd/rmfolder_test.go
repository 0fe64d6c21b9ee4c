package changecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// fillBeyondTransaction gives a folder the keys 0000 to 0039, whose values are too much for rm's transaction.
func fillBeyondTransaction(s clitest.Shell, folder string) { fill(s, folder, 40, "a") }

// atRecursiveDelete returns a shell whose requests with ?recurse, except for dry runs, go to intercept.
func atRecursiveDelete(s clitest.Shell, intercept func(w http.ResponseWriter, r *http.Request, forward http.Handler)) clitest.Shell {
	*s.Proxies++
	forward := s.Proxy()
	return s.With("RINGKV_GATEWAY=" + s.Listen(9000+*s.Proxies, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); query.Has(changeset.Recurse) && !query.Has("dry-run") {
			intercept(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})))
}

// afterPlan returns a shell in which do is called between the plan of rm -r and its recursive delete.
func afterPlan(s clitest.Shell, do func()) clitest.Shell {
	return atRecursiveDelete(s, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		do()
		forward.ServeHTTP(w, r)
	})
}

func expectNames(s clitest.Shell, folder string, want ...string) {
	s.T.Helper()
	got, _, err := s.GatewayKeys().Keys(folder, "", nil)
	if err != nil || strings.Join(got, " ") != strings.Join(want, " ") {
		s.T.Errorf("%s has %.300q (%v), want %q", folder, strings.Join(got, " "), err, want)
	}
}

// Any other request would store values again, for which full disks have no space.
func TestRmDeletesALargeFolderByOneRequestAndUndoRestoresIt(t *testing.T) {
	clitest.WithShell(t, inprocess.Options{}, func(_ *testing.T, s clitest.Shell) {
		s.ImportKeys("many/", changeset.MaxKeys+100)
		fillBeyondTransaction(s, "odd//large/")
		for folder, keys := range map[string]int{"many/": changeset.MaxKeys + 100, "odd//large/": 40} {
			before := s.Keys(folder)
			out := through(s, func(http.ResponseWriter, *http.Request, string, http.Handler) {
				s.T.Errorf("rm -r %s names keys in a request", folder)
			}).Run(0, fmt.Sprintf("(?s)will change atomically.*%d of %[1]d keys deleted", keys), "ringkv rm -r -yes "+folder)
			s.ExpectKeys(folder, "")
			if strings.Contains(clitest.UndoLineIn(out), "..") {
				s.T.Errorf("the deletion has several versions: %s", clitest.UndoLineIn(out))
			}
			s.Run(0, fmt.Sprintf("%d of %[1]d keys changed", keys), clitest.UndoLineIn(out))
			s.ExpectKeys(folder, before)
		}
		s.Run(0, `"changed":40,"skipped":0,"atomic":true`, "ringkv rm -r -yes -json odd")
	})
}

func TestRmKeepsWhatItsPlanHasNotSeen(t *testing.T) {
	clitest.WithShell(t, inprocess.Options{}, func(_ *testing.T, s clitest.Shell) {
		put := func(name string, offset time.Duration) func(key string) {
			writer := s.SkewedCoordinator(s.T, name, offset)
			return func(key string) {
				if _, err := writer.Put(s.T.Context(), record.Record{Key: key, Value: []byte("skewed")}); err != nil {
					s.T.Error(err)
				}
			}
		}
		putAhead, putBehind, keys := put("s1", 4*time.Second), put("s2", -4*time.Second), s.GatewayKeys()
		fillBeyondTransaction(s, "app/")
		time.Sleep(time.Minute)
		keys.Lock("app/held", "", api.SessionBehaviorRelease)
		s.Put("app/semaphore/.lock", "{}")
		s.Put("app/recent", "1")
		putAhead("app/ahead")
		putAhead("app/ahead-changed")
		before := s.Keys("app/")
		out := afterPlan(s, func() {
			s.Put("app/0001", "new")
			s.Put("app/ahead-changed", "new")
			s.Put("app/created", "new")
			putBehind("app/late") // as a write that was in flight during the plan
			keys.Lock("app/0002", "new", api.SessionBehaviorRelease)
		}).Run(1, "(?s)0001 stays: somebody changed.*0002 stays.*ahead-changed stays.*created stays: somebody created.*"+
			"late stays.*40 of 43 keys deleted", "ringkv rm -r -yes app/")
		expectNames(s, "app/", "app/0001", "app/0002", "app/ahead-changed", "app/created", "app/held", "app/late", "app/semaphore/.lock")
		if strings.Contains(clitest.UndoLineIn(out), "..") {
			s.T.Errorf("the unchanged keys didn't go at one version: %s", clitest.UndoLineIn(out))
		}
		s.Run(0, "40 of 40 keys changed", clitest.UndoLineIn(out))
		if got := strings.Count(s.Keys("app/"), "\n"); got != strings.Count(before, "\n")+2 {
			s.T.Errorf("the undo leaves %d keys", got)
		}
		s.Run(0, "47 of 47 keys deleted", "ringkv rm -r -yes -include-locked app/")
		expectNames(s, "app/")
	})
}

func TestRmDeletesNothingIfTooManyKeysAreNew(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(_ *testing.T, s clitest.Shell) {
		fillBeyondTransaction(s, "app/")
		afterPlan(s, func() { s.ImportKeys("app/new/", record.MaxSparedKeys+1) }).
			Run(1, "nothing was changed: too many keys.*-key-by-key", "ringkv rm -r -yes app/")
		if got := strings.Count(s.Keys("app/"), "\n"); got != 40+record.MaxSparedKeys+1 {
			s.T.Errorf("%d keys are left", got)
		}
	})
}

func TestTheUndoOfRmWorksAfterALostResponse(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(_ *testing.T, s clitest.Shell) {
		fillBeyondTransaction(s, "app/")
		before := s.Keys("app/")
		for _, tt := range []struct {
			lost, status int
			says         string
		}{{1, 0, "40 of 40 keys deleted"}, {1000, 1, "outcome is unknown.*Either the folder was deleted, or none"}} {
			requests := 0
			out := atRecursiveDelete(s, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
				if requests++; requests > tt.lost {
					forward.ServeHTTP(w, r)
					return
				}
				forward.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}).Run(tt.status, tt.says, "ringkv rm -r -yes app/")
			s.ExpectKeys("app/", "")
			s.Run(0, "40 of 40 keys changed", clitest.UndoLineIn(out))
			s.ExpectKeys("app/", before)
		}
	})
}

func TestRmSaysWhyItGoesKeyByKey(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "mixed/old/"}}
	clitest.WithShell(t, o, func(_ *testing.T, s clitest.Shell) {
		const keys = changeset.MaxKeys + 1
		s.ImportKeys("mixed/", keys)
		s.Expect(0, "", "put", "mixed/old/a", "1")
		s.Run(1, `(?s)key by key.*while Consul has a part of it \(mixed/old/\).*1025 of 1025.*those in Consul stay`,
			"ringkv rm -r -yes mixed/")
		expectNames(s, "mixed/", "mixed/old/a")

		s.ImportKeys("app/", keys)
		for _, tt := range []struct {
			status      int
			name, flags string
			says        string
		}{
			{http.StatusNotImplemented, "not_supported", "-dry-run", "can't delete the folder at once: the cause"},
			{http.StatusBadRequest, "bad_request", "-yes", "(?s)the gateway is too old.*1025 of 1025"}, // as 0.13
		} {
			*s.Proxies++
			forward := s.Proxy()
			gateway := s.Listen(9000+*s.Proxies, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if !r.URL.Query().Has(changeset.Recurse) {
					forward.ServeHTTP(w, r)
					return
				}
				w.WriteHeader(tt.status)
				_, _ = io.WriteString(w, `{"error":"`+tt.name+`","detail":"the cause","outcome":"none"}`)
			}))
			s.With("RINGKV_GATEWAY="+gateway).Run(0, "key by key.*"+tt.says, "ringkv rm -r "+tt.flags+" app/")
		}
		expectNames(s, "app/")
	})
}

func TestTheStatusShowsADeletionUntilItsTombstonesAreWritten(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(_ *testing.T, s clitest.Shell) {
		const line = `Writing the tombstones for the deletion of "app/"`
		s.ImportKeys("app/", clitest.LargeDeletion)
		// The tombstones wait for the verdict of another deletion in the folder.
		undecided := coordinator.TreeDeletion{Prefix: "app/sub/", Decide: func([]string) ([]string, error) {
			s.SendToGateway("DELETE", "/v1/kv/app/?recurse", "")
			s.Expect(0, line, "status")
			return nil, context.Canceled
		}}
		if _, err := s.SkewedCoordinator(s.T, "s1", 0).DeleteTree(s.T.Context(), undecided); !errors.Is(err, context.Canceled) {
			s.T.Fatalf("the other deletion ends with %v", err)
		}
		time.Sleep(time.Minute)
		if out := s.Expect(0, "", "status"); strings.Contains(out, line) {
			s.T.Errorf("the deletion stays in the status:\n%s", out)
		}
	})
}

func TestBackupsHaveAllOfADeletedFolderOrNothing(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.ImportKeys("app/", clitest.LargeDeletion)
		s.Put("other", "1")
		all := s.Keys("")
		time.Sleep(time.Minute)

		// The folder is deleted when the backup has chosen its time, and is about to read the keys.
		forward, deleteFolder := s.Proxy(), sync.OnceFunc(func() { s.SendToGateway("DELETE", "/v1/kv/app/?recurse", "") })
		gateway := s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/export") {
				deleteFolder()
			}
			forward.ServeHTTP(w, r)
		}))
		s.Run(0, "4201 keys of one moment", "ringkv backup -gateway "+gateway+" "+place)
		time.Sleep(time.Minute)
		s.Run(0, "", "ringkv backup -changes-only "+place)

		log := s.Run(0, "", "ringkv log -from "+place+" -since 2m app/")
		times := map[string]int{}
		for line := range strings.Lines(log) {
			if fields := strings.Split(line, "\t"); slices.Contains(fields, "delete") {
				times[fields[0]]++
			}
		}
		deletedAt := slices.Collect(maps.Keys(times))
		if len(times) != 1 || times[deletedAt[0]] != clitest.LargeDeletion {
			t.Fatalf("the change file has deletions at %.300s:\n%.500s", fmt.Sprint(times), log)
		}
		s.Run(0, `\b1 key`, "ringkv restore -check -at "+deletedAt[0]+" "+place)
		s.Run(0, "4200 of 4200", "ringkv undo -yes -change "+deletedAt[0]+" app/")
		s.ExpectKeys("", all)
	})
}
