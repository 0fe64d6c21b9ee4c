package main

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

	"ringkv/gateway/core/coordinator"
	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

// fillBeyondTransaction gives a folder the keys 0000 to 0039, whose values are too much for rm's transaction.
func (s clusterShell) fillBeyondTransaction(folder string) { s.fill(folder, 40, "a") }

// atRecursiveDelete returns a shell whose requests with ?recurse, except for dry runs, go to intercept.
func (s clusterShell) atRecursiveDelete(intercept func(w http.ResponseWriter, r *http.Request, forward http.Handler)) clusterShell {
	*s.proxies++
	forward := s.proxy()
	return s.with("RINGKV_GATEWAY=" + s.listen(9000+*s.proxies, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); query.Has(changeset.Recurse) && !query.Has("dry-run") {
			intercept(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})))
}

// afterPlan returns a shell in which do is called between the plan of rm -r and its recursive delete.
func (s clusterShell) afterPlan(do func()) clusterShell {
	return s.atRecursiveDelete(func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		do()
		forward.ServeHTTP(w, r)
	})
}

func (s clusterShell) expectNames(folder string, want ...string) {
	s.t.Helper()
	got, _, err := s.gatewayKeys().Keys(folder, "", nil)
	if err != nil || strings.Join(got, " ") != strings.Join(want, " ") {
		s.t.Errorf("%s has %.300q (%v), want %q", folder, strings.Join(got, " "), err, want)
	}
}

// Any other request would store values again, for which full disks have no space.
func TestRmDeletesALargeFolderByOneRequestAndUndoRestoresIt(t *testing.T) {
	withShell(t, inprocess.Options{}, func(_ *testing.T, s clusterShell) {
		s.importKeys("many/", changeset.MaxKeys+100)
		s.fillBeyondTransaction("odd//large/")
		for folder, keys := range map[string]int{"many/": changeset.MaxKeys + 100, "odd//large/": 40} {
			before := s.keys(folder)
			out := s.through(func(http.ResponseWriter, *http.Request, string, http.Handler) {
				s.t.Errorf("rm -r %s names keys in a request", folder)
			}).run(0, fmt.Sprintf("(?s)will change atomically.*%d of %[1]d keys deleted", keys), "ringkv rm -r -yes "+folder)
			s.expectKeys(folder, "")
			if strings.Contains(undoLineIn(out), "..") {
				s.t.Errorf("the deletion has several versions: %s", undoLineIn(out))
			}
			s.run(0, fmt.Sprintf("%d of %[1]d keys changed", keys), undoLineIn(out))
			s.expectKeys(folder, before)
		}
		s.run(0, `"changed":40,"skipped":0,"atomic":true`, "ringkv rm -r -yes -json odd")
	})
}

func TestRmKeepsWhatItsPlanHasNotSeen(t *testing.T) {
	withShell(t, inprocess.Options{}, func(_ *testing.T, s clusterShell) {
		put := func(name string, offset time.Duration) func(key string) {
			writer := s.SkewedCoordinator(s.t, name, offset)
			return func(key string) {
				if _, err := writer.Put(s.t.Context(), record.Record{Key: key, Value: []byte("skewed")}); err != nil {
					s.t.Error(err)
				}
			}
		}
		putAhead, putBehind, keys := put("s1", 4*time.Second), put("s2", -4*time.Second), s.gatewayKeys()
		s.fillBeyondTransaction("app/")
		time.Sleep(time.Minute)
		keys.acquire("app/held", "", api.SessionBehaviorRelease)
		s.put("app/semaphore/.lock", "{}")
		s.put("app/recent", "1")
		putAhead("app/ahead")
		putAhead("app/ahead-changed")
		before := s.keys("app/")
		out := s.afterPlan(func() {
			s.put("app/0001", "new")
			s.put("app/ahead-changed", "new")
			s.put("app/created", "new")
			putBehind("app/late") // as a write that was in flight during the plan
			keys.acquire("app/0002", "new", api.SessionBehaviorRelease)
		}).run(1, "(?s)0001 stays: somebody changed.*0002 stays.*ahead-changed stays.*created stays: somebody created.*"+
			"late stays.*40 of 43 keys deleted", "ringkv rm -r -yes app/")
		s.expectNames("app/", "app/0001", "app/0002", "app/ahead-changed", "app/created", "app/held", "app/late", "app/semaphore/.lock")
		if strings.Contains(undoLineIn(out), "..") {
			s.t.Errorf("the unchanged keys didn't go at one version: %s", undoLineIn(out))
		}
		s.run(0, "40 of 40 keys changed", undoLineIn(out))
		if got := strings.Count(s.keys("app/"), "\n"); got != strings.Count(before, "\n")+2 {
			s.t.Errorf("the undo leaves %d keys", got)
		}
		s.run(0, "47 of 47 keys deleted", "ringkv rm -r -yes -include-locked app/")
		s.expectNames("app/")
	})
}

func TestRmDeletesNothingIfTooManyKeysAreNew(t *testing.T) {
	withShell(t, smallCluster, func(_ *testing.T, s clusterShell) {
		s.fillBeyondTransaction("app/")
		s.afterPlan(func() { s.importKeys("app/new/", record.MaxSparedKeys+1) }).
			run(1, "nothing was changed: too many keys.*-key-by-key", "ringkv rm -r -yes app/")
		if got := strings.Count(s.keys("app/"), "\n"); got != 40+record.MaxSparedKeys+1 {
			s.t.Errorf("%d keys are left", got)
		}
	})
}

func TestTheUndoOfRmWorksAfterALostResponse(t *testing.T) {
	withShell(t, smallCluster, func(_ *testing.T, s clusterShell) {
		s.fillBeyondTransaction("app/")
		before := s.keys("app/")
		for _, tt := range []struct {
			lost, status int
			says         string
		}{{1, 0, "40 of 40 keys deleted"}, {1000, 1, "outcome is unknown.*Either the folder was deleted, or none"}} {
			requests := 0
			out := s.atRecursiveDelete(func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
				if requests++; requests > tt.lost {
					forward.ServeHTTP(w, r)
					return
				}
				forward.ServeHTTP(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}).run(tt.status, tt.says, "ringkv rm -r -yes app/")
			s.expectKeys("app/", "")
			s.run(0, "40 of 40 keys changed", undoLineIn(out))
			s.expectKeys("app/", before)
		}
	})
}

func TestRmSaysWhyItGoesKeyByKey(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "mixed/old/"}}
	withShell(t, o, func(_ *testing.T, s clusterShell) {
		const keys = changeset.MaxKeys + 1
		s.importKeys("mixed/", keys)
		s.expect(0, "", "put", "mixed/old/a", "1")
		s.run(1, `(?s)key by key.*while Consul has a part of it \(mixed/old/\).*1025 of 1025.*those in Consul stay`,
			"ringkv rm -r -yes mixed/")
		s.expectNames("mixed/", "mixed/old/a")

		s.importKeys("app/", keys)
		for _, tt := range []struct {
			status      int
			name, flags string
			says        string
		}{
			{http.StatusNotImplemented, "not_supported", "-dry-run", "can't delete the folder at once: the cause"},
			{http.StatusBadRequest, "bad_request", "-yes", "(?s)the gateway is too old.*1025 of 1025"}, // as 0.13
		} {
			*s.proxies++
			forward := s.proxy()
			gateway := s.listen(9000+*s.proxies, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if !r.URL.Query().Has(changeset.Recurse) {
					forward.ServeHTTP(w, r)
					return
				}
				w.WriteHeader(tt.status)
				_, _ = io.WriteString(w, `{"error":"`+tt.name+`","detail":"the cause","outcome":"none"}`)
			}))
			s.with("RINGKV_GATEWAY="+gateway).run(0, "key by key.*"+tt.says, "ringkv rm -r "+tt.flags+" app/")
		}
		s.expectNames("app/")
	})
}

func TestTheStatusShowsADeletionUntilItsTombstonesAreWritten(t *testing.T) {
	withShell(t, oneNode, func(_ *testing.T, s clusterShell) {
		const line = `Writing the tombstones for the deletion of "app/"`
		s.importKeys("app/", largeDeletion)
		// The tombstones wait for the verdict of another deletion in the folder.
		undecided := coordinator.TreeDeletion{Prefix: "app/sub/", Decide: func([]string) ([]string, error) {
			s.sendToGateway("DELETE", "/v1/kv/app/?recurse", "")
			s.expect(0, line, "status")
			return nil, context.Canceled
		}}
		if _, err := s.SkewedCoordinator(s.t, "s1", 0).DeleteTree(s.t.Context(), undecided); !errors.Is(err, context.Canceled) {
			s.t.Fatalf("the other deletion ends with %v", err)
		}
		time.Sleep(time.Minute)
		if out := s.expect(0, "", "status"); strings.Contains(out, line) {
			s.t.Errorf("the deletion stays in the status:\n%s", out)
		}
	})
}

func TestBackupsHaveAllOfADeletedFolderOrNothing(t *testing.T) {
	withShell(t, oneNode, func(t *testing.T, s clusterShell) {
		place := t.TempDir()
		s.importKeys("app/", largeDeletion)
		s.put("other", "1")
		all := s.keys("")
		time.Sleep(time.Minute)

		// The folder is deleted when the backup has chosen its time, and is about to read the keys.
		forward, deleteFolder := s.proxy(), sync.OnceFunc(func() { s.sendToGateway("DELETE", "/v1/kv/app/?recurse", "") })
		gateway := s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/export") {
				deleteFolder()
			}
			forward.ServeHTTP(w, r)
		}))
		s.run(0, "4201 keys of one moment", "ringkv backup -gateway "+gateway+" "+place)
		time.Sleep(time.Minute)
		s.run(0, "", "ringkv backup -changes-only "+place)

		log := s.run(0, "", "ringkv log -from "+place+" -since 2m app/")
		times := map[string]int{}
		for line := range strings.Lines(log) {
			if fields := strings.Split(line, "\t"); slices.Contains(fields, "delete") {
				times[fields[0]]++
			}
		}
		deletedAt := slices.Collect(maps.Keys(times))
		if len(times) != 1 || times[deletedAt[0]] != largeDeletion {
			t.Fatalf("the change file has deletions at %.300s:\n%.500s", fmt.Sprint(times), log)
		}
		s.run(0, `\b1 key`, "ringkv restore -check -at "+deletedAt[0]+" "+place)
		s.run(0, "4200 of 4200", "ringkv undo -yes -change "+deletedAt[0]+" app/")
		s.expectKeys("", all)
	})
}
