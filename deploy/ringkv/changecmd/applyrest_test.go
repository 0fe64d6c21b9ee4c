package changecmd

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/integration/inprocess"
)

// filesOf parses words such as "a=0 b=1".
func filesOf(words string) map[string]string {
	files := map[string]string{}
	for word := range strings.FieldsSeq(words) {
		name, value, _ := strings.Cut(word, "=")
		files[name] = value
	}
	return files
}

func directoryOf(t *testing.T, words string) string {
	dir := t.TempDir()
	for name, value := range filesOf(words) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(value), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func readFolder(c clitest.Cluster, name string) map[string]string {
	pairs, _, err := c.ConsulClient(c.T, c.Addr).KV().List(name, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	keys := map[string]string{}
	for _, pair := range pairs {
		keys[strings.TrimPrefix(pair.Key, name)] = string(pair.Value)
	}
	return keys
}

// beforeCommits returns the URL of a proxy to a gateway. It calls allow before each transaction of apply, and leaves
// the response to allow if that returns false.
func beforeCommits(c clitest.Cluster, port int, gateway string,
	allow func(http.ResponseWriter, *http.Request) bool) string {
	proxy := c.ProxyTo(c.Address(c.T, gateway))
	return c.Listen(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isCommit := strings.HasPrefix(r.URL.Path, "/apply/") && !r.URL.Query().Has("dry-run")
		if !isCommit || allow(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
}

// refuseParameter responds as a proxy that rejects a parameter.
func refuseParameter(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusBadRequest)
	fmt.Fprint(w, `{"error":"bad_request","detail":"there is no parameter","outcome":"none"}`)
}

func TestPairsOfApplyNeverMixTheirDirectories(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Static: true, Gateways: 2}, applyInPairs)
}

func applyInPairs(t *testing.T, c clitest.Cluster) {
	// Fake time passes only once both commands have made their plans. With equal delays, their transactions race.
	var delays [2]atomic.Int64
	var gateways [2]string
	for i := range gateways {
		gateways[i] = beforeCommits(c, 9000+i, c.Gateways()[i], func(http.ResponseWriter, *http.Request) bool {
			time.Sleep(time.Duration(delays[i].Load()))
			return true
		})
	}
	pairs := []struct{ flag, first, second string }{
		{"-delete=false", "a=1 b=0", "a=0 b=1"},
		{"-delete", "a=1 b=0", "a=0 b=1"},
		{"-delete", "a=0 b=0 x=1", "a=0 b=0 y=1"},
		{"-delete", "a=0 b=0 x=1", "a=1 b=0"},
		{"-delete", "a=0", "b=0"},
		{"-delete", "a=0", "a=1 b=0"},
		{"-delete", "a=0", "a=0 b=0 x=1"},
	}
	base := directoryOf(t, "a=0 b=0")
	for round := range 100 {
		pair, folder := pairs[round%len(pairs)], fmt.Sprint("app", round, "/")
		c.Expect(0, "", "apply", "-yes", base, folder)
		var statuses [2]int
		var commands sync.WaitGroup
		for i, words := range []string{pair.first, pair.second} {
			delays[i].Store(int64(time.Second))
			if round%4 == i {
				delays[i].Store(int64(2 * time.Second))
			}
			dir := directoryOf(t, words)
			commands.Go(func() {
				statuses[i], _, _ = c.Ringkv("apply", "-yes", "-gateway", gateways[i], pair.flag, dir, folder)
			})
		}
		commands.Wait()
		winner, oneWins := map[[2]int]string{{0, 1}: pair.first, {1, 0}: pair.second}[statuses]
		if got := readFolder(c, folder); !oneWins || !maps.Equal(got, filesOf(winner)) {
			t.Fatalf("round %d, %+v: the exit statuses are %v, and the folder is %v", round, pair, statuses, got)
		}
	}
}

func TestApplyIgnoresKeysThatItWouldLeaveAlone(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		kv := c.GatewayKeys()
		kv.Store("app/a", "0")
		var meanwhile atomic.Pointer[func()]
		gateway := beforeCommits(c, 9000, "g1", func(http.ResponseWriter, *http.Request) bool {
			(*meanwhile.Load())()
			return true
		})
		meanwhile.Store(new(func() { kv.Store("app/.state", "1"); kv.Lock("app/leader", "host-a", "release") }))
		c.Expect(0, "1 of 1", "apply", "-yes", "-gateway", gateway, "-delete", directoryOf(t, "a=0 b=1"), "app/")
		meanwhile.Store(new(func() { kv.Store("app/own", "1") }))
		c.Expect(0, "1 of 1", "apply", "-yes", "-gateway", gateway, directoryOf(t, "a=0 b=2"), "app/")
	})
}

func TestApplyComparesAfterwardsWhatItCannotCheck(t *testing.T) {
	clitest.WithCluster(t, clitest.SmallCluster, func(t *testing.T, c clitest.Cluster) {
		var words strings.Builder
		for i := range changeset.MaxKeys + 10 {
			fmt.Fprintf(&words, "%04d=0 ", i)
		}
		large := directoryOf(t, words.String())
		write := func(name, value string) {
			if err := os.WriteFile(filepath.Join(large, name), []byte(value), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.Put("/kv/app/0000", "", []byte("0")) // the oldest key, and so not checked
		time.Sleep(time.Second)
		c.Expect(0, "", "apply", "-yes", "-key-by-key", large, "app/")
		write("0001", "1")
		c.Expect(0, "1 of 1 key changed", "apply", "-yes", "-delete", large, "app/")
		racing := beforeCommits(c, 9000, "g1", func(http.ResponseWriter, *http.Request) bool {
			c.Put("/kv/app/0000", "", []byte("theirs"))
			return true
		})
		write("0001", "2")
		c.Expect(1, "carried out, but somebody has changed app/0000",
			"apply", "-yes", "-gateway", racing, large, "app/")

		old := beforeCommits(c, 9001, "g1", func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.RawQuery == "" {
				return true
			}
			c.Put("/kv/web/new", "", []byte("theirs"))
			refuseParameter(w)
			return false
		})
		c.Expect(1, "carried out, but somebody has changed web/new",
			"apply", "-yes", "-gateway", old, "-delete", directoryOf(t, "a=1"), "web/")
	})
}

func TestApplyChangesNothingWhileKeysWithoutAFileAreCreated(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		c.Put("/kv/app/obsolete", "", []byte("0"))
		c.Put("/kv/app/a", "", []byte("0"))
		proxy := c.ProxyTo(c.Address(t, "g1"))
		var created atomic.Int64
		busy := c.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.Put(fmt.Sprint("/kv/app/job-", created.Add(1)), "", []byte("theirs"))
			proxy.ServeHTTP(w, r)
		}))
		c.Expect(1, "nothing was changed, since somebody has changed",
			"apply", "-yes", "-gateway", busy, "-delete", "-as-is", directoryOf(t, "a=1"), "app/")
		if got := readFolder(c, "app/"); got["a"] != "0" || got["obsolete"] != "0" {
			t.Errorf("the plan was carried out: the folder is %v", got)
		}
	})
}

func TestARolloutDoesNotMixWithAnApply(t *testing.T) {
	for _, tt := range []struct {
		theirs, says  string
		status        int
		refusesOthers bool
	}{
		{"same=1", "same: somebody changed it", takenBackStatus, false},
		{"same=1", "same: somebody changed it", takenBackStatus, true},
		{"added=1", "app/added: somebody", takenBackStatus, false},
	} {
		withFleet(t, func(f *clitest.Fleet) {
			f.Dir = directoryOf(f.T, "same=0")
			f.Expect(0, "", "put", "app/same", "0")
			theirs := directoryOf(f.T, tt.theirs)
			var other sync.WaitGroup
			defer other.Wait()
			other.Go(func() {
				time.Sleep(5500 * time.Millisecond)
				if status, _, errs := f.Ringkv("apply", "-yes", theirs, "app/"); status != 0 {
					f.T.Errorf("the other apply exits with %d: %s", status, errs)
				}
			})
			gateway := beforeCommits(f.Cluster, 9100, "g1", func(w http.ResponseWriter, r *http.Request) bool {
				isRefused := tt.refusesOthers && r.URL.Query().Has(changeset.NoOtherKeys)
				if isRefused {
					refuseParameter(w)
				}
				return !isRefused
			})
			f.ExpectRollout(tt.status, tt.says, "new", "-delete", "-hold=10s", "-gateway", gateway)
			if got := readFolder(f.Cluster, "app/"); got["pool"] != "old" {
				f.T.Errorf("the folder is %v", got)
			}
		})
	}
}

func TestARolloutSparesTheLastWorkingMachine(t *testing.T) {
	withFleet(t, func(f *clitest.Fleet) {
		fail := func(machines int, checkID string) {
			f.Reset()
			f.Mu.Lock()
			defer f.Mu.Unlock()
			f.Edit = func(_ http.Header, entries []*api.ServiceEntry) []*api.ServiceEntry {
				for _, e := range entries[:machines] {
					e.Checks = append(e.Checks, &api.HealthCheck{CheckID: checkID, Status: api.HealthCritical})
				}
				return entries
			}
		}
		fail(2, "disk")
		f.ExpectRollout(1, "These machines fail: web-2, web-3. Try the change on a failing machine", "bad")
		fail(1, "disk")
		f.ExpectRollout(1, "Make the first of -waves smaller", "bad", "-waves=2")
		f.ExpectHad(nobodyReached)
		f.ExpectRollout(0, "2 of 2 keys changed", "new", "-waves=100%")
		fail(2, api.NodeMaint)
		f.ExpectRollout(1, "1 machine of web will get the change first", "new", "-dry-run")
	})
}
