package main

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

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests batches that don't fit into the mirror's memory, which has 12 MiB for the first chunk and 2 MiB for the
// later ones. A few large values make a batch that large.

const (
	bulkValueBytes = 512 << 10
	// bulkKeys large values fill the first chunk, and one more.
	bulkKeys = 34
)

// storeBulk puts n large values into a folder.
func (r region) storeBulk(folder string, n int, letter string) {
	r.t.Helper()
	value := bytes.Repeat([]byte(letter), bulkValueBytes)
	for i := range n {
		r.put(fmt.Sprintf("/kv/%s%03d", folder, i), "", value)
	}
}

func isStep(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/mirrors/")
}

// withEachSource runs a test for each way in which the mirror can learn of a batch. All but the one named by short
// are long tests.
func withEachSource(t *testing.T, short string, body func(t *testing.T, r *regions)) {
	for name, source := range map[string]interceptor{"history": nil, "scan": withoutHistory} {
		t.Run(name, func(t *testing.T) {
			if name != short {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			withRegions(t, func(t *testing.T, r *regions) {
				r.source.setInterceptor(source)
				body(t, r)
			})
		})
	}
}

// copyOnce makes a first copy of app/, and lets it become older than the margin of a cursor.
func (r *regions) copyOnce(keys inprocess.Keys) {
	r.t.Helper()
	r.source.store(keys)
	time.Sleep(30 * time.Second)
	r.mirror(0, "up to date", "-once", "app/")
}

func (r *regions) expectEqual() {
	r.t.Helper()
	r.target.expectKeys("app/", r.source.keys("app/"))
	if r.target.checkpoint("app/").Partial {
		r.t.Error("the checkpoint is partial")
	}
}

// failingFromStep rejects the nth step and all later ones, which ends the mirror.
func failingFromStep(n int64) interceptor {
	var steps atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if isStep(r) && steps.Add(1) >= n {
			refuse(w, http.StatusBadRequest, "interrupted")
			return
		}
		gateway.ServeHTTP(w, r)
	}
}

// breakingStreams breaks the first streams after limit bytes each.
func breakingStreams(streams, limit int) interceptor {
	var opened atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
		if strings.HasPrefix(r.URL.Path, "/watch/") && opened.Add(1) <= int64(streams) {
			sent := 0
			w = editedResponse{w, func(p []byte) []byte {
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
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.storeBulk("app/", bulkKeys, "a")
		time.Sleep(30 * time.Second)
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isStep(req) && r.target.checkpoint("app/").Keys >= 25 {
				refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			if isStep(req) {
				time.Sleep(10 * time.Second) // long enough for a line of progress
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, fmt.Sprintf(" of %d keys, ", bulkKeys), "-once", "app/")
		half := r.target.checkpoint("app/")
		if !half.Partial || half.Keys < 25 || half.Keys == bulkKeys {
			t.Fatalf("the checkpoint is %+v", half)
		}
		r.target.setInterceptor(nil)
		r.source.store(inprocess.Keys{"app/000": "", "app/001": "changed", "app/0000": "new"})
		r.source.bytes.Store(0)
		r.mirror(0, "up to date", "-once", "app/")
		if got, most := r.source.bytes.Load(), int64(bulkKeys-half.Keys+1)*bulkValueBytes; got > most {
			t.Errorf("the rest of the copy takes %d bytes, want at most %d", got, most)
		}
		r.expectEqual()
	})
}

func TestAComparisonOutlastsABrokenLink(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.storeBulk("app/", bulkKeys, "a")
		r.target.storeBulk("app/", bulkKeys, "a")
		time.Sleep(30 * time.Second)
		r.source.setInterceptor(breakingStreams(100, 3*bulkValueBytes)) // more often than -once tries without progress
		r.mirror(0, "up to date", "-once", "app/")
		if got, most := r.source.bytes.Load(), int64(2*bulkKeys*bulkValueBytes); got > most {
			t.Errorf("the comparison takes %d bytes, want at most %d", got, most)
		}
		r.expectEqual()
	})
}

func TestTheRoomForALargeFirstCopyIsEstimated(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	for percent, fits := range map[int64]bool{85: true, 110: false} {
		withRegionsOf(t, oneNode, oneSmallNode(), func(t *testing.T, r *regions) {
			keys := r.target.keysFor(percent, deepFolder)
			r.source.store(keys)
			for _, key := range slices.Sorted(maps.Keys(keys))[:bulkKeys] { // so the first chunk has none of the other keys
				r.source.put("/kv/"+key, "", bytes.Repeat([]byte("a"), bulkValueBytes))
			}
			if fits {
				r.mirror(0, "up to date", "-once", deepFolder)
				return
			}
			r.mirror(1, "can't make the first copy", "-once", deepFolder)
			r.target.expectKeys("", nil)
		})
	}
}

func TestAMassDeletionInALargeBatchStopsAMirror(t *testing.T) {
	withEachSource(t, "", func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/a/", 40, "v")
		for key, value := range inprocess.NumberedKeys("app/z/", 160, "v") {
			keys[key] = value
		}
		r.copyOnce(keys)
		r.source.store(inprocess.NumberedKeys("app/a/", 40, "")) // the first chunk alone is no mass deletion
		r.source.storeBulk("app/m/", bulkKeys, "a")
		r.source.store(inprocess.NumberedKeys("app/z/", 150, ""))
		r.mirror(1, "the source has lost 156 of the 200 keys", "app/")
		r.target.expectKeys("app/", keys)

		r.source.store(inprocess.NumberedKeys("app/a/", 40, "v")) // now the first chunk only creates keys
		r.mirror(1, "the source has lost", "app/")
		r.target.expectKeys("app/", keys)
		if !r.target.checkpoint("app/").DeletionRefused {
			t.Error("the checkpoint doesn't say why the mirror has stopped")
		}

		r.mirror(0, "Keys: 84", "-once", "-max-delete", "100", "app/")
		r.expectEqual()
	})
}

func TestALargeBatchMayRenameAndDeleteKeys(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.NumberedKeys("app/blue/", 40, "v"))
		r.source.store(inprocess.NumberedKeys("app/blue/", 40, ""))
		r.source.storeBulk("app/green/", 40, "a")
		r.mirror(0, "Keys: 40", "-once", "app/")
		r.expectEqual()

		r.source.storeBulk("app/green/", 40, "b")
		for i := range 12 {
			r.source.store(inprocess.Keys{fmt.Sprintf("app/green/%03d", i): ""})
		}
		r.mirror(0, "Keys: 28", "-once", "app/")
		r.expectEqual()
	})
}

func TestANewMirrorReadsALargeBatchBeforeItWrites(t *testing.T) {
	withEachSource(t, "history", func(t *testing.T, r *regions) {
		own := inprocess.Keys{"app/z": "own"}
		r.target.store(own)
		r.source.storeBulk("app/", bulkKeys, "a")
		r.mirror(1, "differ from the source's, such as app/z", "-once", "app/")
		r.target.expectKeys("app/", own)
	})
}

func TestReplaceWithALargeBatch(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *regions) {
		own := inprocess.Keys{"app/000": "own", "app/000equal": "1", "app/z": "own"}
		r.target.store(own)
		r.source.storeBulk("app/", bulkKeys, "a")
		r.source.store(inprocess.Keys{"app/000equal": "1"})
		if plan := r.mirror(0, "2 keys of", "-replace", "-dry-run", "app/"); strings.Count(plan, "\n") != 2 {
			t.Errorf("the plan is %q", plan)
		}
		r.target.expectKeys("app/", own)

		asked := 0
		answerWith(t, func(string) error {
			if asked++; asked == 2 {
				return errNo
			}
			if asked == 1 {
				r.source.store(inprocess.Keys{"app/000equal": ""})
			}
			return nil
		})
		r.mirror(1, "these keys stay", "-replace", "app/")
		r.target.expectKeys("app/", own)
		r.mirror(0, `{"planned":3,"changed":3,`, "-replace", "-json", "app/")
		r.expectEqual()
	})
}

func TestLaterDeletionsOfALargeBatchMakeRoom(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.NumberedKeys("app/z/", 100, "v"))
		var hasRoom atomic.Bool
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			changes := changesOf(t, req)
			isNew := func(c changeset.Change) bool { return strings.HasPrefix(c.Key, "app/a/") }
			if !hasRoom.Load() && slices.ContainsFunc(changes, isNew) {
				refuse(w, http.StatusInsufficientStorage, "folder_stopped")
				return
			}
			if slices.ContainsFunc(changes, func(c changeset.Change) bool { return c.Delete }) {
				hasRoom.Store(true)
			}
			gateway.ServeHTTP(w, req)
		})
		r.source.storeBulk("app/a/", bulkKeys, "a")
		r.source.store(inprocess.NumberedKeys("app/z/", 30, ""))
		r.mirror(0, "up to date", "-once", "app/")
		r.expectEqual()
	})
}

func TestASurveyAllowsOnlyTheDeletionsThatItHasCounted(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/a/", 60, "v")
		maps.Copy(keys, inprocess.NumberedKeys("app/z/", 240, "v"))
		r.copyOnce(keys)
		r.source.store(inprocess.NumberedKeys("app/a/", 40, ""))
		r.source.storeBulk("app/m/", bulkKeys, "a")
		var streams atomic.Int64
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/watch/") && streams.Add(1) == 2 { // the survey has passed
				r.source.store(inprocess.NumberedKeys("app/a/", 60, ""))
				r.source.store(inprocess.NumberedKeys("app/z/", 240, ""))
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "the source has lost", "-once", "app/")
		r.target.expectKeys("app/", keys)
	})
}

func TestOnceChecksAFirstCopyThatItResumes(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/", 2100, "v"))
		r.target.setInterceptor(failingFromStep(3))
		r.mirror(1, "interrupted", "-once", "app/")
		// The key appears behind the comparison, like one that sorts before the cursor.
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isStep(req) {
				r.target.put("/kv/app/!own", "", []byte("own"))
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "somebody else has changed app/", "-once", "app/")
	})
}

func TestAKeyThatAppearsBeforeTheFirstChunkStopsANewMirror(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.storeBulk("app/", bulkKeys, "a")
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/du" {
				r.target.put("/kv/app/000?ttl=1h", "", []byte("own"))
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "differ from the source's, such as app/000", "-once", "app/")
		r.target.expectKeys("app/", inprocess.Keys{"app/000": "own"})
	})
}

func TestAnEmptyAnswerErasesNoLargeCopyOfKeysWithATTL(t *testing.T) {
	tier.Verify(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		const keys = 11_000 // with such long names, their deletions fill the first chunk
		folder := "app/" + strings.Repeat("n", 1000)
		var lines strings.Builder
		expires := time.Now().Add(24 * time.Hour).Unix()
		for i := range keys {
			lines.Write(keyfile.AppendLine(nil, record.Record{Key: fmt.Sprint(folder, i), Value: []byte("v"), Expires: expires}))
		}
		pipeIn(t, lines.String())
		r.target.expect(0, "keys stored", "import", "-gateway", r.source.url)
		r.mirror(0, "Keys: 11000", "-once", "app/")
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			req.URL.Path = strings.Replace(req.URL.Path, "/watch/app/", "/watch/app/empty/", 1)
			withoutHistory(w, req, gateway)
		})
		r.mirror(1, "has no key", "-once", "app/")
		if got := len(r.target.keys("app/")); got != keys {
			t.Errorf("the copy has %d keys, want %d", got, keys)
		}
	})
}

// A source without history lists all keys again after a scan that was resumed.
func TestASurveyCountsARepeatedListOnce(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegionsOf(t, noHistory, oneNode, func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.NumberedKeys("app/a/", 300, "v"))
		r.source.store(inprocess.NumberedKeys("app/a/", 140, ""))
		r.source.storeBulk("app/m/", bulkKeys, "a")
		time.Sleep(time.Minute)
		r.source.setInterceptor(breakingStreams(1, 30*bulkValueBytes))
		r.mirror(0, "Keys: 194", "-once", "app/")
		r.expectEqual()
	})
}

func TestNewKeysDoNotHideAMassDeletionFromTheSurvey(t *testing.T) {
	tier.CI(t)
	withEachSource(t, "history", func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/b/", 50, "v")
		for key, value := range inprocess.NumberedKeys("app/z/", 150, "v") {
			keys[key] = value
		}
		r.copyOnce(keys)
		r.source.store(inprocess.NumberedKeys("app/a/", 30, "new"))
		r.source.store(inprocess.NumberedKeys("app/b/", 50, ""))
		r.source.storeBulk("app/m/", bulkKeys, "a")
		r.source.store(inprocess.NumberedKeys("app/z/", 150, ""))
		r.mirror(1, "the source has lost", "app/")
		r.target.expectKeys("app/", keys)
	})
}

func TestAnInterruptedRenameIsNoMassDeletion(t *testing.T) {
	tier.Verify(t)
	withEachSource(t, "", func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.NumberedKeys("app/green/", 40, "v"))
		r.source.storeBulk("app/blue/", 40, "a")
		r.source.store(inprocess.NumberedKeys("app/green/", 40, ""))
		r.target.setInterceptor(failingFromStep(5))
		r.mirror(1, "interrupted", "-once", "-max-delete", "20", "app/")
		r.target.setInterceptor(nil)
		r.mirror(0, "Keys: 40", "-once", "-max-delete", "20", "app/")
	})
}

func TestASurveyDoesNotOutlastAnOutage(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/blue/", 200, "v")
		r.copyOnce(keys)
		r.source.store(inprocess.NumberedKeys("app/blue/", 200, ""))
		r.source.storeBulk("app/bulk/", bulkKeys, "a")
		r.source.store(inprocess.NumberedKeys("app/green/", 200, "v"))
		var streams atomic.Int64
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/watch/") && streams.Add(1) == 2 { // the survey has found a rename
				r.source.store(inprocess.NumberedKeys("app/green/", 200, ""))
				r.source.cut()
				time.AfterFunc(2*time.Minute, r.source.heal)
				panic(http.ErrAbortHandler)
			}
			gateway.ServeHTTP(w, req)
		})
		service := r.startMirror("app/")
		time.Sleep(2 * time.Minute)
		service.expectEnd("the source has lost")
		r.target.expectKeys("app/", keys)
	})
}

func TestCopiedKeysWithATTLNeedNoFurtherRoom(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegionsOf(t, oneNode, oneSmallNode(), func(t *testing.T, r *regions) {
		keys := slices.Sorted(maps.Keys(r.target.keysFor(55, deepFolder)))
		for i, key := range keys {
			value := []byte("v")
			if i >= len(keys)-2*bulkKeys { // for a first chunk before the interruption, and one after it
				value = bytes.Repeat(value, bulkValueBytes)
			}
			r.source.put("/kv/"+key+"?ttl=24h", "", value)
		}
		time.Sleep(30 * time.Second)
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			isLate := func(c changeset.Change) bool { return c.Key == keys[len(keys)-bulkKeys] }
			if slices.ContainsFunc(changesOf(t, req), isLate) {
				refuse(w, http.StatusBadRequest, "interrupted")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "interrupted", "-once", deepFolder)
		r.target.setInterceptor(nil)
		r.mirror(0, "up to date", "-once", deepFolder)
	})
}

// A cached stream names its cluster only at the end of a batch.
func TestALargeBatchOfAWrongSourceChangesNothing(t *testing.T) {
	withEachSource(t, "", func(t *testing.T, r *regions) {
		keys := inprocess.Keys{"app/000": "v"}
		r.copyOnce(keys)
		rebuilt := r.addRegion(9002, oneNode)
		rebuilt.setInterceptor(r.source.intercept)
		rebuilt.storeBulk("app/", bulkKeys, "a")
		r.mirror(1, "it was rebuilt, or -from is wrong", "-from", rebuilt.url, "-once", "-max-delete", "100", "app/")
		r.target.expectKeys("app/", keys)
	})
}
