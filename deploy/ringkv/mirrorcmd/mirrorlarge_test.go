package mirrorcmd

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests batches that don't fit into the mirror's memory, which has 12 MiB for the first chunk and 2 MiB for the
// later ones. A few large values make a batch that large.

// storeBulk puts n large values into a folder.
func storeBulk(r clitest.Region, folder string, n int, letter string) {
	r.T.Helper()
	value := bytes.Repeat([]byte(letter), clitest.BulkValueBytes)
	for i := range n {
		r.Put(fmt.Sprintf("/kv/%s%03d", folder, i), "", value)
	}
}

func isStep(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/mirrors/")
}

// withEachSource runs a test for each way in which the mirror can learn of a batch. All but the one named by short
// are long tests.
func withEachSource(t *testing.T, short string, body func(t *testing.T, r *clitest.Regions)) {
	for name, source := range map[string]clitest.Interceptor{"history": nil, "scan": withoutHistory} {
		t.Run(name, func(t *testing.T) {
			if name != short {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				r.Source.SetInterceptor(source)
				body(t, r)
			})
		})
	}
}

// copyOnce makes a first copy of app/, and lets it become older than the margin of a cursor.
func copyOnce(r *clitest.Regions, keys inprocess.Keys) {
	r.T.Helper()
	r.Source.Store(keys)
	time.Sleep(30 * time.Second)
	r.Mirror(0, "up to date", "-once", "app/")
}

// failingFromStep rejects the nth step and all later ones, which ends the mirror.
func failingFromStep(n int64) clitest.Interceptor {
	var steps atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if isStep(r) && steps.Add(1) >= n {
			clitest.Refuse(w, http.StatusBadRequest, "interrupted")
			return
		}
		gateway.ServeHTTP(w, r)
	}
}

// breakingStreams breaks the first streams after limit bytes each.
func breakingStreams(streams, limit int) clitest.Interceptor {
	var opened atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/watch/") && opened.Add(1) <= int64(streams) {
			sent := 0
			w = clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) []byte {
				if sent += len(p); sent > limit {
					panic(http.ErrAbortHandler)
				}
				return p
			}}
		}
		gateway.ServeHTTP(w, r)
	}
}

func TestALargeFirstCopyResumesBehindItsCursor(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		time.Sleep(30 * time.Second)
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isStep(req) && r.Target.Checkpoint("app/").Keys >= 25 {
				clitest.Refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			if isStep(req) {
				time.Sleep(10 * time.Second) // long enough for a line of progress
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, fmt.Sprintf(" of %d keys, ", clitest.BulkKeys), "-once", "app/")
		half := r.Target.Checkpoint("app/")
		if !half.Partial || half.Keys < 25 || half.Keys == clitest.BulkKeys {
			t.Fatalf("the checkpoint is %+v", half)
		}
		r.Target.SetInterceptor(nil)
		r.Source.Store(inprocess.Keys{"app/000": "", "app/001": "changed", "app/0000": "new"})
		r.Source.Bytes.Store(0)
		r.Mirror(0, "up to date", "-once", "app/")
		if got, most := r.Source.Bytes.Load(), int64(clitest.BulkKeys-half.Keys+1)*clitest.BulkValueBytes; got > most {
			t.Errorf("the rest of the copy takes %d bytes, want at most %d", got, most)
		}
		r.ExpectEqual()
	})
}

func TestAComparisonOutlastsABrokenLink(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		storeBulk(r.Target, "app/", clitest.BulkKeys, "a")
		time.Sleep(30 * time.Second)
		r.Source.SetInterceptor(breakingStreams(100, 3*clitest.BulkValueBytes)) // more often than -once tries without progress
		r.Mirror(0, "up to date", "-once", "app/")
		if got, most := r.Source.Bytes.Load(), int64(2*clitest.BulkKeys*clitest.BulkValueBytes); got > most {
			t.Errorf("the comparison takes %d bytes, want at most %d", got, most)
		}
		r.ExpectEqual()
	})
}

func TestTheRoomForALargeFirstCopyIsEstimated(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for percent, fits := range map[int64]bool{85: true, 110: false} {
		clitest.WithRegionsOf(t, clitest.OneNode, clitest.OneSmallNode(), func(t *testing.T, r *clitest.Regions) {
			keys := r.Target.KeysFor(percent, clitest.DeepFolder)
			r.Source.Store(keys)
			for _, key := range slices.Sorted(maps.Keys(keys))[:clitest.BulkKeys] { // so the first chunk has none of the other keys
				r.Source.Put("/kv/"+key, "", bytes.Repeat([]byte("a"), clitest.BulkValueBytes))
			}
			if fits {
				r.Mirror(0, "up to date", "-once", clitest.DeepFolder)
				return
			}
			r.Mirror(1, "can't make the first copy", "-once", clitest.DeepFolder)
			r.Target.ExpectKeys("", nil)
		})
	}
}

func TestAMassDeletionInALargeBatchStopsAMirror(t *testing.T) {
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/a/", 40, "v")
		maps.Copy(keys, inprocess.NumberedKeys("app/z/", 160, "v"))
		copyOnce(r, keys)
		r.Source.Store(inprocess.NumberedKeys("app/a/", 40, "")) // the first chunk alone is no mass deletion
		storeBulk(r.Source, "app/m/", clitest.BulkKeys, "a")
		r.Source.Store(inprocess.NumberedKeys("app/z/", 150, ""))
		r.Mirror(1, "the source has lost 156 of the 200 keys", "app/")
		r.Target.ExpectKeys("app/", keys)

		r.Source.Store(inprocess.NumberedKeys("app/a/", 40, "v")) // now the first chunk only creates keys
		r.Mirror(1, "the source has lost", "app/")
		r.Target.ExpectKeys("app/", keys)
		if !r.Target.Checkpoint("app/").DeletionRefused {
			t.Error("the checkpoint doesn't say why the mirror has stopped")
		}

		r.Mirror(0, "Keys: 84", "-once", "-max-delete", "100", "app/")
		r.ExpectEqual()
	})
}

func TestALargeBatchMayRenameAndDeleteKeys(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.NumberedKeys("app/blue/", 40, "v"))
		r.Source.Store(inprocess.NumberedKeys("app/blue/", 40, ""))
		storeBulk(r.Source, "app/green/", 40, "a")
		r.Mirror(0, "Keys: 40", "-once", "app/")
		r.ExpectEqual()

		storeBulk(r.Source, "app/green/", 40, "b")
		for i := range 12 {
			r.Source.Store(inprocess.Keys{fmt.Sprintf("app/green/%03d", i): ""})
		}
		r.Mirror(0, "Keys: 28", "-once", "app/")
		r.ExpectEqual()
	})
}

func TestANewMirrorReadsALargeBatchBeforeItWrites(t *testing.T) {
	withEachSource(t, "history", func(t *testing.T, r *clitest.Regions) {
		own := inprocess.Keys{"app/z": "own"}
		r.Target.Store(own)
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		r.Mirror(1, "differ from the source's, such as app/z", "-once", "app/")
		r.Target.ExpectKeys("app/", own)
	})
}

func TestReplaceWithALargeBatch(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		own := inprocess.Keys{"app/000": "own", "app/000equal": "1", "app/z": "own"}
		r.Target.Store(own)
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		r.Source.Store(inprocess.Keys{"app/000equal": "1"})
		if plan := r.Mirror(0, "2 keys of", "-replace", "-dry-run", "app/"); strings.Count(plan, "\n") != 2 {
			t.Errorf("the plan is %q", plan)
		}
		r.Target.ExpectKeys("app/", own)

		asked := 0
		clitest.AnswerWith(t, func(string) error {
			if asked++; asked == 2 {
				return clitest.ErrNo
			}
			if asked == 1 {
				r.Source.Store(inprocess.Keys{"app/000equal": ""})
			}
			return nil
		})
		r.Mirror(1, "these keys stay", "-replace", "app/")
		r.Target.ExpectKeys("app/", own)
		r.Mirror(0, `{"planned":3,"changed":3,`, "-replace", "-json", "app/")
		r.ExpectEqual()
	})
}

func TestLaterDeletionsOfALargeBatchMakeRoom(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.NumberedKeys("app/z/", 100, "v"))
		var hasRoom atomic.Bool
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			changes := changesOf(t, req)
			isNew := func(c changeset.Change) bool { return strings.HasPrefix(c.Key, "app/a/") }
			if !hasRoom.Load() && slices.ContainsFunc(changes, isNew) {
				clitest.Refuse(w, http.StatusInsufficientStorage, "folder_stopped")
				return
			}
			if slices.ContainsFunc(changes, func(c changeset.Change) bool { return c.Delete }) {
				hasRoom.Store(true)
			}
			gateway.ServeHTTP(w, req)
		})
		storeBulk(r.Source, "app/a/", clitest.BulkKeys, "a")
		r.Source.Store(inprocess.NumberedKeys("app/z/", 30, ""))
		r.Mirror(0, "up to date", "-once", "app/")
		r.ExpectEqual()
	})
}

func TestASurveyAllowsOnlyTheDeletionsThatItHasCounted(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/a/", 60, "v")
		maps.Copy(keys, inprocess.NumberedKeys("app/z/", 240, "v"))
		copyOnce(r, keys)
		r.Source.Store(inprocess.NumberedKeys("app/a/", 40, ""))
		storeBulk(r.Source, "app/m/", clitest.BulkKeys, "a")
		var streams atomic.Int64
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/watch/") && streams.Add(1) == 2 { // the survey has passed
				r.Source.Store(inprocess.NumberedKeys("app/a/", 60, ""))
				r.Source.Store(inprocess.NumberedKeys("app/z/", 240, ""))
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "the source has lost", "-once", "app/")
		r.Target.ExpectKeys("app/", keys)
	})
}

func TestOnceChecksAFirstCopyThatItResumes(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/", 2100, "v"))
		r.Target.SetInterceptor(failingFromStep(3))
		r.Mirror(1, "interrupted", "-once", "app/")
		// The key appears behind the comparison, like one that sorts before the cursor.
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isStep(req) {
				r.Target.Put("/kv/app/!own", "", []byte("own"))
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "somebody else has changed app/", "-once", "app/")
	})
}

func TestAKeyThatAppearsBeforeTheFirstChunkStopsANewMirror(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", clitest.BulkKeys, "a")
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/du" {
				r.Target.Put("/kv/app/000?ttl=1h", "", []byte("own"))
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "differ from the source's, such as app/000", "-once", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/000": "own"})
	})
}

func TestAnEmptyAnswerErasesNoLargeCopyOfKeysWithATTL(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		const keys = 11_000 // with such long names, their deletions fill the first chunk
		folder := "app/" + strings.Repeat("n", 1000)
		var lines strings.Builder
		expires := time.Now().Add(24 * time.Hour).Unix()
		for i := range keys {
			lines.Write(keyfile.AppendLine(nil, record.Record{Key: fmt.Sprint(folder, i), Value: []byte("v"), Expires: expires}))
		}
		clitest.PipeIn(t, lines.String())
		r.Target.Expect(0, "keys stored", "import", "-gateway", r.Source.URL)
		r.Mirror(0, "Keys: 11000", "-once", "app/")
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			req.URL.Path = strings.Replace(req.URL.Path, "/watch/app/", "/watch/app/empty/", 1)
			withoutHistory(w, req, gateway)
		})
		r.Mirror(1, "has no key", "-once", "app/")
		if got := len(r.Target.Keys("app/")); got != keys {
			t.Errorf("the copy has %d keys, want %d", got, keys)
		}
	})
}

// A source without history lists all keys again after a scan that was resumed.
func TestASurveyCountsARepeatedListOnce(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegionsOf(t, noHistory, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.NumberedKeys("app/a/", 300, "v"))
		r.Source.Store(inprocess.NumberedKeys("app/a/", 140, ""))
		storeBulk(r.Source, "app/m/", clitest.BulkKeys, "a")
		time.Sleep(time.Minute)
		r.Source.SetInterceptor(breakingStreams(1, 30*clitest.BulkValueBytes))
		r.Mirror(0, "Keys: 194", "-once", "app/")
		r.ExpectEqual()
	})
}

func TestNewKeysDoNotHideAMassDeletionFromTheSurvey(t *testing.T) {
	tier.CI(t)
	withEachSource(t, "history", func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/b/", 50, "v")
		maps.Copy(keys, inprocess.NumberedKeys("app/z/", 150, "v"))
		copyOnce(r, keys)
		r.Source.Store(inprocess.NumberedKeys("app/a/", 30, "new"))
		r.Source.Store(inprocess.NumberedKeys("app/b/", 50, ""))
		storeBulk(r.Source, "app/m/", clitest.BulkKeys, "a")
		r.Source.Store(inprocess.NumberedKeys("app/z/", 150, ""))
		r.Mirror(1, "the source has lost", "app/")
		r.Target.ExpectKeys("app/", keys)
	})
}

func TestAnInterruptedRenameIsNoMassDeletion(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.NumberedKeys("app/green/", 40, "v"))
		storeBulk(r.Source, "app/blue/", 40, "a")
		r.Source.Store(inprocess.NumberedKeys("app/green/", 40, ""))
		r.Target.SetInterceptor(failingFromStep(5))
		r.Mirror(1, "interrupted", "-once", "-max-delete", "20", "app/")
		r.Target.SetInterceptor(nil)
		r.Mirror(0, "Keys: 40", "-once", "-max-delete", "20", "app/")
	})
}

func TestASurveyDoesNotOutlastAnOutage(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/blue/", 200, "v")
		copyOnce(r, keys)
		r.Source.Store(inprocess.NumberedKeys("app/blue/", 200, ""))
		storeBulk(r.Source, "app/bulk/", clitest.BulkKeys, "a")
		r.Source.Store(inprocess.NumberedKeys("app/green/", 200, "v"))
		var streams atomic.Int64
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/watch/") && streams.Add(1) == 2 { // the survey has found a rename
				r.Source.Store(inprocess.NumberedKeys("app/green/", 200, ""))
				r.Source.CutLink()
				time.AfterFunc(2*time.Minute, r.Source.HealLink)
				panic(http.ErrAbortHandler)
			}
			gateway.ServeHTTP(w, req)
		})
		service := r.StartMirror("app/")
		time.Sleep(2 * time.Minute)
		service.ExpectEnd("the source has lost")
		r.Target.ExpectKeys("app/", keys)
	})
}

func TestCopiedKeysWithATTLNeedNoFurtherRoom(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegionsOf(t, clitest.OneNode, clitest.OneSmallNode(), func(t *testing.T, r *clitest.Regions) {
		keys := slices.Sorted(maps.Keys(r.Target.KeysFor(55, clitest.DeepFolder)))
		for i, key := range keys {
			value := []byte("v")
			if i >= len(keys)-2*clitest.BulkKeys { // for a first chunk before the interruption, and one after it
				value = bytes.Repeat(value, clitest.BulkValueBytes)
			}
			r.Source.Put("/kv/"+key+"?ttl=24h", "", value)
		}
		time.Sleep(30 * time.Second)
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			isLate := func(c changeset.Change) bool { return c.Key == keys[len(keys)-clitest.BulkKeys] }
			if slices.ContainsFunc(changesOf(t, req), isLate) {
				clitest.Refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "interrupted", "-once", clitest.DeepFolder)
		r.Target.SetInterceptor(nil)
		r.Mirror(0, "up to date", "-once", clitest.DeepFolder)
	})
}

// A cached stream names its cluster only at the end of a batch.
func TestALargeBatchOfAWrongSourceChangesNothing(t *testing.T) {
	withEachSource(t, "", func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.Keys{"app/000": "v"}
		copyOnce(r, keys)
		rebuilt := r.AddRegion(9002, clitest.OneNode)
		rebuilt.SetInterceptor(r.Source.Intercept)
		storeBulk(rebuilt, "app/", clitest.BulkKeys, "a")
		r.Mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.URL, "-once", "-max-delete", "100", "app/")
		r.Target.ExpectKeys("app/", keys)
	})
}
