package main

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

	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests how a mirror compares its copy with the source, and repairs it.

// hideFromMirror changes the source, and lets a mirror take its cursor past those changes without seeing them. args are
// those of the mirror, and all changes must be of keys with "hidden" in their names.
func (r *regions) hideFromMirror(change func(), args ...string) {
	r.t.Helper()
	change()
	time.Sleep(30 * time.Second)
	r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		var rest []byte
		withoutComparisons(editedResponse{w, func(p []byte) (kept []byte) {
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
	r.mirror(0, "can't be compared", append([]string{"-once"}, args...)...)
	r.source.setInterceptor(nil)
}

// withoutComparisons responds as a proxy that rejects the requests of a comparison.
func withoutComparisons(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
	switch {
	case r.URL.Query().Has("compare"):
		refuse(w, http.StatusBadRequest, "bad_request")
	case isSum(r):
		refuse(w, http.StatusMethodNotAllowed, "method_not_allowed")
	default:
		gateway.ServeHTTP(w, r)
	}
}

func isSum(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/mirrors/") && r.URL.Query().Has("range")
}

func (r *regions) expectRepaired(folder string, want int) {
	r.t.Helper()
	if got := r.target.checkpoint(folder).Repaired; got != want {
		r.t.Errorf("comparisons have repaired %d keys, want %d", got, want)
	}
}

// importKeys stores n keys in the source.
func (r *regions) importKeys(format string, n int, value string) {
	r.t.Helper()
	var lines strings.Builder
	for i := range n {
		lines.Write(keyfile.AppendLine(nil, record.Record{Key: fmt.Sprintf(format, i), Value: []byte(value)}))
	}
	pipeIn(r.t, lines.String())
	r.target.expect(0, "keys stored", "import", "-gateway", r.source.url)
}

func TestAComparisonRepairsEachKindOfDifference(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		const folder, inPath = "a copy%/", "a%20copy%25/"
		args := []string{"-exclude", "private/", "app/", folder}
		r.source.store(inprocess.Keys{"app/": "1", "app/same": "1", "app/private/k": "1", "app/hidden-changed": "1",
			"app/hidden-deleted": "1", "app/hidden-flags": "1", "app/hidden-ttl": "1", "app/hidden-type": "1"})
		r.source.put("/kv/app/brief?ttl=45s", "", []byte("1"))
		r.target.put("/kv/"+inPath+"private/own", "", []byte("1"))
		time.Sleep(30 * time.Second)
		r.mirror(0, "up to date", append([]string{"-once"}, args...)...)
		r.target.expect(0, "last found equal 0s ago", "status")
		r.expectRepaired(folder, 0)

		r.hideFromMirror(func() {
			r.source.store(inprocess.Keys{"app/hidden-changed": "2", "app/hidden-deleted": "", "app/hidden-new": "2"})
			r.source.put("/v1/kv/app/hidden-flags?flags=7", "", []byte("1"))
			r.source.put("/kv/app/hidden-ttl?ttl=1h", "", []byte("1"))
			r.source.put("/kv/app/hidden-type", "text/x-other", []byte("1"))
		}, args...)
		r.source.store(inprocess.Keys{"app/same": "an ordinary change"})
		began := time.Now()
		r.startMirror(args...)
		r.awaitHint("is repaired. Keys: 6")
		r.await("an equal copy", func() bool { return !r.target.checkpoint(folder).Equal.Before(began.Truncate(time.Millisecond)) })
		copied := r.target.records(inPath)
		for key, want := range r.source.records("app/") {
			got := copied[folder+strings.TrimPrefix(key, "app/")]
			isEqual := bytes.Equal(got.Value, want.Value) && got.Type == want.Type && got.Flags == want.Flags && got.Expires == want.Expires
			if isEqual == (key == "app/private/k") {
				t.Errorf("%s is %+v in the copy, and %+v in the source", key, got, want)
			}
		}
		if copied[folder+"hidden-deleted"].Exists() || !copied[folder+"private/own"].Exists() {
			t.Errorf("the copy has %v", r.target.keys(inPath))
		}
		r.target.expect(0, "Comparisons have repaired 6 keys", "status")
		if want := `ringkv_mirror_repaired_keys_total{folder="a copy%/"} 6`; !bytes.Contains(r.target.fetch("/metrics"), []byte(want)) {
			t.Errorf("the metrics lack %s", want)
		}
	})
}

func TestARepairSendsOnlyTheRangesThatDiffer(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.storeBulk("app/", 24, "a")
		r.copyOnce(inprocess.Keys{"app/999hidden": "1"})
		r.hideFromMirror(func() { r.source.store(inprocess.Keys{"app/0000hidden": "1", "app/999hidden": ""}) }, "app/")
		r.source.bytes.Store(0)
		r.mirror(0, "is repaired. Keys: 2", "-once", "app/")
		if got := r.source.bytes.Load(); got > 5*bulkValueBytes {
			t.Errorf("the repair takes %d bytes", got)
		}
		r.expectEqual()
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
			withRegions(t, func(t *testing.T, r *regions) {
				keys := inprocess.NumberedKeys("app/hidden", test.lost, "v")
				maps.Copy(keys, inprocess.NumberedKeys("app/visible", test.visible, "v"))
				r.copyOnce(keys)
				r.hideFromMirror(func() { r.source.store(inprocess.NumberedKeys("app/hidden", test.lost, "")) }, "app/")
				for range 2 {
					r.mirror(1, test.stop, "app/")
					r.target.expectKeys("app/", keys)
				}
				r.mirror(0, "is repaired", "-once", "-max-delete", "100", "app/")
				r.expectEqual()
			})
		})
	}
}

// The write is older than the target's history is searched for other writers.
func TestARepairOverwritesNoWriteOfSomebodyElse(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, _ *atomic.Int64) {
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if strings.HasPrefix(req.URL.Path, "/log/") {
				req.URL.Path += "none/"
			}
			gateway.ServeHTTP(w, req)
		})
		r.target.put("/kv/app/a", "", []byte("own"))
		time.Sleep(time.Minute)
		r.source.setInterceptor(withoutComparisons)
		r.mirror(0, "up to date", "-once", "app/")
		r.source.setInterceptor(nil)
		r.mirror(1, "somebody else has changed app/", "-once", "app/")
		r.awaitValue("app/a", "own")
	})
}

func TestAComparisonOfEqualFoldersTransfersLittle(t *testing.T) {
	for name, folder := range map[string]struct{ keys, valueBytes int }{"tiny values": {20_000, 1}, "500 bytes": {2000, 500}} {
		t.Run(name, func(t *testing.T) {
			tier.CI(t)
			tier.SkipUnderRace(t)
			withRegions(t, func(t *testing.T, r *regions) {
				r.importKeys("app/%05d", folder.keys, strings.Repeat("v", folder.valueBytes))
				r.copyOnce(nil)
				for range 2 { // until the check for other writers has left the first copy behind
					time.Sleep(time.Minute)
					r.mirror(0, "up to date", "-once", "app/")
				}
				var sent atomic.Int64
				count := func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
					sent.Add(int64(len(req.URL.String())) + max(req.ContentLength, 0))
					if req.URL.Path == "/export" { // the check of a small copy for other writers
						w = w.(editedResponse).ResponseWriter
					}
					gateway.ServeHTTP(w, req)
				}
				bytesOfRun := func(source interceptor) int64 {
					r.source.setInterceptor(source)
					r.target.setInterceptor(count)
					total := func() int64 { return sent.Load() + r.source.bytes.Load() + r.target.bytes.Load() }
					time.Sleep(time.Second)
					before := total()
					r.mirror(0, "up to date", "-once", "app/")
					return total() - before
				}
				equal := r.target.checkpoint("app/").Equal
				without := bytesOfRun(withoutComparisons)
				got, size := bytesOfRun(count)-without, folder.keys*(len("app/00000")+folder.valueBytes)
				t.Logf("a run takes %d bytes, and its comparison %d more. The folder has %d", without, got, size)
				if got*50 > int64(size) || !r.target.checkpoint("app/").Equal.After(equal) {
					t.Errorf("that is over 2 %%, or the checkpoint has no comparison: %+v", r.target.checkpoint("app/"))
				}
			})
		})
	}
}

func TestABusyFolderIsFoundEqual(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.NumberedKeys("app/", 50, "v"))
		var isDone atomic.Bool
		var writers sync.WaitGroup
		for writer := range 4 {
			writers.Go(func() {
				for i := 0; !isDone.Load(); i++ {
					r.source.put(fmt.Sprint("/kv/app/busy", writer, "-", i%5), "", []byte(strconv.Itoa(i)))
				}
			})
		}
		defer writers.Wait()
		defer isDone.Store(true)
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Query().Has("resend") {
				t.Error("the mirror asks for a repair")
			}
			gateway.ServeHTTP(w, req)
		})
		for range 3 {
			before := r.target.checkpoint("app/").Equal
			r.mirror(0, "up to date", "-once", "app/")
			if !r.target.checkpoint("app/").Equal.After(before) {
				t.Error("the copy wasn't found equal")
			}
		}
	})
}

func TestAComparisonOutlastsRestarts(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.storeBulk("app/", 16, "a")
		r.copyOnce(nil)
		time.Sleep(time.Minute)
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				time.Sleep(3 * time.Second) // so no run has the time for all five ranges
			}
			gateway.ServeHTTP(w, req)
		})
		before := r.target.checkpoint("app/").Equal
		for range 6 {
			service := r.startMirror("app/")
			time.Sleep(8 * time.Second)
			service.stop()
		}
		if c := r.target.checkpoint("app/"); !c.Equal.After(before) {
			t.Errorf("no comparison has ended: %+v", c)
		}
	})
}

func TestAMirrorClaimsNoComparisonThatWasRejected(t *testing.T) {
	for _, cluster := range []string{"source", "target"} {
		t.Run(cluster, func(t *testing.T) {
			withRegions(t, func(t *testing.T, r *regions) {
				map[string]region{"source": r.source, "target": r.target}[cluster].setInterceptor(withoutComparisons)
				r.source.store(inprocess.Keys{"app/a": "1"})
				r.mirror(0, "proxy in front of the "+cluster, "-once", "app/")
				r.startMirror("app/")
				r.awaitHint("up to date")
				r.source.store(inprocess.Keys{"app/a": "2"})
				r.awaitEqual("app/")
				r.target.expect(0, "No comparison has found it equal yet", "status")
			})
		})
	}
}

func TestOnceFailsIfItCanNotCompare(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.mirror(1, "after 8 attempts", "-once", "app/")
	})
}

// A target whose clock is far ahead would look like this.
func TestADifferenceThatNoRepairEndsIsNotRepairedAgainAtOnce(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.copyOnce(inprocess.Keys{"app/a": "1", "app/b": "1"})
		var sums atomic.Int64
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if isSum(req) {
				sums.Add(1)
				req.URL.RawQuery += "&" + url.Values{"exclude": {"a"}}.Encode()
			}
			gateway.ServeHTTP(w, req)
		})
		r.startMirror("app/")
		time.Sleep(30 * time.Second)
		if sums.Load() != 2 {
			t.Errorf("the mirror has compared the folders %d times", sums.Load())
		}
		r.expectRepaired("app/", 0)
	})
}

// countKeys counts the lines of keys in the streams of a link.
func countKeys(keys *atomic.Int64) interceptor {
	return func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
		gateway.ServeHTTP(editedResponse{w, func(p []byte) []byte {
			keys.Add(int64(bytes.Count(p, []byte(`{"key"`))))
			return p
		}}, req)
	}
}

func TestACatchUpSendsEachChangeOnce(t *testing.T) {
	const changes = 1500
	for name, fault := range map[string]func(r *regions){
		"a slow node": func(r *regions) {
			r.source.Hold(r.t, "n1", "g1")
			time.AfterFunc(1500*time.Millisecond, func() { r.source.Heal(r.t, "n1", "g1") })
		},
		"a dead node": func(r *regions) { r.source.Kill(r.t, "n1") },
	} {
		t.Run(name, func(t *testing.T) {
			tier.CI(t)
			tier.SkipUnderRace(t)
			withRegionsOf(t, inprocess.Options{}, oneNode, func(t *testing.T, r *regions) {
				r.copyOnce(inprocess.Keys{"app/a": "1"})
				time.Sleep(30 * time.Second)
				r.mirror(0, "up to date", "-once", "app/")
				r.source.store(inprocess.NumberedKeys("app/k", changes, "v"))
				time.Sleep(20 * time.Second)
				var sent atomic.Int64
				r.source.setInterceptor(countKeys(&sent))
				fault(r)
				for range 3 {
					service := r.startMirror("app/")
					r.awaitHint("up to date")
					time.Sleep(12 * time.Second)
					service.stop()
				}
				if sent.Load() > changes {
					t.Errorf("%d changes were sent as %d keys", changes, sent.Load())
				}
				r.expectEqual()
				r.expectRepaired("app/", 0)
			})
		})
	}
}
