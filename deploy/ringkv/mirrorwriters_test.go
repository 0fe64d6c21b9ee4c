package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests copies of over 2,000 keys, which the mirror scans only if it suspects another writer.

var noHistory = inprocess.Options{Nodes: 1, Replicas: 1, NodeArgs: []string{"-history", "0"}}

// withManyKeys runs a test with a copy of app/, which has app/a and many other keys. scans counts the scans of the copy
// from then on.
func withManyKeys(t *testing.T, source, target inprocess.Options, body func(t *testing.T, r *regions, scans *atomic.Int64)) {
	withRegionsOf(t, source, target, func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/many/", 2010, "v")
		keys["app/a"] = "1"
		r.copyOnce(keys)
		scans := new(atomic.Int64)
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" && !req.URL.Query().Has("key") {
				scans.Add(1)
			}
			gateway.ServeHTTP(w, req)
		})
		body(t, r, scans)
	})
}

func (r *regions) awaitValue(key, value string) {
	r.t.Helper()
	r.await(key+"="+value, func() bool {
		return strings.Contains(string(r.target.fetch("/export?key="+key)), `"value":"`+value+`"`)
	})
}

func TestAMirrorDoesNotScanALargeCopy(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, scans *atomic.Int64) {
		for _, value := range []string{"2", "3"} {
			service := r.startMirror("app/")
			r.source.send(http.MethodDelete, "/kv/app/a", "", nil)
			r.source.put("/kv/app/ttl?ttl=10s", "", []byte(value))
			r.awaitValue("app/ttl", value)
			r.source.put("/kv/app/a", "", []byte(value))
			r.awaitValue("app/a", value)
			time.Sleep(25 * time.Second)
			service.stop()
		}
		if out := r.target.expect(0, "", "log", "app/a"); strings.Count(out, "\t127.0.0.2\t") != 5 {
			t.Errorf("history doesn't name the author of each step:\n%s", out)
		}
		r.target.expect(0, "is promoted", "promote", "app/")
		if scans.Load() != 0 {
			t.Errorf("the copy was scanned %d times", scans.Load())
		}
	})
}

// An expiry leaves a tombstone without a mark, and so does a step that a reader has aborted.
func TestAHarmlessTombstoneCausesNoScan(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, scans *atomic.Int64) {
		r.startMirror("app/")
		for _, value := range []string{"1", "2", "3"} {
			r.source.put("/kv/app/ttl?ttl=10s", "", []byte("brief"))
			r.awaitValue("app/ttl", "brief")
			r.await("the expiry", func() bool { return len(r.target.fetch("/export?key=app/ttl")) == 0 })
			r.source.put("/kv/app/ttl", "", []byte(value))
			r.awaitValue("app/ttl", value)
		}
		if said := r.target.hints(); scans.Load() != 0 || strings.Contains(said, "somebody else") {
			t.Errorf("the copy was scanned %d times, and the mirror has said:\n%s", scans.Load(), said)
		}
	})
}

// Without history, only a scan can tell the tombstone of an expiry from that of another writer.
func TestAMirrorReportsASuspicionAsSuch(t *testing.T) {
	tier.CI(t)
	withManyKeys(t, oneNode, noHistory, func(t *testing.T, r *regions, _ *atomic.Int64) {
		r.startMirror("app/")
		r.source.put("/kv/app/ttl?ttl=10s", "", []byte("brief"))
		r.awaitValue("app/ttl", "brief")
		r.await("the expiry", func() bool { return len(r.target.fetch("/export?key=app/ttl")) == 0 })
		r.source.put("/kv/app/ttl", "", []byte("lasting"))
		r.awaitValue("app/ttl", "lasting")
		if said := r.target.hints(); !strings.Contains(said, "has to check whether somebody else has written") {
			t.Errorf("nobody else has written, and the mirror has said:\n%s", said)
		}
	})
}

func TestAnotherWriterOfALargeCopy(t *testing.T) {
	create := func(r region) { r.put("/kv/app/own", "", []byte("own")) }
	change := func(r region) { r.put("/kv/app/a", "", []byte("own")) }
	remove := func(r region) { r.send(http.MethodDelete, "/kv/app/a", "", nil) }
	for name, test := range map[string]struct {
		write        func(region)
		sourceWrites bool
		target       inprocess.Options
		isShort      bool
	}{
		"creation":                 {write: create, target: oneNode, isShort: true},
		"change":                   {write: change, target: oneNode},
		"deletion":                 {write: remove, target: oneNode},
		"change in both":           {write: change, target: oneNode, sourceWrites: true},
		"deletion and a change":    {write: remove, target: oneNode, sourceWrites: true},
		"creation without history": {write: create, target: noHistory},
		"deletion without history": {write: remove, target: noHistory, sourceWrites: true},
	} {
		t.Run(name, func(t *testing.T) {
			if !test.isShort {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			withManyKeys(t, oneNode, test.target, func(t *testing.T, r *regions, _ *atomic.Int64) {
				service := r.startMirror("app/")
				r.awaitHint("up to date")
				test.write(r.target)
				want, began := r.target.keys("app/"), time.Now()
				if test.sourceWrites {
					r.source.put("/kv/app/a", "", []byte("2"))
				}
				service.expectEnd("somebody else has changed app/")
				if took := time.Since(began); took > 16*time.Second {
					t.Errorf("the mirror has stopped after %v", took)
				}
				r.mirror(1, "somebody else has changed app/", "-once", "app/")
				r.target.expectKeys("app/", want)
				if _, out, errs := r.target.ringkv("promote", "-json", "app/"); !strings.Contains(out, `"changed":true`) {
					t.Errorf("promote says %s%s", out, errs)
				}
			})
		})
	}
}

// History ends with the key's expiry, which by itself is no sign of another writer.
func TestAnotherWritersTTLIsNoticedAfterItHasEnded(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, _ *atomic.Int64) {
		r.target.put("/kv/app/a?ttl=10s", "", []byte("own"))
		time.Sleep(2 * time.Minute)
		r.mirror(1, "somebody else has changed app/", "-once", "app/")
	})
}

// The checkpoint has no Verified and the cursor of a cached stream, and the keys have versions without a mark.
func TestAMirrorResumesALargeCopyOfAnEarlierRelease(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withRegions(t, func(t *testing.T, r *regions) {
		keys := inprocess.NumberedKeys("app/many/", 2010, "v")
		keys["app/a"] = "1"
		r.target.store(keys)
		r.copyOnce(keys)
		r.target.ageCheckpoint("app/", true)
		r.source.bytes.Store(0)
		r.source.put("/kv/app/a", "", []byte("2"))
		r.mirror(0, "Keys: 2011", "-once", "app/")
		if got := r.source.bytes.Load(); got > 5000 {
			t.Errorf("one change takes %d bytes", got)
		}
		r.expectEqual()
	})
}

func TestALargeCopyOfASourceWithoutHistory(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, noHistory, oneNode, func(t *testing.T, r *regions, _ *atomic.Int64) {
		r.source.store(inprocess.Keys{"app/a": "", "app/b": "1"})
		time.Sleep(time.Minute)
		r.mirror(0, "Keys: 2011", "-once", "app/")
		r.expectEqual()
	})
}

func TestAnExpiredOrErasedValueDoesNotStopAMirror(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, oneNode, oneNode, func(t *testing.T, r *regions, _ *atomic.Int64) {
		service := r.startMirror("app/")
		r.source.put("/kv/app/ttl?ttl=10s", "", []byte("1"))
		r.awaitValue("app/ttl", "1")
		time.Sleep(12 * time.Second)
		r.source.put("/kv/app/ttl", "", []byte("permanent"))
		r.awaitValue("app/ttl", "permanent")
		service.stop()

		r.source.put("/kv/app/a", "", []byte("leaked"))
		r.source.put("/kv/app/a", "", []byte("rotated"))
		time.Sleep(time.Minute)
		r.target.expect(0, "", "erase", "-gateway", r.source.url, "-yes", "app/a")
		r.mirror(0, "up to date", "-once", "app/")
		r.target.expect(0, "", "erase", "-yes", "app/a")
		r.mirror(0, "up to date", "-once", "app/")
		r.expectEqual()
	})
}

func TestAMirrorOverwritesNoKeyWithATTLOfAnotherWriter(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		// The first copy takes over an equal key, which no mirror has written.
		line := fmt.Sprintf(`{"key":"app/equal","value":"1","expires":%d}`, time.Now().Add(time.Hour).Unix())
		time.Sleep(100 * time.Millisecond)
		r.source.send(http.MethodPost, "/import", "", []byte(line))
		r.target.send(http.MethodPost, "/import", "", []byte(line))
		r.mirror(0, "up to date", "-once", "app/")
		r.source.put("/kv/app/equal?ttl=1h", "", []byte("2"))
		r.mirror(0, "up to date", "-once", "app/")

		service := r.startMirror("app/")
		time.Sleep(time.Second)
		r.target.put("/kv/app/theirs?ttl=24h", "", []byte("own"))
		r.source.put("/kv/app/theirs", "", []byte("source"))
		service.expectEnd("somebody else has changed app/")
		r.mirror(1, "somebody else has changed app/", "-once", "app/")
		r.target.gatewayKeys().expect("app/theirs", "own")
	})
}
