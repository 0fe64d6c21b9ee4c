package mirrorcmd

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

	"ringkv/deploy/ringkv/clustercmd"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

func TestAMirrorFailsOverAndBack(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1", "app/b": "1", "other/c": "1"})
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		r.Source.Store(inprocess.Keys{"app/a": "2", "app/b": "", "app/c": "2"})
		r.AwaitEqual("app/")
		r.Target.ExpectKeys("", inprocess.Keys{"app/a": "2", "app/c": "2"})

		time.Sleep(time.Minute)
		if age := time.Since(r.Target.Checkpoint("app/").Time); age > 6*time.Second {
			t.Errorf("the checkpoint of an idle folder is %v old", age)
		}
		r.Source.CutLink()
		complete := r.Target.Checkpoint("app/")
		r.Source.Store(inprocess.Keys{"app/late": "3"})
		time.Sleep(time.Minute)
		r.Target.Expect(0, "app/ mirrors "+complete.Cluster+": complete as of 1m", "status")
		var status struct {
			State   string
			Mirrors []clustercmd.MirrorLag
		}
		out := r.Target.Expect(0, "", "status", "-json")
		if err := json.Unmarshal([]byte(out), &status); err != nil || status.State == "" || len(status.Mirrors) != 1 ||
			!status.Mirrors[0].Time.Equal(complete.Time) || *status.Mirrors[0].Lag < 60 || *status.Mirrors[0].Lag > 70 {
			t.Errorf("status -json: %v\n%s", err, out)
		}

		r.Target.Expect(0, "app/ is promoted, and has all writes until 2027-01-01 "+
			complete.Time.UTC().Format(time.TimeOnly)+" UTC", "promote", "app/")
		r.Target.Expect(0, "app/ was already promoted, and has all writes until", "promote", "-all")
		r.Target.Expect(0, `"mirrors":[]`, "status", "-json")
		r.Source.HealLink()
		service.ExpectEnd("app/ is promoted")
		r.Mirror(1, "app/ is promoted", "app/")
		r.Target.Store(inprocess.Keys{"app/a": "4", "app/d": "4"})
		after := inprocess.Keys{"app/a": "4", "app/c": "2", "app/d": "4"}
		r.Target.ExpectKeys("app/", after)

		back := []string{"mirror", "-gateway", r.Source.URL, "-from", r.Target.URL, "app/"}
		r.Target.Expect(1, "-replace", back...)
		r.Target.Expect(0, "app/late\tdelete", append(back, "-replace", "-yes")...)
		r.Source.ExpectKeys("app/", after)
		r.Target.Expect(0, "is promoted", "promote", "-gateway", r.Source.URL, "app/")
		r.Mirror(0, "up to date", "-replace", "app/")
		r.Mirror(0, "up to date", "-once", "app/")
	})
}

func TestAMirrorCopiesAllOfAKey(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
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
		clitest.PipeIn(t, string(lines))
		r.Target.Expect(0, "4 keys stored", "import", "-gateway", r.Source.URL)
		r.Source.Store(inprocess.Keys{"global/private/key": "secret", "global/tmp1": "1"})
		r.Target.Store(inprocess.Keys{"default/private/own": "local"})

		r.Mirror(0, "up to date", "-once", "-exclude", "tmp", "-exclude", "private/", "global/", "default/")
		got := r.Target.Records("")
		for _, rec := range want {
			name := "default/" + strings.TrimPrefix(rec.Key, "global/")
			if !got[name].Exists() || !got[name].SameValue(record.Record{Value: rec.Value, Type: rec.Type,
				Flags: rec.Flags, Expires: rec.Expires}) {
				t.Errorf("%q is %+v, want %+v", name, got[name], rec)
			}
		}
		if len(got) != len(want)+1 || string(got["default/private/own"].Value) != "local" {
			t.Errorf("the target has %v, want the copies and its own key", r.Target.Keys(""))
		}

		r.Target.Expect(0, "", "rm", "-gateway", r.Source.URL, want[2].Key)
		r.Target.Store(inprocess.Keys{"default/private/own": "changed"})
		r.Mirror(0, "Keys: 3", "-once", "-exclude", "private/", "-exclude", "tmp", "global/", "default/")
	})
}

func TestAMirrorOfAllKeysLeavesOutTheClustersOwn(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		third := r.AddRegion(9002, clitest.OneNode)
		r.Source.Store(inprocess.Keys{"a": "1", "app/b": "1"})
		r.Mirror(0, "* is up to date", "-once", "-all")
		r.Target.Expect(0, "Keys: 2", "mirror", "-gateway", third.URL, "-from", r.Target.URL, "-once", "-all")
		third.ExpectKeys("", inprocess.Keys{"a": "1", "app/b": "1"})
		r.Target.Expect(1, "run ringkv promote -all", "promote", "app/")
		r.Target.Expect(0, `{"folder":"","time":"`, "promote", "-json", "-all")
	})
}

func TestAMirrorCatchesUpAfterARestart(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.NumberedKeys("app/", 1100, strings.Repeat("v", 100)))
		r.Source.Store(inprocess.Keys{"app/gone": "1", "app/gone too": "1"})
		time.Sleep(30 * time.Second) // the history begins some seconds after a cluster's start
		r.Mirror(0, "Keys: 1102", "-once", "app/")

		r.Source.Store(inprocess.Keys{"app/gone": "", "app/new": "2"})
		before := r.Source.Bytes.Load()
		r.Mirror(0, "Keys: 1102", "-once", "app/")
		if bytes := r.Source.Bytes.Load() - before; bytes > 1000 {
			t.Errorf("a restart has taken %d bytes from the source", bytes)
		}
		r.Target.ExpectKeys("app/", r.Source.Keys("app/"))

		r.Source.Store(inprocess.Keys{"app/gone too": ""})
		r.Source.SetInterceptor(withoutHistory)
		r.Mirror(0, "Keys: 1101", "-once", "app/")
		r.Target.ExpectKeys("app/", r.Source.Keys("app/"))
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
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "0"})
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		var lags []time.Duration
		for i := range 21 {
			time.Sleep(700 * time.Millisecond)
			r.Source.Put("/kv/app/a", "", fmt.Append(nil, i+1))
			written := time.Now()
			r.Await("the write", func() bool { return string(r.Target.Fetch("/kv/app/a?raw")) == fmt.Sprint(i+1) })
			lags = append(lags, time.Since(written))
		}
		slices.Sort(lags)
		if median := lags[len(lags)/2]; median > 50*time.Millisecond {
			t.Errorf("the median lag is %v in fake time: %v", median, lags)
		}
	})
}

func TestASecondMirrorStandsBy(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		first := r.StartMirror("app/")
		r.AwaitEqual("app/")
		time.Sleep(2 * time.Second)
		second := r.StartMirror("app/")
		r.AwaitHint("standing by")

		var streams atomic.Int32
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			streams.Add(1)
			gateway.ServeHTTP(w, req)
		})
		time.Sleep(time.Minute)
		if n := streams.Load(); n > 0 {
			t.Errorf("the mirrors have taken %d turns", n)
		}
		second.Stop()
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		r.AwaitEqual("app/")

		r.Source.Store(inprocess.Keys{"app/a": "3"})
		r.Mirror(0, "up to date", "-once", "app/") // as in a move, beside the service
		r.Target.ExpectKeys("app/", inprocess.Keys{"app/a": "3"})
		r.AwaitHint("standing by")
		r.Target.Expect(0, "is promoted", "promote", "app/")
		first.ExpectEnd("app/ is promoted")
	})
}

func TestAMirrorLeavesASilentStream(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		var isSilent atomic.Bool
		var streams atomic.Int32
		r.Source.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			isFirst := req.URL.Path == "/watch/app/" && streams.Add(1) == 1
			gateway.ServeHTTP(clitest.EditedResponse{ResponseWriter: w, Edit: func(p []byte) []byte {
				if isFirst && isSilent.Load() {
					return nil
				}
				return bytes.ReplaceAll(p, []byte(`"snapshot":true`), []byte(`"snapshot":false`)) // as in a busy folder
			}}, req)
		})
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		isSilent.Store(true)
		began := time.Now()
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		r.AwaitEqual("app/")
		if took := time.Since(began); took > 17*time.Second {
			t.Errorf("the mirror has waited for %v", took)
		}
	})
}

func TestAMirrorOutlastsOutages(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "0"})
		for i, side := range []clitest.Region{r.Source, r.Target} {
			side.CutLink()
			r.Mirror(1, "isn't up to date after 8 attempts", "-once", "app/")
			service := r.StartMirror("app/") // it has never had an answer
			time.Sleep(time.Minute)
			side.HealLink()
			r.Source.Store(inprocess.Keys{"app/a": fmt.Sprint(i + 1)})
			r.AwaitEqual("app/")

			side.Restart(t, "g1")
			side.WaitWhole(t)
			r.Source.Store(inprocess.Keys{"app/b": fmt.Sprint(i + 1)})
			r.AwaitEqual("app/")
			service.Stop()
		}
	})
}

// The target stands for one whose folder takes no new keys as long as it has more than 1,000.
func TestAMirrorWaitsForAFullTarget(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		runaway := inprocess.NumberedKeys("app/runaway/", 1030, "v")
		r.Source.Store(runaway)
		r.Mirror(0, "up to date", "-once", "app/")
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			addsKey := slices.ContainsFunc(changesOf(t, req), func(c changeset.Change) bool { return c.Key == "app/new" })
			if addsKey && r.Target.Checkpoint("app/").Keys > 1000 {
				clitest.Refuse(w, http.StatusInsufficientStorage, "folder_stopped")
				return
			}
			gateway.ServeHTTP(w, req)
		})
		r.Source.Store(inprocess.Keys{"app/new": "1"})
		r.StartMirror("-max-delete", "100", "app/")
		r.AwaitHint("waiting for capacity in the target")
		time.Sleep(2 * time.Minute)
		r.Target.Expect(0, "complete as of 2m", "status")

		for key := range runaway {
			runaway[key] = ""
		}
		r.Source.Store(runaway)
		r.AwaitEqual("app/") // the deletions get past the new key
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
	small := clitest.OneNode
	small.GatewayArgs = []string{"-max-value", "64KiB"}
	clitest.WithRegionsOf(t, clitest.OneNode, small, func(t *testing.T, r *clitest.Regions) {
		large := strings.Repeat("v", 15_000)
		r.Source.Store(inprocess.NumberedKeys("app/first/", 20, large))
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")

		var sizes []int
		var mu sync.Mutex // guards sizes
		resume := make(chan struct{})
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if changes := changesOf(t, req); len(changes) > 1 {
				<-resume
				mu.Lock()
				sizes = append(sizes, len(changes)-1)
				mu.Unlock()
			}
			gateway.ServeHTTP(w, req)
		})
		for i := range 4 {
			r.Source.Store(inprocess.NumberedKeys(fmt.Sprint("app/", i, "/"), 3, large))
			time.Sleep(time.Second) // each transaction is a batch
		}
		close(resume)
		r.AwaitEqual("app/")
		mu.Lock()
		if want := []int{3, 9, 3, 3, 3}; !slices.Equal(sizes, want) {
			t.Errorf("the steps have %v keys, want %v: one transaction, the merged ones, and those again one by one", sizes, want)
		}
		mu.Unlock()

		r.Source.Store(inprocess.Keys{"app/huge": strings.Repeat("v", 100_000)})
		service.ExpectEnd("app/huge is too large for the target")
	})
}

func TestAMirrorOfKeysThatExpire(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Source.Put("/kv/app/renewed?ttl=10s", "", []byte("1"))
		service := r.StartMirror("app/")
		r.AwaitEqual("app/")
		var exports atomic.Int32
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" {
				exports.Add(1)
			} else if len(changesOf(t, req)) > 1 {
				time.Sleep(12 * time.Second)
			}
			gateway.ServeHTTP(w, req)
		})
		r.Source.Put("/kv/app/renewed?ttl=1h", "", []byte("2")) // the old value expires during the step
		r.Source.Put("/kv/app/brief?ttl=10s", "", []byte("1"))  // this one does, too
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		want := inprocess.Keys{"app/a": "2", "app/renewed": "2"}
		r.Await("the writes", func() bool { return maps.Equal(r.Target.Keys("app/"), want) })
		time.Sleep(time.Minute)
		service.Stop()
		if said := r.Target.Hints(); strings.Contains(said, "trying again") || exports.Load() == 0 {
			t.Errorf("after %d comparisons, the mirror has said:\n%s", exports.Load(), said)
		}
	})
}

func TestEachClusterGetsOnlyItsOwnToken(t *testing.T) {
	clitest.Serial(t)
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		var valid sync.Map // has the token of each link
		for _, side := range []clitest.Region{r.Source, r.Target} {
			side.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
				token := req.Header.Get("X-Consul-Token") + req.Header.Get("Authorization")
				if token != "" && strings.HasPrefix(token, "source") != (side.Link == r.Source.Link) {
					t.Errorf("%s has got %q", side.URL, token)
				}
				if want, _ := valid.Load(side.Link); req.Header.Get("X-Consul-Token") != want {
					clitest.Refuse(w, http.StatusForbidden, "forbidden")
					return
				}
				gateway.ServeHTTP(w, req)
			})
		}
		dir := t.TempDir()
		rotate := func(side clitest.Region, name, token string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(token+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			valid.Store(side.Link, token)
		}
		rotate(r.Source, "source", "source-1")
		rotate(r.Target, "target", "target-1")

		t.Setenv("RINGKV_FROM_TOKEN", "source-1")
		r.Mirror(1, "Set CONSUL_HTTP_TOKEN to a valid token that may write all of app/", "app/")
		t.Setenv("RINGKV_FROM_TOKEN", "")
		t.Setenv("CONSUL_HTTP_TOKEN_FILE", filepath.Join(dir, "target"))
		t.Setenv("CONSUL_HTTP_AUTH", "user:password")
		r.Mirror(1, "Set RINGKV_FROM_TOKEN to a valid token that may read all of app/", "app/")
		t.Setenv("RINGKV_FROM_TOKEN_FILE", filepath.Join(dir, "missing"))
		r.Mirror(2, "RINGKV_FROM_TOKEN_FILE", "app/")

		t.Setenv("RINGKV_FROM_TOKEN_FILE", filepath.Join(dir, "source"))
		r.StartMirror("app/")
		r.AwaitEqual("app/")
		rotate(r.Source, "source", "source-2")
		rotate(r.Target, "target", "target-2")
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		r.AwaitEqual("app/")
	})
}

func TestAMirrorSparesASlowTarget(t *testing.T) {
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		var exports, steps atomic.Int32
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" {
				exports.Add(1)
				time.Sleep(time.Second)
			} else if strings.HasPrefix(req.URL.Path, "/mirrors/") {
				steps.Add(1)
			}
			gateway.ServeHTTP(w, req)
		})
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.StartMirror("-exclude", "busy", "app/")
		r.AwaitEqual("app/")
		for i := range 50 {
			r.Source.Put("/kv/app/busy", "", fmt.Append(nil, i))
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
	clitest.WithRegions(t, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
		var exports atomic.Int32
		resume := make(chan struct{})
		r.Target.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
			if req.URL.Path == "/export" && exports.Add(1) == 1 {
				<-resume
			}
			gateway.ServeHTTP(w, req)
		})
		slow := r.StartMirror("app/")
		r.Await("its export", func() bool { return exports.Load() == 1 })
		r.Source.Store(inprocess.Keys{"app/a": "2"})
		r.Mirror(0, "up to date", "-once", "app/")
		close(resume)
		r.Source.Store(inprocess.Keys{"app/a": "3"})
		r.AwaitEqual("app/")
		slow.Stop()
	})
}

func TestAMirrorOfClustersWithoutConsul(t *testing.T) {
	clitest.WithRegionsOf(t, clitest.SmallCluster, clitest.SmallCluster, func(t *testing.T, r *clitest.Regions) {
		r.Source.Store(inprocess.Keys{"app/a": "1"})
		r.Mirror(0, "up to date", "-once", "app/")
	})
}
