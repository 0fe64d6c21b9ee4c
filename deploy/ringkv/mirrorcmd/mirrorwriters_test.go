package mirrorcmd

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// This file tests copies of over 2,000 keys, which the mirror scans only if it suspects another writer.

var noHistory = inprocess.Options{Nodes: 1, Replicas: 1, NodeArgs: []string{"-history", "0"}}

// withManyKeys runs a test with a copy of app/, which has app/a and many other keys. scans counts the scans of the copy
// from then on.
func withManyKeys(t *testing.T, source, target inprocess.Options, body func(t *testing.T, r *clitest.Regions, scans *atomic.Int64)) {
	clitest.WithRegionsOf(t, source, target, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/many/", 2010, "v")
		keys["app/a"] = "1"
		copyOnce(r, keys)
		scans := new(atomic.Int64)
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" && !req.URL.Query().Has("key") {
				scans.Add(1)
			}
			gateway.ServeHTTP(w, req)
		})
		body(t, r, scans)
	})
}

func awaitValue(r *clitest.Regions, key, value string) {
	r.T.Helper()
	r.Await(key+"="+value, func() bool {
		return strings.Contains(string(r.Target.Fetch("/export?key="+key)), `"value":"`+value+`"`)
	})
}

func TestAMirrorDoesNotScanALargeCopy(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, scans *atomic.Int64) {
		for _, value := range []string{"2", "3"} {
			service := r.StartMirror("app/")
			r.Source.Send(http.MethodDelete, "/kv/app/a", "", nil)
			r.Source.Put("/kv/app/ttl?ttl=10s", "", []byte(value))
			awaitValue(r, "app/ttl", value)
			r.Source.Put("/kv/app/a", "", []byte(value))
			awaitValue(r, "app/a", value)
			time.Sleep(25 * time.Second)
			service.Stop()
		}
		if out := r.Target.Expect(0, "", "log", "app/a"); strings.Count(out, "\t127.0.0.2\t") != 5 {
			t.Errorf("history doesn't name the author of each step:\n%s", out)
		}
		r.Target.Expect(0, "is promoted", "promote", "app/")
		if scans.Load() != 0 {
			t.Errorf("the copy was scanned %d times", scans.Load())
		}
	})
}

// An expiry leaves a tombstone without a mark, and so does a step that a reader has aborted.
func TestAHarmlessTombstoneCausesNoScan(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, scans *atomic.Int64) {
		r.StartMirror("app/")
		for _, value := range []string{"1", "2", "3"} {
			r.Source.Put("/kv/app/ttl?ttl=10s", "", []byte("brief"))
			awaitValue(r, "app/ttl", "brief")
			r.Await("the expiry", func() bool { return len(r.Target.Fetch("/export?key=app/ttl")) == 0 })
			r.Source.Put("/kv/app/ttl", "", []byte(value))
			awaitValue(r, "app/ttl", value)
		}
		if said := r.Target.Hints(); scans.Load() != 0 || strings.Contains(said, "somebody else") {
			t.Errorf("the copy was scanned %d times, and the mirror has said:\n%s", scans.Load(), said)
		}
	})
}

// Without history, only a scan can tell the tombstone of an expiry from that of another writer.
func TestAMirrorReportsASuspicionAsSuch(t *testing.T) {
	tier.CI(t)
	withManyKeys(t, clitest.OneNode, noHistory, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		r.StartMirror("app/")
		r.Source.Put("/kv/app/ttl?ttl=10s", "", []byte("brief"))
		awaitValue(r, "app/ttl", "brief")
		r.Await("the expiry", func() bool { return len(r.Target.Fetch("/export?key=app/ttl")) == 0 })
		r.Source.Put("/kv/app/ttl", "", []byte("lasting"))
		awaitValue(r, "app/ttl", "lasting")
		if said := r.Target.Hints(); !strings.Contains(said, "has to check whether somebody else has written") {
			t.Errorf("nobody else has written, and the mirror has said:\n%s", said)
		}
	})
}

func TestAnotherWriterOfALargeCopy(t *testing.T) {
	create := func(r clitest.Region) { r.Put("/kv/app/own", "", []byte("own")) }
	change := func(r clitest.Region) { r.Put("/kv/app/a", "", []byte("own")) }
	remove := func(r clitest.Region) { r.Send(http.MethodDelete, "/kv/app/a", "", nil) }
	for name, test := range map[string]struct {
		write        func(clitest.Region)
		sourceWrites bool
		target       inprocess.Options
		isShort      bool
	}{
		"creation":                 {write: create, target: clitest.OneNode, isShort: true},
		"change":                   {write: change, target: clitest.OneNode},
		"deletion":                 {write: remove, target: clitest.OneNode},
		"change in both":           {write: change, target: clitest.OneNode, sourceWrites: true},
		"deletion and a change":    {write: remove, target: clitest.OneNode, sourceWrites: true},
		"creation without history": {write: create, target: noHistory},
		"deletion without history": {write: remove, target: noHistory, sourceWrites: true},
	} {
		t.Run(name, func(t *testing.T) {
			if !test.isShort {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			withManyKeys(t, clitest.OneNode, test.target, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
				service := r.StartMirror("app/")
				r.AwaitHint("up to date")
				test.write(r.Target)
				want, began := r.Target.Keys("app/"), time.Now()
				if test.sourceWrites {
					r.Source.Put("/kv/app/a", "", []byte("2"))
				}
				service.ExpectEnd("somebody else has changed app/")
				if took := time.Since(began); took > 16*time.Second {
					t.Errorf("the mirror has stopped after %v", took)
				}
				r.Mirror(1, "somebody else has changed app/", "-once", "app/")
				r.Target.ExpectKeys("app/", want)
				if _, out, errs := r.Target.Ringkv("promote", "-json", "app/"); !strings.Contains(out, `"changed":true`) {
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
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		r.Target.Put("/kv/app/a?ttl=10s", "", []byte("own"))
		time.Sleep(2 * time.Minute)
		r.Mirror(1, "somebody else has changed app/", "-once", "app/")
	})
}

// The checkpoint has no Verified and the cursor of a cached stream, and the keys have versions without a mark.
func TestAMirrorResumesALargeCopyOfAnEarlierRelease(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		keys := inprocess.NumberedKeys("app/many/", 2010, "v")
		keys["app/a"] = "1"
		r.Target.Store(keys)
		copyOnce(r, keys)
		ageCheckpoint(r.Target, "app/", true)
		r.Source.Bytes.Store(0)
		r.Source.Put("/kv/app/a", "", []byte("2"))
		r.Mirror(0, "Keys: 2011", "-once", "app/")
		if got := r.Source.Bytes.Load(); got > 5000 {
			t.Errorf("one change takes %d bytes", got)
		}
		r.ExpectEqual()
	})
}

func TestALargeCopyOfASourceWithoutHistory(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, noHistory, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		r.Source.Store(inprocess.Keys{"app/a": "", "app/b": "1"})
		time.Sleep(time.Minute)
		r.Mirror(0, "Keys: 2011", "-once", "app/")
		r.ExpectEqual()
	})
}

func TestAnExpiredOrErasedValueDoesNotStopAMirror(t *testing.T) {
	tier.CI(t)
	tier.SkipUnderRace(t)
	withManyKeys(t, clitest.OneNode, clitest.OneNode, func(t *testing.T, r *clitest.Regions, _ *atomic.Int64) {
		service := r.StartMirror("app/")
		r.Source.Put("/kv/app/ttl?ttl=10s", "", []byte("1"))
		awaitValue(r, "app/ttl", "1")
		time.Sleep(12 * time.Second)
		r.Source.Put("/kv/app/ttl", "", []byte("permanent"))
		awaitValue(r, "app/ttl", "permanent")
		service.Stop()

		r.Source.Put("/kv/app/a", "", []byte("leaked"))
		r.Source.Put("/kv/app/a", "", []byte("rotated"))
		time.Sleep(time.Minute)
		r.Target.Expect(0, "", "erase", "-gateway", r.Source.URL, "-yes", "app/a")
		r.Mirror(0, "up to date", "-once", "app/")
		r.Target.Expect(0, "", "erase", "-yes", "app/a")
		r.Mirror(0, "up to date", "-once", "app/")
		r.ExpectEqual()
	})
}

func TestAMirrorOverwritesNoKeyWithATTLOfAnotherWriter(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		// The first copy takes over an equal key, which no mirror has written.
		line := fmt.Sprintf(`{"key":"app/equal","value":"1","expires":%d}`, time.Now().Add(time.Hour).Unix())
		time.Sleep(100 * time.Millisecond)
		r.Source.Send(http.MethodPost, "/import", "", []byte(line))
		r.Target.Send(http.MethodPost, "/import", "", []byte(line))
		r.Mirror(0, "up to date", "-once", "app/")
		r.Source.Put("/kv/app/equal?ttl=1h", "", []byte("2"))
		r.Mirror(0, "up to date", "-once", "app/")

		service := r.StartMirror("app/")
		time.Sleep(time.Second)
		r.Target.Put("/kv/app/theirs?ttl=24h", "", []byte("own"))
		r.Source.Put("/kv/app/theirs", "", []byte("source"))
		service.ExpectEnd("somebody else has changed app/")
		r.Mirror(1, "somebody else has changed app/", "-once", "app/")
		r.Target.GatewayKeys().Expect("app/theirs", "own")
	})
}
