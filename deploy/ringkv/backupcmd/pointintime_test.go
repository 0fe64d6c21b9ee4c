//go:build unix

package backupcmd

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/cli"
	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

const (
	testIdentity = "../testdata/backups/identity.txt"
	rereads      = "saved some earlier changes again"
)

func testRecipient(t *testing.T) string {
	_, public, _ := strings.Cut(string(clitest.ReadFile(t, testIdentity)), "# public key: ")
	return strings.Fields(public)[0]
}

// filesOfKind returns the paths of the backups ("ringkv-") or the change files ("changes-") in a folder, the oldest first.
func filesOfKind(dir, prefix string) (paths []string) {
	for _, name := range filesIn(dir) {
		if strings.HasPrefix(name, prefix) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

func removeFiles(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// pause lets some time pass, and returns a moment within it.
func pause(d time.Duration) string {
	time.Sleep(d / 2)
	defer time.Sleep(d / 2)
	return clitest.TimeArgument()
}

// backUpIntervals makes a backup, and then n more. Before each, it gives the key app/n the interval's number. It returns a
// time after each of those writes.
func backUpIntervals(s clitest.Shell, place string, n int) (times []string) {
	s.Put("app/n", "start")
	s.Run(0, "^ringkv-", "ringkv backup "+place)
	for i := range n {
		time.Sleep(20 * time.Second)
		s.Put("app/n", fmt.Sprint(i))
		times = append(times, pause(40*time.Second))
		s.Run(0, ": 1 change since", "ringkv backup "+place)
	}
	return times
}

func expectRestoredValue(s clitest.Shell, place, at, want string) string {
	s.T.Helper()
	s.Put("app/n", "overwritten")
	said := s.Run(0, "", "ringkv restore -replace -at "+at+" "+place)
	s.ExpectValue("app/n", want)
	return said
}

func TestRestoreOfAPointInTime(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place, states := t.TempDir(), map[string]string{}
		backUp := func() {
			if said := s.Run(0, "whole", "ringkv backup -encrypt-to "+testRecipient(t)+" "+place); strings.Contains(said, rereads) {
				t.Errorf("without a late write, backup says:\n%s", said)
			}
		}
		note := func() { // a backup has neither locks nor the keys that end with their session
			var want strings.Builder
			for line := range strings.Lines(s.Keys("")) {
				if start, _, isLocked := strings.Cut(line, `,"session":`); !isLocked {
					want.WriteString(line)
				} else if !strings.Contains(line, "ends_with_session") {
					want.WriteString(start + "}\n")
				}
			}
			states[pause(4*time.Second)] = want.String()
		}
		s.Put("app/steady", "never changes")
		s.Put("app/a", "1")
		s.Put("app/gone", "deleted later")
		backUp()
		note()
		s.Cluster.Put("/kv/app/typed?ttl=9h", "text/plain", []byte("\xff\u202e"))
		s.Cluster.Put("/v1/kv/app/large?flags=7", "", bytes.Repeat([]byte("large"), 20_000))
		s.Cluster.Put("/v1/kv/app/empty", "", nil)
		note()
		leader := s.GatewayKeys().Lock("app/leader", "me", api.SessionBehaviorDelete)
		holder := s.GatewayKeys().Lock("app/held", "mine", api.SessionBehaviorRelease)
		note()
		backUp()
		s.SendToGateway("PUT", "/v1/txn", `[{"KV":{"Verb":"set","Key":"app/a","Value":"Mg=="}},{"KV":{"Verb":"delete","Key":"app/gone"}}]`)
		note()
		s.Put("app/brief", "between two backups")
		note()
		s.Run(0, "", "ringkv rm app/brief")
		s.SendToGateway("PUT", "/v1/session/destroy/"+leader, "")
		s.SendToGateway("PUT", "/v1/session/destroy/"+holder, "")
		s.Cluster.Put("/kv/app/expiring?ttl=10s", "", []byte("soon over"))
		beforeExpiry := pause(2 * time.Second)
		time.Sleep(time.Minute)
		backUp()
		s.Put("app/gone", "back again")
		note()
		backUp()

		restore := "ringkv restore -identity " + testIdentity + " -replace -delete -yes " + place + " -at "
		expectAll := func(when string) {
			for at, want := range states {
				s.Run(0, "", restore+at)
				if got := s.Keys(""); got != want {
					t.Errorf("%s, the keys of %s are\n%.900s\nwant\n%.900s", when, at, got, want)
				}
			}
		}
		expectAll("with all backups")
		s.Run(0, "1 expired", restore+beforeExpiry)
		all := filesOfKind(place, "ringkv-")
		first := clitest.ReadFile(t, all[0])
		removeFiles(t, all[:3]...)
		expectAll("with only the last backup")
		clitest.WriteFile(t, all[0], first)
		removeFiles(t, all[3])
		expectAll("with only the first backup")
		s.Run(1, "name the file with its private key", "ringkv restore -check -at "+beforeExpiry+" "+place)
		for _, path := range filesOfKind(place, "changes-") {
			if !strings.HasSuffix(path, ".age") || !bytes.HasPrefix(clitest.ReadFile(t, path), []byte("age-encryption.org/")) {
				t.Errorf("%s isn't encrypted", path)
			}
		}
	})
}

func TestAnErasedValueIsNamedAndEarlierBackupsStillRestore(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/other", "1")
		s.Put("app/password", "saved")
		s.Run(0, "", "ringkv backup "+place)
		time.Sleep(time.Second)
		s.Put("app/password", "leaked")
		leaked := pause(2 * time.Second)
		s.Put("app/password", "rotated")
		s.Put("app/other", "2")
		s.Run(0, "ringkv log -from PLACE app/password", "ringkv erase -yes app/password")
		s.Run(0, "saved 1 change without the value", "ringkv backup "+place)
		if text := clitest.Zcat(t, filesOfKind(place, "changes-")[0]); strings.Contains(text, "leaked") {
			t.Errorf("the change file has the erased value:\n%s", text)
		}
		s.Run(1, `(?s)app/password\tleave alone\tits value was erased.*don't have the value of that time for app/password`,
			"ringkv restore -replace -delete -yes -at "+leaked+" "+place)
		s.ExpectValue("app/password", "rotated")
		s.ExpectValue("app/other", "1")
		s.Run(0, "", "ringkv restore -replace "+filesOfKind(place, "ringkv-")[0])
		s.ExpectValue("app/password", "saved")
	})
}

// rewriteChanges replaces some text of a change file that isn't encrypted, and gives it a valid checksum of gzip.
func rewriteChanges(t *testing.T, path, old, replacement string) {
	in, err := gzip.NewReader(bytes.NewReader(clitest.ReadFile(t, path)))
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	out := gzip.NewWriter(&file)
	out.Header = in.Header
	_, _ = out.Write([]byte(strings.ReplaceAll(clitest.Zcat(t, path), old, replacement))) // Close reports a failure
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
	clitest.WriteFile(t, path, file.Bytes())
}

func TestAMissingOrAlteredChangeFileIsNamed(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, before := t.TempDir(), pause(4*time.Second)
		times := backUpIntervals(s, place, 4)
		files := filesOfKind(place, "changes-")
		check := func(at string) string { return "ringkv restore -check -at " + at + " " + place }
		log := "ringkv log -from " + place
		s.Run(0, "1 key, from ringkv-.*Checked: whole", check(times[0]))
		s.Run(1, "begin at .* the first one after it is ringkv-", check(before))
		s.Run(1, "end at .* the last one before that time is ringkv-", check(pause(4*time.Second)))
		s.Run(2, "is no backup", "ringkv restore "+files[0])
		s.Run(2, "-at chooses the backup", "ringkv restore -at "+times[0]+" "+filesOfKind(place, "ringkv-")[0])

		for _, i := range []int{1, 3} { // the next file vouches for one, and its backup for the other
			whole, name := clitest.ReadFile(t, files[i]), filepath.Base(files[i])
			rewriteChanges(t, files[i], fmt.Sprintf(`"value":"%d"`, i), `"value":"forged"`)
			s.Run(1, name+" .* was altered: its checksum differs", "ringkv restore -replace -at "+times[i]+" "+place)
			if said := s.Run(1, name+" .* was altered", log); strings.Contains(said, "forged") || !strings.Contains(said, `"0"`) {
				t.Errorf("the log has a forged value, or lacks the other files:\n%s", said)
			}
			clitest.WriteFile(t, files[i], whole[:len(whole)-1])
			s.Run(1, name+" .* is corrupt", check(times[i]))
			removeFiles(t, files[i])
			s.Run(1, name+" is missing", log)
			s.Run(1, map[int]string{1: name + " is missing", 3: "end at"}[i], check(times[i]))
			s.Run(0, `"0"`, log+" -until "+times[0])
			expectRestoredValue(s, place, times[0], "0")
			expectRestoredValue(s, place, times[2], "2")
			clitest.WriteFile(t, files[i], whole)
		}

		base := filesOfKind(place, "ringkv-")[2]
		clitest.WriteFile(t, base, clitest.ReadFile(t, base)[:100])
		if said := expectRestoredValue(s, place, times[1], "1"); !strings.Contains(said, filepath.Base(base)) {
			t.Errorf("restore doesn't name the corrupt backup:\n%s", said)
		}
	})
}

func TestABackupContinuesWhereThePlaceEnds(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		backUpIntervals(s, place, 1)
		s.Put("app/n", "missed")
		missed := pause(time.Minute)
		isForbidden := true
		failing := s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			if isForbidden {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			w.Header().Set("Content-Type", "application/x-ndjson")
			_, _ = fmt.Fprint(w, strings.ReplaceAll(s.SendToGateway("GET", r.URL.String(), ""), `"by":`, `"by_unavailable":true,"not":`))
		})
		failing.Run(1, "(?s)Read back: whole.*the changes since the last one aren't saved", "ringkv backup "+place)
		isForbidden = false
		time.Sleep(time.Minute)
		failing.Run(1, "didn't answer who made", "ringkv backup "+place)
		s.Put("app/n", "later")
		time.Sleep(time.Minute)
		s.Run(0, "^ringkv-", "ringkv backup -changes=false "+place)
		s.Run(0, "^ringkv-", "ringkv backup "+t.TempDir())
		time.Sleep(time.Minute)
		s.Run(0, ": 2 changes since", "ringkv backup "+place)
		expectRestoredValue(s, place, missed, "missed")
	})
}

func TestABackupFindsAWriteThatTookEffectLate(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		backUpIntervals(s, place, 1)
		before := pause(10 * time.Second)
		s.Run(0, "", "ringkv put -m overdue app/late v")
		time.Sleep(time.Minute)
		notYet := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			response := httptest.NewRecorder()
			s.Proxy().ServeHTTP(response, r)
			maps.Copy(w.Header(), response.Header())
			w.Header().Del("Content-Length")
			w.WriteHeader(response.Code)
			for line := range strings.Lines(response.Body.String()) {
				if !strings.Contains(line, "app/late") {
					_, _ = fmt.Fprint(w, line)
				}
			}
		})))
		notYet.Run(0, ": 0 changes since", "ringkv backup "+place)
		time.Sleep(time.Minute)
		s.Run(0, rereads, "ringkv backup "+place)
		s.Run(0, `app/late\t.*overdue`, "ringkv log -from "+place)
		removeFiles(t, filesOfKind(place, "ringkv-")[:3]...)
		s.Run(0, "1 deleted", "ringkv restore -delete -yes -at "+before+" "+place)
	})
}

// The backup doesn't have the keys that were in Consul, which is no reason to delete them.
func TestARestoreDeletesNoFolderThatWasAdoptedSince(t *testing.T) {
	tier.CI(t)
	o := clitest.OneNode
	o.GatewayArgs = []string{"-from-consul", "m/"}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.StoreInConsul(inprocess.Keys{"m/a": "Consul's"})
		s.Put("app/n", "1")
		s.Run(0, "", "ringkv backup "+place)
		at := pause(time.Minute)
		s.Run(0, "", "ringkv backup "+place)
		s.Run(0, "", "ringkv adopt -yes m/")
		time.Sleep(time.Minute)
		s.Run(0, "changes-", "ringkv backup "+place)
		s.Run(0, `m/a\tleave alone\tConsul may have had it`, "ringkv restore -replace -delete -yes -at "+at+" "+place)
		s.ExpectValue("m/a", "Consul's")
	})
}

func TestAGapInTheChangesIsRecorded(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		times := backUpIntervals(s, place, 1)
		lost := pause(time.Minute)
		begins := time.Now().Truncate(time.Second)
		time.Sleep(10 * time.Second)
		s.Put("app/n", "after the gap")
		saved := pause(time.Minute)
		isPartial := true
		short := s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			if since, _ := cli.ParseTime(r.URL.Query().Get("since"), begins, time.UTC); !since.Time().Before(begins) {
				s.Proxy().ServeHTTP(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusGone)
			_, _ = fmt.Fprintf(w, `{"error":"gone","since":%q,"partial":%t}`, begins.Format(time.RFC3339), isPartial)
		})
		short.Run(1, "a node is slow, down or catching up", "ringkv backup "+place) // it may yet have those changes
		isPartial = false
		time.Sleep(time.Minute)
		short.Run(1, "(?s)Read back: whole.*no time in that gap can be restored", "ringkv backup "+place)
		const gap = "has no changes between .*history didn't reach back"
		s.Run(1, gap, "ringkv restore -at "+lost+" "+place)
		s.Run(1, "(?s)after the gap.*"+gap, "ringkv log -from "+place)
		s.Run(0, "after the gap", "ringkv log -from "+place+" -since "+begins.Format(time.RFC3339))
		expectRestoredValue(s, place, saved, "after the gap")
		expectRestoredValue(s, place, times[0], "0")
	})
}

func TestAClusterWithoutHistorySavesNoChanges(t *testing.T) {
	o := inprocess.Options{Static: true, Nodes: 1, Replicas: 1, NodeArgs: []string{"-history", "0"}}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/n", "1")
		s.Run(0, "^ringkv-", "ringkv backup "+place)
		between := pause(time.Minute)
		s.Run(0, "^ringkv-", "ringkv backup "+place)
		s.Run(1, "has no change files.*the last one before that time is ringkv-", "ringkv restore -at "+between+" "+place)
		s.Put("app/n", "2")
		s.Run(0, "this can't be undone", "ringkv restore -replace "+place)
		s.ExpectValue("app/n", "1")
	})
}

func TestExcludedFoldersAreLeftAlone(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/n", "1")
		s.Put("beats/a", "1")
		s.Run(2, "with its slash", "ringkv backup -exclude beats "+place)
		s.Run(0, "2 keys", "ringkv backup -exclude beats/ "+place)
		at := pause(time.Minute)
		s.Put("app/n", "2")
		s.Put("beats/a", "2")
		s.Run(0, "(?s)1 change since.*2 keys", "ringkv backup -exclude beats/ "+place)
		s.Put("beats/a", "3")
		s.Put("beats/b", "3")
		s.Run(0, "left out the changes of beats/", "ringkv restore -replace -delete -yes -at "+at+" "+place)
		s.ExpectKeys("", `{"key":"app/n","value":"1"}`+"\n"+`{"key":"beats/a","value":"3"}`+"\n"+`{"key":"beats/b","value":"3"}`+"\n")
		s.Run(1, "left out the changes of beats/a", "ringkv restore -only beats/a -at "+at+" "+place)
		s.Run(0, "left out .* beats/", "ringkv log -from "+place)
		s.Run(1, "left out .* beats/", "ringkv log -from "+place+" beats/a")
	})
}

func TestLogFromBackupsPrintsWhatTheClusterDoes(t *testing.T) {
	clitest.Serial(t)
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/n", "before the first backup")
		s.Run(0, "", "ringkv backup "+place)
		since := pause(4 * time.Second)
		for i := range 4 { // the files overlap, since these are only seconds apart
			s.Run(0, "", fmt.Sprintf("ringkv put -m ticket-%d app/n %d", i, i))
			s.PutAs("other", fmt.Sprint("app/k", 3-i), "elsewhere")
			s.Cluster.Put("/kv/app/binary", "", bytes.Repeat([]byte{0xff, byte(i)}, 5000))
			s.Run(0, "", "ringkv rm app/k"+fmt.Sprint(3-i))
			time.Sleep(5 * time.Second)
			s.Run(0, "", "ringkv backup "+place)
		}
		for _, flags := range []string{"", "app/", "app/n", "-p app/", "-sort time", "-json app/n", "-until 12s"} {
			args := slices.Concat([]string{"log", "-since", since}, strings.Fields(flags))
			want := s.Expect(0, "app/", args...)
			if got := s.Expect(0, "", append(args, "-from", place, "-gateway", "no address")...); got != want {
				t.Errorf("log -from with %q prints\n%s\nwant\n%s", flags, got, want)
			}
		}
		s.Run(0, "has no change of app .*app/", "ringkv log -from "+place+" app")
		s.Run(2, "goes with -from", "ringkv log -identity "+testIdentity)
	})
}
