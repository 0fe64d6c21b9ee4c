//go:build unix

package backupcmd

import (
	"context"
	"crypto/rand"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/blobstore"
	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

func TestARestoreGoesToTheEndOfTheLastChangeFile(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		flags := " -keep-days 30 -exclude beats/ -encrypt-to " + testRecipient(t) + " " + place
		restore := "ringkv restore -identity " + testIdentity + " " + place
		s.Put("app/n", "start")
		s.Put("beats/a", "1")
		s.Run(0, "(?s)making a backup.*2 keys of one moment", "ringkv backup -changes-only"+flags)
		for _, key := range []string{"app/n", "app/new"} {
			time.Sleep(time.Minute)
			s.Put(key, "acknowledged")
			s.Run(0, `^changes-\S+\.interim\.log\.gz\.age: 1 change since .* whole.\n$`, "ringkv backup -changes-only"+flags)
		}
		s.Run(1, "add -encrypt-to", "ringkv backup -changes-only "+place)
		s.Run(0, "nothing is saved", "ringkv backup -changes-only -changes=false"+flags)
		want := s.Keys("")
		s.Run(0, "3 keys, 2 of them at app/. Checked: whole", restore+" -check -only app/")
		s.Run(0, "", "ringkv rm -r -yes app/")
		s.Run(0, "", "ringkv rm beats/a")
		s.Run(0, "(?s)beats/ has the keys of ringkv-.*3 keys stored", restore)
		s.ExpectKeys("", want)

		time.Sleep(time.Minute)
		s.Run(0, "deleted 2 interim files", "ringkv backup"+flags)
		if files := filesIn(place); len(files) != 3 {
			t.Errorf("the place has %q, want two backups and one change file", files)
		}
		s.Run(0, "", "ringkv rm -r -yes app/")
		s.Run(0, "2 changes", "ringkv backup -changes-only"+flags)
		s.Run(1, "(?s)leave 1 of its 3 keys.*nothing was stored.*add -at", restore)
	})
}

func TestTheMinutesRunReadsOnlyTheChanges(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		const keys = 500
		place, gateway := t.TempDir(), s.Proxy()
		s.ImportKeys("app/", keys)
		time.Sleep(time.Minute)
		s.Run(0, "", "ringkv backup "+place)
		s.Put("app/new", "1")
		var seen atomic.Int64
		s.Answering("/", func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("Accept-Encoding")
			response := httptest.NewRecorder()
			gateway.ServeHTTP(response, r)
			seen.Add(int64(strings.Count(response.Body.String(), `"app/`)))
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			_, _ = response.Body.WriteTo(w) // the command reports a response that breaks off
		}).Run(0, "1 change since", "ringkv backup -changes-only "+place)
		if n := seen.Load(); n != 1 {
			t.Errorf("beside %d keys, the run gets %d for one change", keys, n)
		}
	})
}

func TestAHistoryThatIsAlwaysTooShortMakesFewBackups(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/n", "1")
		s.Run(0, "", "ringkv backup "+place)
		short := s.Answering("/log/", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusGone)
			_, _ = io.WriteString(w, `{"error":"gone","since":"`+time.Now().Add(2*time.Second).Format(time.RFC3339)+`"}`)
		})
		for range maxBackupsPerHour + 1 {
			time.Sleep(time.Minute)
			short.Run(1, "no time in that gap can be restored", "ringkv backup -changes-only "+place)
		}
		if all := filesOfKind(place, "ringkv-"); len(all) != maxBackupsPerHour {
			t.Errorf("the place has the backups %q, want %d", all, maxBackupsPerHour)
		}
	})
}

func TestAnAdoptionLeavesNoGap(t *testing.T) {
	tier.CI(t)
	o := clitest.OneNode
	o.GatewayArgs = []string{"-from-consul", "app/,web/"}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.StoreInConsul(inprocess.Keys{"app/pool": "20", "web/a": "copied", "web/b": "copied"})
		s.Run(0, "", "ringkv adopt -yes app/")
		time.Sleep(time.Minute)
		s.Run(0, "", "ringkv backup "+place)
		time.Sleep(time.Second)
		s.Run(0, "", "ringkv put -m ticket-7 app/pool 30")
		before := pause(10 * time.Second)
		s.Run(0, "", "ringkv adopt -yes web/")
		time.Sleep(10 * time.Second)
		s.Put("web/b", "changed")
		after := pause(10 * time.Second)
		s.Put("app/pool", "40")
		for _, flags := range []string{"-changes-only ", ""} { // the base is the backup before, and then the one after
			s.Run(0, "changes-", "ringkv backup "+flags+place)
			s.Run(0, "ticket-7", "ringkv log -from "+place+" app/")
			s.Run(0, "3 keys", "ringkv restore -check "+place)
			s.Run(0, "", "ringkv rm web/a")
			s.Run(0, "", "ringkv restore -replace -delete -yes -at "+after+" "+place)
			s.ExpectKeys("web/", `{"key":"web/a","value":"copied"}`+"\n"+`{"key":"web/b","value":"changed"}`+"\n")
			s.Run(0, `(?s)were in Consul: web/.*web/a\tleave alone\tConsul may have had it`,
				"ringkv restore -replace -delete -yes -at "+before+" "+place)
			s.ExpectValue("app/pool", "30")
			time.Sleep(time.Minute)
		}
	})
}

func TestAReleaseLeavesNoGap(t *testing.T) {
	tier.CI(t)
	o := clitest.OneNode
	o.GatewayArgs = []string{"-from-consul", "web/"}
	for _, flags := range []string{"-changes-only ", ""} {
		clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
			place := t.TempDir()
			s.StoreInConsul(inprocess.Keys{"web/a": "copied", "web/b": "copied"})
			s.Put("own", "1")
			time.Sleep(time.Minute)
			s.Run(0, "", "ringkv backup "+place)
			s.Run(0, "", "ringkv adopt -yes web/")
			s.Run(0, "", "ringkv put -m ticket-7 web/b first-stay")
			first := pause(10 * time.Second)
			s.Run(0, "", "ringkv release -yes web/")
			s.StoreInConsul(inprocess.Keys{"web/b": "in-consul"})
			between := pause(10 * time.Second)
			s.Run(0, "", "ringkv adopt -yes web/")
			s.Put("web/a", "second-stay")
			second := pause(time.Second)
			s.Run(0, "", "ringkv release -yes web/")
			lastMoment := time.Now().Add(-100 * time.Millisecond).Format(time.RFC3339Nano)
			s.Run(0, "(?s)up to a release.*up to a release.*changes-", "ringkv backup "+flags+place)

			log := s.Run(0, "(?s)second-stay.*first-stay.*ticket-7", "ringkv log -from "+place+" web/")
			if n := strings.Count(log, "first-stay"); n != 1 {
				t.Errorf("the log has the first stay's write %d times:\n%s", n, log)
			}
			s.Run(0, "1 key", "ringkv restore -check "+place)
			s.Run(0, "3 keys", "ringkv restore -check -at "+lastMoment+" "+place)
			s.Run(0, "1 key", "ringkv restore -check -at "+between+" "+place)
			s.Run(0, "", "ringkv adopt -yes web/")
			for at, want := range map[string][2]string{first: {"copied", "first-stay"}, second: {"second-stay", "in-consul"}} {
				s.Run(0, "", "ringkv restore -only web/ -replace -yes -at "+at+" "+place)
				s.ExpectValue("web/a", want[0])
				s.ExpectValue("web/b", want[1])
			}
		})
	}
}

func TestAGapBeforeAReleaseIsReported(t *testing.T) {
	tier.CI(t)
	o := clitest.OneNode
	o.GatewayArgs = []string{"-from-consul", "web/"}
	for _, isOldGateway := range []bool{false, true} {
		clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
			place, gateway := t.TempDir(), s.Proxy()
			s.Put("own", "1")
			s.Run(0, "", "ringkv adopt -yes web/")
			time.Sleep(time.Minute)
			s.Run(0, "", "ringkv backup "+place)
			time.Sleep(time.Minute)
			historyBegins := time.Now()
			time.Sleep(time.Minute)
			s.Run(0, "", "ringkv release -yes web/")
			s.Answering("/", func(w http.ResponseWriter, r *http.Request) {
				since, err := record.ParseVersion(r.URL.Query().Get("since"))
				switch {
				case isOldGateway: // one of 0.13 ignores the parameter, and responds with a cut
					r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "owners-since", "previous", 1)
				case err == nil && record.At(historyBegins).After(since):
					w.WriteHeader(http.StatusGone)
					_, _ = io.WriteString(w, `{"error":"gone","since":"`+historyBegins.Format(time.RFC3339Nano)+`"}`)
					return
				}
				gateway.ServeHTTP(w, r)
			}).Run(1, "no time in that gap can be restored", "ringkv backup "+place)
		})
	}
}

// A sharedFolder has files of another user, which can be listed but not read.
type sharedFolder struct {
	blobstore.Place
	foreign []string
}

func (f sharedFolder) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	if slices.ContainsFunc(f.foreign, func(path string) bool { return filepath.Base(path) == name }) {
		return nil, 0, fs.ErrPermission
	}
	return f.Place.Get(ctx, name)
}

// The timer of a rebuilt cluster can't read the backups that root has made of the lost one.
func TestANewClusterContinuesNoUnreadableFile(t *testing.T) {
	dir := t.TempDir()
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for _, value := range []string{"1", "2"} {
			s.Put("app/n", value)
			s.Run(0, "", "ringkv backup "+dir)
			time.Sleep(time.Minute)
		}
	})
	folder, err := blobstore.Open(&output.Console{Err: io.Discard}, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	place := sharedFolder{folder, filesIn(dir)}
	timer := cli.Command{Prepare: func(*cli.Flags) cli.RunFunc {
		return func(ctx context.Context, c cli.Call) error {
			return (&backupRun{Call: c, place: place, changes: changesRun{isWanted: true}}).runInterim(ctx)
		}
	}}
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		time.Sleep(5 * time.Minute) // the fake time of each cluster has the same start
		s.Put("app/n", "3")
		if _, err := s.Cluster.Play(timer); err != nil {
			t.Error(err)
		}
		if got := filesOfKind(dir, "ringkv-"); len(got) != 3 || len(filesIn(dir)) != len(place.foreign)+1 {
			t.Errorf("the place has %q, want a backup more than %q", filesIn(dir), place.foreign)
		}
	})
}

// A tightVolume is a folder with space for some bytes.
type tightVolume struct {
	blobstore.Place
	size int64
}

func (v tightVolume) Put(ctx context.Context, name string, content *io.SectionReader) error {
	free := v.size
	err := v.List(ctx, blobstore.Range{}, func(f blobstore.File) bool {
		free -= f.Size
		return true
	})
	if err == nil && content.Size() > free {
		return syscall.ENOSPC
	}
	return v.Place.Put(ctx, name, content)
}

func TestAChangeFileLeavesTheSpaceToItsBackup(t *testing.T) {
	const size = 20_000 // bytes of a value, which doesn't compress
	dir := t.TempDir()
	folder, err := blobstore.Open(&output.Console{Err: io.Discard}, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	backup := cli.Command{Prepare: func(*cli.Flags) cli.RunFunc {
		return func(ctx context.Context, c cli.Call) error {
			volume := tightVolume{folder, 5 * size}
			return (&backupRun{Call: c, place: volume, keepDays: 30, changes: changesRun{isWanted: true}}).run(ctx)
		}
	}}
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for run, overwrites := range []int{1, 2, 0} {
			for range overwrites {
				value := make([]byte, size)
				_, _ = rand.Read(value) // it never fails
				s.Cluster.Put("/kv/a", "", value)
			}
			time.Sleep(time.Minute)
			_, err := s.Cluster.Play(backup)
			if made := filesOfKind(dir, "ringkv-"); len(made) != run+1 || blobstore.IsFull(err) != (run > 0) {
				t.Errorf("after run %d (%v), the volume has %q", run, err, filesIn(dir))
			}
		}
	})
}
