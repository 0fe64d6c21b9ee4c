package mirrorcmd

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests how a mirror compares its copy with the source, and repairs it.

// hideFromMirror changes the source, and lets a mirror take its cursor past those changes without seeing them. args are
// those of the mirror, and all changes must be of keys with "hidden" in their names.
func hideFromMirror(r *clitest.Regions, change func(), args ...string) {
	r.T.Helper()
	change()
	time.Sleep(30 * time.Second)
	r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		var rest []byte
		withoutComparisons(clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) (kept []byte) {
			rest = append(rest, p...)
			for end := bytes.IndexByte(rest, '\n'); end >= 0; end = bytes.IndexByte(rest, '\n') {
				if !bytes.Contains(rest[:end], []byte("hidden")) {
					kept = append(kept, rest[:end+1]...)
				}
				rest = rest[end+1:]
			}
			return kept
		}}, req, gateway)
	})
	r.Mirror(0, "can't be compared", append([]string{"-once"}, args...)...)
	r.Source.SetInterceptor(nil)
}

// withoutComparisons responds as a proxy that rejects the requests of a comparison.
func withoutComparisons(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
	switch {
	case r.URL.Query().Has("compare"):
		clitest.Refuse(w, http.StatusBadRequest, "bad_request")
	case isSum(r):
		clitest.Refuse(w, http.StatusMethodNotAllowed, "method_not_allowed")
	default:
		gateway.ServeHTTP(w, r)
	}
}

func isSum(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/mirrors/") && r.URL.Query().Has("range")
}

func expectRepaired(r *clitest.Regions, folder string, want int) {
	r.T.Helper()
	if got := r.Target.Checkpoint(folder).Repaired; got != want {
		r.T.Errorf("comparisons have repaired %d keys, want %d", got, want)
	}
}

// importKeys stores n keys in the source.
func importKeys(r *clitest.Regions, format string, n int, value string) {
	r.T.Helper()
	var lines strings.Builder
	for i := range n {
		lines.Write(keyfile.AppendLine(nil, record.Record{Key: fmt.Sprintf(format, i), Value: []byte(value)}))
	}
	clitest.PipeIn(r.T, lines.String())
	r.Target.Expect(0, "keys stored", "import", "-gateway", r.Source.URL)
}

func TestAComparisonRepairsEachKindOfDifference(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		const folder, inPath = "a copy%/", "a%20copy%25/"
		args := []string{"-exclude", "private/", "app/", folder}
		r.Source.Store(inprocess.Keys{"app/": "1", "app/same": "1", "app/private/k": "1", "app/hidden-changed": "1",
			"app/hidden-deleted": "1", "app/hidden-flags": "1", "app/hidden-ttl": "1", "app/hidden-type": "1"})
		r.Source.Put("/kv/app/brief?ttl=45s", "", []byte("1"))
		r.Target.Put("/kv/"+inPath+"private/own", "", []byte("1"))
		time.Sleep(30 * time.Second)
		r.Mirror(0, "up to date", append([]string{"-once"}, args...)...)
		r.Target.Expect(0, "last found equal 0s ago", "status")
		expectRepaired(r, folder, 0)

		hideFromMirror(r, func() {
			r.Source.Store(inprocess.Keys{"app/hidden-changed": "2", "app/hidden-deleted": "", "app/hidden-new": "2"})
			r.Source.Put("/v1/kv/app/hidden-flags?flags=7", "", []byte("1"))
			r.Source.Put("/kv/app/hidden-ttl?ttl=1h", "", []byte("1"))
			r.Source.Put("/kv/app/hidden-type", "text/x-other", []byte("1"))
		}, args...)
		r.Source.Store(inprocess.Keys{"app/same": "an ordinary change"})
		began := time.Now()
		r.StartMirror(args...)
		r.AwaitHint("is repaired. Keys: 6")
		r.Await("an equal copy", func() bool { return !r.Target.Checkpoint(folder).Equal.Before(began.Truncate(time.Millisecond)) })
		copied := r.Target.Records(inPath)
		for key, want := range r.Source.Records("app/") {
			got := copied[folder+strings.TrimPrefix(key, "app/")]
			isEqual := bytes.Equal(got.Value, want.Value) && got.Type == want.Type && got.Flags == want.Flags && got.Expires == want.Expires
			if isEqual == (key == "app/private/k") {
				t.Errorf("%s is %+v in the copy, and %+v in the source", key, got, want)
			}
		}
		if copied[folder+"hidden-deleted"].Exists() || !copied[folder+"private/own"].Exists() {
			t.Errorf("the copy has %v", r.Target.Keys(inPath))
		}
		r.Target.Expect(0, "Comparisons have repaired 6 keys", "status")
		if want := `ringkv_mirror_repaired_keys_total{folder="a copy%/"} 6`; !bytes.Contains(r.Target.Fetch("/metrics"), []byte(want)) {
			t.Errorf("the metrics lack %s", want)
		}
	})
}

func TestARepairSendsOnlyTheRangesThatDiffer(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", 24, "a")
		copyOnce(r, inprocess.Keys{"app/999hidden": "1"})
		hideFromMirror(r, func() { r.Source.Store(inprocess.Keys{"app/0000hidden": "1", "app/999hidden": ""}) }, "app/")
		r.Source.Bytes.Store(0)
		r.Mirror(0, "is repaired. Keys: 2", "-once", "app/")
		if got := r.Source.Bytes.Load(); got > 5*clitest.BulkValueBytes {
			t.Errorf("the repair takes %d bytes", got)
		}
		r.ExpectEqual()
	})
}

func TestTheGuardsApplyToARepair(t *testing.T) {
	tier.CI(t)
	for name, test := range map[string]struct {
		visible, lost int
		stop          string
	}{
		"a mass deletion": {visible: 2, lost: 20, stop: "the source has lost 20 of the 22 keys"},
		"an empty source": {lost: 3, stop: "the source has no key"},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				keys := inprocess.NumberedKeys("app/hidden", test.lost, "v")
				maps.Copy(keys, inprocess.NumberedKeys("app/visible", test.visible, "v"))
				copyOnce(r, keys)
				hideFromMirror(r, func() { r.Source.Store(inprocess.NumberedKeys("app/hidden", test.lost, "")) }, "app/")
				for range 2 {
					r.Mirror(1, test.stop, "app/")
					r.Target.ExpectKeys("app/", keys)
				}
				r.Mirror(0, "is repaired", "-once", "-max-delete", "100", "app/")
				r.ExpectEqual()
			})
		})
	}
}

// The write is older than the target's history is searched for other writers.
func TestARepairOverwritesNoWriteOfSomebodyElse(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/log/") {
				req.URL.Path += "none/"
			}
			gateway.ServeHTTP(w, req)
		})
		r.Target.Put("/kv/app/a", "", []byte("own"))
		time.Sleep(time.Minute)
		r.Source.SetInterceptor(withoutComparisons)
		r.Mirror(0, "up to date", "-once", "app/")
		r.Source.SetInterceptor(nil)
		r.Mirror(1, "somebody else has changed app/", "-once", "app/")
		awaitValue(r, "app/a", "own")
	})
}

func TestAComparisonOfEqualFoldersTransfersLittle(t *testing.T) {
	for name, folder := range map[string]struct{ keys, valueBytes int }{"tiny values": {20_000, 1}, "500 bytes": {2000, 500}} {
		t.Run(name, func(t *testing.T) {
			tier.CI(t)
			tier.SkipUnderRace(t)
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				importKeys(r, "app/%05d", folder.keys, strings.Repeat("v", folder.valueBytes))
				copyOnce(r, nil)
				for range 2 { // until the check for other writers has left the first copy behind
					time.Sleep(time.Minute)
					r.Mirror(0, "up to date", "-once", "app/")
				}
				var sent atomic.Int64
				count := func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
					sent.Add(int64(len(req.URL.String())) + max(req.ContentLength, 0))
					if req.URL.Path == "/export" { // the check of a small copy for other writers
						w = w.(clitest.EditedResponse).ResponseWriter
					}
					gateway.ServeHTTP(w, req)
				}
				bytesOfRun := func(source clitest.Interceptor) int64 {
					r.Source.SetInterceptor(source)
					r.Target.SetInterceptor(count)
					total := func() int64 { return sent.Load() + r.Source.Bytes.Load() + r.Target.Bytes.Load() }
					time.Sleep(time.Second)
					before := total()
					r.Mirror(0, "up to date", "-once", "app/")
					return total() - before
				}
				equal := r.Target.Checkpoint("app/").Equal
				without := bytesOfRun(withoutComparisons)
				got, size := bytesOfRun(count)-without, folder.keys*(len("app/00000")+folder.valueBytes)
				t.Logf("a run takes %d bytes, and its comparison %d more. The folder has %d", without, got, size)
				if got*50 > int64(size) || !r.Target.Checkpoint("app/").Equal.After(equal) {
					t.Errorf("that is over 2 %%, or the checkpoint has no comparison: %+v", r.Target.Checkpoint("app/"))
				}
			})
		})
	}
}

func TestABusyFolderIsFoundEqual(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.NumberedKeys("app/", 50, "v"))
		var isDone atomic.Bool
		var writers sync.WaitGroup
		for writer := range 4 {
			writers.Go(func() {
				for i := 0; !isDone.Load(); i++ {
					r.Source.Put(fmt.Sprint("/kv/app/busy", writer, "-", i%5), "", []byte(strconv.Itoa(i)))
				}
			})
		}
		defer writers.Wait()
		defer isDone.Store(true)
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Query().Has("resend") {
				t.Error("the mirror asks for a repair")
			}
			gateway.ServeHTTP(w, req)
		})
		for range 3 {
			before := r.Target.Checkpoint("app/").Equal
			r.Mirror(0, "up to date", "-once", "app/")
			if !r.Target.Checkpoint("app/").Equal.After(before) {
				t.Error("the copy wasn't found equal")
			}
		}
	})
}

func TestAComparisonOutlastsRestarts(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		storeBulk(r.Source, "app/", 16, "a")
		copyOnce(r, nil)
		time.Sleep(time.Minute)
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				time.Sleep(3 * time.Second) // so no run has the time for all five ranges
			}
			gateway.ServeHTTP(w, req)
		})
		before := r.Target.Checkpoint("app/").Equal
		for range 6 {
			service := r.StartMirror("app/")
			time.Sleep(8 * time.Second)
			service.Stop()
		}
		if c := r.Target.Checkpoint("app/"); !c.Equal.After(before) {
			t.Errorf("no comparison has ended: %+v", c)
		}
	})
}

func TestAMirrorClaimsNoComparisonThatWasRejected(t *testing.T) {
	for _, cluster := range []string{"source", "target"} {
		t.Run(cluster, func(t *testing.T) {
			clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
				map[string]clitest.Region{"source": r.Source, "target": r.Target}[cluster].SetInterceptor(withoutComparisons)
				r.Source.Store(inprocess.Keys{"app/a": "1"})
				r.Mirror(0, "proxy in front of the "+cluster, "-once", "app/")
				r.StartMirror("app/")
				r.AwaitHint("up to date")
				r.Source.Store(inprocess.Keys{"app/a": "2"})
				r.AwaitEqual("app/")
				r.Target.Expect(0, "No comparison has found it equal yet", "status")
			})
		})
	}
}

func TestOnceFailsIfItCanNotCompare(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.Mirror(1, "after 8 attempts", "-once", "app/")
	})
}

// A target whose clock is far ahead would look like this.
func TestADifferenceThatNoRepairEndsIsNotRepairedAgainAtOnce(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		copyOnce(r, inprocess.Keys{"app/a": "1", "app/b": "1"})
		var sums atomic.Int64
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				sums.Add(1)
				req.URL.RawQuery += "&" + url.Values{"exclude": {"a"}}.Encode()
			}
			gateway.ServeHTTP(w, req)
		})
		r.StartMirror("app/")
		time.Sleep(30 * time.Second)
		if sums.Load() != 2 {
			t.Errorf("the mirror has compared the folders %d times", sums.Load())
		}
		expectRepaired(r, "app/", 0)
	})
}

// countKeys counts the lines of keys in the streams of a link.
func countKeys(keys *atomic.Int64) clitest.Interceptor {
	return func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		gateway.ServeHTTP(clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) []byte {
			keys.Add(int64(bytes.Count(p, []byte(`{"key"`))))
			return p
		}}, req)
	}
}

func TestACatchUpSendsEachChangeOnce(t *testing.T) {
	const changes = 1500
	for name, fault := range map[string]func(r *clitest.Regions){
		"a slow node": func(r *clitest.Regions) {
			r.Source.Hold(r.T, "n1", "g1")
			time.AfterFunc(1500*time.Millisecond, func() { r.Source.Heal(r.T, "n1", "g1") })
		},
		"a dead node": func(r *clitest.Regions) { r.Source.Kill(r.T, "n1") },
	} {
		t.Run(name, func(t *testing.T) {
			tier.CI(t)
			tier.SkipUnderRace(t)
			clitest.WithRegionsOf(t, inprocess.Options{}, clitest.OneNode, func(t *testing.T, r *clitest.Regions) {
				copyOnce(r, inprocess.Keys{"app/a": "1"})
				time.Sleep(30 * time.Second)
				r.Mirror(0, "up to date", "-once", "app/")
				r.Source.Store(inprocess.NumberedKeys("app/k", changes, "v"))
				time.Sleep(20 * time.Second)
				var sent atomic.Int64
				r.Source.SetInterceptor(countKeys(&sent))
				fault(r)
				for range 3 {
					service := r.StartMirror("app/")
					r.AwaitHint("up to date")
					time.Sleep(12 * time.Second)
					service.Stop()
				}
				if sent.Load() > changes {
					t.Errorf("%d changes were sent as %d keys", changes, sent.Load())
				}
				r.ExpectEqual()
				expectRepaired(r, "app/", 0)
			})
		})
	}
}
