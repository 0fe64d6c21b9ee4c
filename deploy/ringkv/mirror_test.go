package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestAMirrorFailsOverAndBack(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1", "app/b": "1", "other/c": "1"})
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		r.source.store(inprocess.Keys{"app/a": "2", "app/b": "", "app/c": "2"})
		r.awaitEqual("app/")
		r.target.expectKeys("", inprocess.Keys{"app/a": "2", "app/c": "2"})

		time.Sleep(time.Minute)
		if age := time.Since(r.target.checkpoint("app/").Time); age > 6*time.Second {
			t.Errorf("the checkpoint of an idle folder is %v old", age)
		}
		r.source.cut()
		complete := r.target.checkpoint("app/")
		r.source.store(inprocess.Keys{"app/late": "3"})
		time.Sleep(time.Minute)
		r.target.expect(0, "app/ mirrors "+complete.Cluster+": complete as of 1m", "status")
		var status struct {
			State   string
			Mirrors []mirrorLag
		}
		out := r.target.expect(0, "", "status", "-json")
		if err := json.Unmarshal([]byte(out), &status); err != nil || status.State == "" || len(status.Mirrors) != 1 ||
			!status.Mirrors[0].Time.Equal(complete.Time) || *status.Mirrors[0].Lag < 60 || *status.Mirrors[0].Lag > 70 {
			t.Errorf("status -json: %v\n%s", err, out)
		}

		r.target.expect(0, "app/ is promoted, and has all writes until 2027-01-01 "+
			complete.Time.UTC().Format(time.TimeOnly)+" UTC", "promote", "app/")
		r.target.expect(0, "app/ was already promoted, and has all writes until", "promote", "-all")
		r.target.expect(0, `"mirrors":[]`, "status", "-json")
		r.source.heal()
		service.expectEnd("app/ is promoted")
		r.mirror(1, "app/ is promoted", "app/")
		r.target.store(inprocess.Keys{"app/a": "4", "app/d": "4"})
		after := inprocess.Keys{"app/a": "4", "app/c": "2", "app/d": "4"}
		r.target.expectKeys("app/", after)

		back := []string{"mirror", "-gateway", r.source.url, "-from", r.target.url, "app/"}
		r.target.expect(1, "-replace", back...)
		r.target.expect(0, "app/late\tdelete", append(back, "-replace", "-yes")...)
		r.source.expectKeys("app/", after)
		r.target.expect(0, "is promoted", "promote", "-gateway", r.source.url, "app/")
		r.mirror(0, "up to date", "-replace", "app/")
		r.mirror(0, "up to date", "-once", "app/")
	})
}

func TestAMirrorCopiesAllOfAKey(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		want := []record.Record{
			{Key: "global/", Value: []byte{}},
			{Key: "global/a//b ", Value: []byte("\x00\xff"), Type: "image/png", Flags: 7},
			{Key: "global/../\"\n\x1b", Value: []byte(`,"delete":true}`)},
			{Key: "global/ttl", Value: []byte("v"), Expires: time.Now().Add(time.Hour).Unix()},
		}
		var lines []byte
		for _, rec := range want {
			lines = keyfile.AppendLine(lines, rec)
		}
		pipeIn(t, string(lines))
		r.target.expect(0, "4 keys stored", "import", "-gateway", r.source.url)
		r.source.store(inprocess.Keys{"global/private/key": "secret", "global/tmp1": "1"})
		r.target.store(inprocess.Keys{"default/private/own": "local"})

		r.mirror(0, "up to date", "-once", "-exclude", "tmp", "-exclude", "private/", "global/", "default/")
		got := r.target.records("")
		for _, rec := range want {
			name := "default/" + strings.TrimPrefix(rec.Key, "global/")
			if !got[name].Exists() || !got[name].SameValue(record.Record{Value: rec.Value, Type: rec.Type,
				Flags: rec.Flags, Expires: rec.Expires}) {
				t.Errorf("%q is %+v, want %+v", name, got[name], rec)
			}
		}
		if len(got) != len(want)+1 || string(got["default/private/own"].Value) != "local" {
			t.Errorf("the target has %v, want the copies and its own key", r.target.keys(""))
		}

		r.target.expect(0, "", "rm", "-gateway", r.source.url, want[2].Key)
		r.target.store(inprocess.Keys{"default/private/own": "changed"})
		r.mirror(0, "Keys: 3", "-once", "-exclude", "private/", "-exclude", "tmp", "global/", "default/")
	})
}

func TestAMirrorOfAllKeysLeavesOutTheClustersOwn(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		third := r.addRegion(9002, oneNode)
		r.source.store(inprocess.Keys{"a": "1", "app/b": "1"})
		r.mirror(0, "* is up to date", "-once", "-all")
		r.target.expect(0, "Keys: 2", "mirror", "-gateway", third.url, "-from", r.target.url, "-once", "-all")
		third.expectKeys("", inprocess.Keys{"a": "1", "app/b": "1"})
		r.target.expect(1, "run ringkv promote -all", "promote", "app/")
		r.target.expect(0, `{"folder":"","time":"`, "promote", "-json", "-all")
	})
}

func TestAMirrorCatchesUpAfterARestart(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.NumberedKeys("app/", 1100, strings.Repeat("v", 100)))
		r.source.store(inprocess.Keys{"app/gone": "1", "app/gone too": "1"})
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start
		r.mirror(0, "Keys: 1102", "-once", "app/")

		r.source.store(inprocess.Keys{"app/gone": "", "app/new": "2"})
		before := r.source.bytes.Load()
		r.mirror(0, "Keys: 1102", "-once", "app/")
		if bytes := r.source.bytes.Load() - before; bytes > 1000 {
			t.Errorf("a restart has taken %d bytes from the source", bytes)
		}
		r.target.expectKeys("app/", r.source.keys("app/"))

		r.source.store(inprocess.Keys{"app/gone too": ""})
		r.source.setInterceptor(withoutHistory)
		r.mirror(0, "Keys: 1101", "-once", "app/")
		r.target.expectKeys("app/", r.source.keys("app/"))
	})
}

// withoutHistory makes each stream begin with a reset.
func withoutHistory(w http.ResponseWriter, r *http.Request, gateway http.Handler) {
	query := r.URL.Query()
	query.Del("cursor")
	r.URL.RawQuery = query.Encode()
	gateway.ServeHTTP(w, r)
}

func TestAMirrorAddsNoDelay(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "0"})
		r.startMirror("app/")
		r.awaitEqual("app/")
		var lags []time.Duration
		for i := range 21 {
			time.Sleep(700 * time.Millisecond)
			r.source.put("/kv/app/a", "", fmt.Append(nil, i+1))
			written := time.Now()
			r.await("the write", func() bool { return string(r.target.fetch("/kv/app/a?raw")) == fmt.Sprint(i+1) })
			lags = append(lags, time.Since(written))
		}
		slices.Sort(lags)
		if median := lags[len(lags)/2]; median > 50*time.Millisecond {
			t.Errorf("the median lag is %v in fake time: %v", median, lags)
		}
	})
}

func TestASecondMirrorStandsBy(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		first := r.startMirror("app/")
		r.awaitEqual("app/")
		time.Sleep(2 * time.Second)
		second := r.startMirror("app/")
		r.awaitHint("standing by")

		var streams atomic.Int32
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			streams.Add(1)
			gateway.ServeHTTP(w, req)
		})
		time.Sleep(time.Minute)
		if n := streams.Load(); n > 0 {
			t.Errorf("the mirrors have taken %d turns", n)
		}
		second.stop()
		r.source.store(inprocess.Keys{"app/a": "2"})
		r.awaitEqual("app/")

		r.source.store(inprocess.Keys{"app/a": "3"})
		r.mirror(0, "up to date", "-once", "app/") // as in a move, beside the service
		r.target.expectKeys("app/", inprocess.Keys{"app/a": "3"})
		r.awaitHint("standing by")
		r.target.expect(0, "is promoted", "promote", "app/")
		first.expectEnd("app/ is promoted")
	})
}

func TestAMirrorLeavesASilentStream(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		var isSilent atomic.Bool
		var streams atomic.Int32
		r.source.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			isFirst := req.URL.Path == "/watch/app/" && streams.Add(1) == 1
			gateway.ServeHTTP(editedResponse{w, func(p []byte) []byte {
				if isFirst && isSilent.Load() {
					return nil
				}
				return bytes.ReplaceAll(p, []byte(`"snapshot":true`), []byte(`"snapshot":false`)) // as in a busy folder
			}}, req)
		})
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.startMirror("app/")
		r.awaitEqual("app/")
		isSilent.Store(true)
		began := time.Now()
		r.source.store(inprocess.Keys{"app/a": "2"})
		r.awaitEqual("app/")
		if took := time.Since(began); took > 17*time.Second {
			t.Errorf("the mirror has waited for %v", took)
		}
	})
}

func TestAMirrorOutlastsOutages(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "0"})
		for i, side := range []region{r.source, r.target} {
			side.cut()
			r.mirror(1, "isn't up to date after 8 attempts", "-once", "app/")
			service := r.startMirror("app/") // it has never had an answer
			time.Sleep(time.Minute)
			side.heal()
			r.source.store(inprocess.Keys{"app/a": fmt.Sprint(i + 1)})
			r.awaitEqual("app/")

			side.Restart(t, "g1")
			side.WaitWhole(t)
			r.source.store(inprocess.Keys{"app/b": fmt.Sprint(i + 1)})
			r.awaitEqual("app/")
			service.stop()
		}
	})
}

// The target stands for one whose folder takes no new keys as long as it has more than 1,000.
func TestAMirrorWaitsForAFullTarget(t *testing.T) {
	tier.CI(t)
	withRegions(t, func(t *testing.T, r *regions) {
		runaway := inprocess.NumberedKeys("app/runaway/", 1030, "v")
		r.source.store(runaway)
		r.mirror(0, "up to date", "-once", "app/")
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			addsKey := slices.ContainsFunc(changesOf(t, req), func(c changeset.Change) bool { return c.Key == "app/new" })
			if addsKey && r.target.checkpoint("app/").Keys > 1000 {
				refuse(w, http.StatusInsufficientStorage, "folder_stopped")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.source.store(inprocess.Keys{"app/new": "1"})
		r.startMirror("-max-delete", "100", "app/")
		r.awaitHint("waiting for capacity in the target")
		time.Sleep(2 * time.Minute)
		r.target.expect(0, "complete as of 2m", "status")

		for key := range runaway {
			runaway[key] = ""
		}
		r.source.store(runaway)
		r.awaitEqual("app/") // the deletions get past the new key
	})
}

// changesOf returns the changes of a request if it is a step, and leaves its body readable.
func changesOf(t *testing.T, r *http.Request) []changeset.Change {
	body, err := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	if err != nil || !isStep(r) {
		return nil
	}
	changes, err := changeset.Decode(body)
	if err != nil {
		t.Error(err)
	}
	return changes
}

func TestAMirrorSplitsNoTransactionThatFits(t *testing.T) {
	small := oneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	withRegionsOf(t, oneNode, small, func(t *testing.T, r *regions) {
		large := strings.Repeat("v", 15_000)
		r.source.store(inprocess.NumberedKeys("app/first/", 20, large))
		service := r.startMirror("app/")
		r.awaitEqual("app/")

		var sizes []int
		var mu sync.Mutex // guards sizes
		resume := make(chan struct{})
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if changes := changesOf(t, req); len(changes) > 1 {
				<-resume
				mu.Lock()
				sizes = append(sizes, len(changes)-1)
				mu.Unlock()
			}
			gateway.ServeHTTP(w, req)
		})
		for i := range 4 {
			r.source.store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 3, large))
			time.Sleep(time.Second) // each transaction is a batch
		}
		close(resume)
		r.awaitEqual("app/")
		mu.Lock()
		if want := []int{3, 9, 3, 3, 3}; !slices.Equal(sizes, want) {
			t.Errorf("the steps have %v keys, want %v: one transaction, the merged ones, and those again one by one", sizes, want)
		}
		mu.Unlock()

		r.source.store(inprocess.Keys{"app/huge": strings.Repeat("v", 100_000)})
		service.expectEnd("app/huge is too large for the target")
	})
}

func TestAMirrorOfKeysThatExpire(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.source.put("/kv/app/renewed?ttl=10s", "", []byte("1"))
		service := r.startMirror("app/")
		r.awaitEqual("app/")
		var exports atomic.Int32
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" {
				exports.Add(1)
			} else if len(changesOf(t, req)) > 1 {
				time.Sleep(12 * time.Second)
			}
			gateway.ServeHTTP(w, req)
		})
		r.source.put("/kv/app/renewed?ttl=1h", "", []byte("2")) // the old value expires during the step
		r.source.put("/kv/app/brief?ttl=10s", "", []byte("1"))  // this one does, too
		r.source.store(inprocess.Keys{"app/a": "2"})
		want := inprocess.Keys{"app/a": "2", "app/renewed": "2"}
		r.await("the writes", func() bool { return maps.Equal(r.target.keys("app/"), want) })
		time.Sleep(time.Minute)
		service.stop()
		if said := r.target.hints(); strings.Contains(said, "trying again") || exports.Load() == 0 {
			t.Errorf("after %d comparisons, the mirror has said:\n%s", exports.Load(), said)
		}
	})
}

func TestEachClusterGetsOnlyItsOwnToken(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		var valid sync.Map // has the token of each link
		for _, side := range []region{r.source, r.target} {
			side.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
				token := req.Header.Get("X-Consul-Token") + req.Header.Get("Authorization")
				if token != "" && strings.HasPrefix(token, "source") != (side.link == r.source.link) {
					t.Errorf("%s has got %q", side.url, token)
				}
				if want, _ := valid.Load(side.link); req.Header.Get("X-Consul-Token") != want {
					refuse(w, http.StatusForbidden, "forbidden")
					return
				}
				gateway.ServeHTTP(w, req)
			})
		}
		dir := t.TempDir()
		rotate := func(side region, name, token string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(token+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			valid.Store(side.link, token)
		}
		rotate(r.source, "source", "source-1")
		rotate(r.target, "target", "target-1")

		t.Setenv("RINGKV_FROM_TOKEN", "source-1")
		r.mirror(1, "Set CONSUL_HTTP_TOKEN to a valid token that may write all of app/", "app/")
		t.Setenv("RINGKV_FROM_TOKEN", "")
		t.Setenv("CONSUL_HTTP_TOKEN_FILE", filepath.Join(dir, "target"))
		t.Setenv("CONSUL_HTTP_AUTH", "user:password")
		r.mirror(1, "Set RINGKV_FROM_TOKEN to a valid token that may read all of app/", "app/")
		t.Setenv("RINGKV_FROM_TOKEN_FILE", filepath.Join(dir, "missing"))
		r.mirror(2, "RINGKV_FROM_TOKEN_FILE", "app/")

		t.Setenv("RINGKV_FROM_TOKEN_FILE", filepath.Join(dir, "source"))
		r.startMirror("app/")
		r.awaitEqual("app/")
		rotate(r.source, "source", "source-2")
		rotate(r.target, "target", "target-2")
		r.source.store(inprocess.Keys{"app/a": "2"})
		r.awaitEqual("app/")
	})
}

func TestAMirrorSparesASlowTarget(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		var exports, steps atomic.Int32
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" {
				exports.Add(1)
				time.Sleep(time.Second)
			} else if strings.HasPrefix(req.URL.Path, "/mirrors/") {
				steps.Add(1)
			}
			gateway.ServeHTTP(w, req)
		})
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.startMirror("-exclude", "busy", "app/")
		r.awaitEqual("app/")
		for i := range 50 {
			r.source.put("/kv/app/busy", "", fmt.Append(nil, i))
			time.Sleep(100 * time.Millisecond)
		}
		if n := steps.Load(); n > 10 {
			t.Errorf("5 seconds of writes to an excluded key have caused %d steps", n)
		}
		time.Sleep(50 * time.Second)
		if n := exports.Load(); n != 4 {
			t.Errorf("the mirror has read the target %d times in 55 seconds, want twice at the start and after each 20", n)
		}
	})
}

// Another mirror's step between the checkpoint and the keys is no foreign write.
func TestAMirrorReadsTheCheckpointAgain(t *testing.T) {
	withRegions(t, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
		var exports atomic.Int32
		resume := make(chan struct{})
		r.target.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" && exports.Add(1) == 1 {
				<-resume
			}
			gateway.ServeHTTP(w, req)
		})
		slow := r.startMirror("app/")
		r.await("its export", func() bool { return exports.Load() == 1 })
		r.source.store(inprocess.Keys{"app/a": "2"})
		r.mirror(0, "up to date", "-once", "app/")
		close(resume)
		r.source.store(inprocess.Keys{"app/a": "3"})
		r.awaitEqual("app/")
		slow.stop()
	})
}

func TestAMirrorOfClustersWithoutConsul(t *testing.T) {
	withRegionsOf(t, smallCluster, smallCluster, func(t *testing.T, r *regions) {
		r.source.store(inprocess.Keys{"app/a": "1"})
		r.mirror(0, "up to date", "-once", "app/")
	})
}
