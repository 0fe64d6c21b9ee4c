package mirrorcmd

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/checkpoint"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file counts the requests and bytes of a mirror's first copy, catch-up and restart.

// keysLookedUp returns the keys of the copy that a request reads by name.
func keysLookedUp(r *http.Request) []string {
	query := r.URL.Query()
	if r.URL.Path == "/export" {
		return query["key"]
	}
	return checkpoint.LookUp{Stem: query.Get("stem"), Names: query["name"]}.Keys(strings.TrimPrefix(r.URL.Path, "/mirrors/"))
}

func TestAFirstCopyIsSentEachValueOnce(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		time.Sleep(30 * time.Second)
		r.Mirror(0, "up to date", "-once", "app/")
		if got, most := r.Source.Bytes.Load(), int64(clitest.BulkKeys+1)*clitest.BulkValueBytes; got > most {
			t.Errorf("the source has sent %d bytes, want at most %d", got, most)
		}
	})
}

// Other clients' writes wait for the commit of a step.
func TestALargeFirstCopyTakesSmallerSteps(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if got, most := len(changesOf(t, req)), changeset.MaxKeys/2; got > most {
				t.Errorf("a step has %d keys, want at most %d", got, most)
			}
			gateway.ServeHTTP(w, req)
		})
		copyOnce(r, inprocess.NumberedKeys("app/", changeset.MaxKeys, "1"))
		r.ExpectEqual()
	})
}

func TestACatchUpLooksUpManyKeysWithEachRequest(t *testing.T) {
	tier.CI(t)
	const keys = 600
	for name, tt := range map[string]struct {
		isRejected bool
		requests   int64
	}{"together": {false, keys / 60}, "a gateway of 0.13": {true, keys + keys/60}} {
		t.Run(name, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				copyOnce(r, inprocess.NumberedKeys("app/", keys/2, "old"))
				changed := inprocess.NumberedKeys("app/", keys, "new")
				for key := range inprocess.NumberedKeys("app/", 5, "") {
					changed[key] = ""
				}
				r.Source.Store(changed)
				var requests atomic.Int64
				r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
					if len(keysLookedUp(req)) > 0 {
						requests.Add(1)
					}
					if tt.isRejected && req.URL.Query().Has("name") {
						clitest.Refuse(w, http.StatusBadRequest, "bad_request")
						return
					}
					gateway.ServeHTTP(w, req)
				})
				time.Sleep(30 * time.Second)
				r.Mirror(0, "up to date", "-once", "app/")
				if requests.Load() > tt.requests {
					t.Errorf("%d keys take %d requests, want at most %d", keys, requests.Load(), tt.requests)
				}
				r.ExpectEqual()
				expectRepaired(r, "app/", 0)
				r.Mirror(0, "up to date", "-once", "app/") // it checks the digest
			})
		})
	}
}

// A proxy that drops a part of the query must not make a key look absent, or its deletion would be skipped.
func TestAMirrorTakesNoLookUpOfOtherKeys(t *testing.T) {
	for dropped, query := range map[string]string{"a name": "stem=k&name=1", "the stem": "name=1&name=2"} {
		t.Run(dropped, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				copyOnce(r, inprocess.Keys{"app/a": "1", "app/k1": "1", "app/k2": "1"})
				r.Source.Store(inprocess.Keys{"app/k1": "", "app/k2": ""})
				r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
					if req.URL.Query().Has("name") {
						req.URL.RawQuery = query
					}
					gateway.ServeHTTP(w, req)
				})
				r.Mirror(1, "other keys than were asked for", "-once", "app/")
			})
		})
	}
}

func TestACatchUpReadsAheadDuringItsSteps(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		const keys = clitest.BulkKeys + 16
		copyOnce(r, inprocess.Keys{"app/000": "old", "app/040": "old"})
		storeBulk(r.Source, "app/", keys, "a")
		time.Sleep(30 * time.Second)
		var mu sync.Mutex
		var written []string // by the step that is under way
		steps, duringSteps, betweenSteps := 0, 0, 0
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if !isStep(req) {
				time.Sleep(time.Millisecond) // a step that begins at the same time comes first
				mu.Lock()
				for _, key := range keysLookedUp(req) {
					switch {
					case slices.Contains(written, key):
						t.Errorf("%s is read during its own step", key)
					case written != nil:
						duringSteps++
					case steps > 0:
						betweenSteps++
					}
				}
				mu.Unlock()
				gateway.ServeHTTP(w, req)
				return
			}
			mu.Lock()
			for _, c := range changesOf(t, req) {
				written = append(written, c.Key)
			}
			steps++
			mu.Unlock()
			time.Sleep(time.Second)
			gateway.ServeHTTP(w, req)
			mu.Lock()
			written = nil
			mu.Unlock()
		})
		r.Mirror(0, "up to date", "-once", "app/")
		r.ExpectEqual()
		if duringSteps < 3*betweenSteps || duringSteps == 0 || duringSteps+betweenSteps > keys-20 {
			t.Errorf("%d keys are read during steps, and %d between them", duringSteps, betweenSteps)
		}
	})
}

func TestARestartReadsNoHistoryOfTheMirrorsOwnSteps(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		r.Source.Store(inprocess.NumberedKeys("app/many/", 100, "new"))
		r.Mirror(0, "up to date", "-once", "app/")
		var logs, lines atomic.Int64
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/log/") {
				logs.Add(1)
				w = clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) []byte {
					lines.Add(int64(strings.Count(string(p), `"key"`)))
					return p
				}}
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(0, "up to date", "-once", "app/")
		if logs.Load() != 1 || lines.Load() != 0 {
			t.Errorf("%d logs have %d lines, want one that is empty", logs.Load(), lines.Load())
		}
	})
}

func TestAMirrorGoesOnSoonAfterALongOutage(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "first"})
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		for i := range 5 {
			r.Source.CutLink()
			r.Source.Store(inprocess.Keys{"app/a": fmt.Sprint(i)})
			time.Sleep(time.Minute)
			r.Source.HealLink()
			time.Sleep(2500 * time.Millisecond) // of fake time
			r.Target.ExpectKeys("app/", inprocess.Keys{"app/a": fmt.Sprint(i)})
		}
	})
}
