//go:build unix

package backupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

var undoInOutput = regexp.MustCompile(`ringkv undo -.*`)

// afterAnAccident backs up a folder of three keys, and then changes one, deletes one and adds one.
func afterAnAccident(s clitest.Shell) (place, saved, broken string) {
	place = s.T.TempDir()
	for _, key := range []string{"app/host", "app/pool", "app/port", "other"} {
		s.Put(key, "20")
	}
	s.Run(0, "", "ringkv backup "+place)
	saved = s.Keys("")
	s.Put("app/pool", "0")
	s.Put("app/flags/kill-switch", "on")
	s.Run(0, "", "ringkv rm app/port")
	return place, saved, s.Keys("")
}

func TestARestoreHasAPlanAndAnUndo(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place, saved, broken := afterAnAccident(s)
		restore := "ringkv restore -only app/ -replace " + place
		s.Run(0, `(?s)app/flags/kill-switch\tleave alone\tisn't in the backup.*\napp/pool\tchange\twritten .*\tby .*\n`+
			`app/port\tcreate.*see -delete.*2 keys would be stored`, restore+" -dry-run")
		s.Run(0, `kill-switch\tdelete(?s).*, 1 would be deleted`, restore+" -delete -dry-run")
		s.Run(1, "Add -yes", restore+" -delete")
		s.ExpectKeys("", broken)

		// A script has no terminal, and reads only the counts.
		status, out, said := s.Ringkv(strings.Fields(restore)[1:]...)
		if status != 0 || out != "2 keys stored, 1 left alone since they were there, 0 expired\n" || !strings.Contains(said, "atomically") {
			t.Errorf("restore ends with %d, prints %q, and says:\n%s", status, out, said)
		}
		s.ExpectValue("app/flags/kill-switch", "on")
		s.Run(0, "2 of 2 keys changed", undoInOutput.FindString(said)+" -yes")
		s.ExpectKeys("", broken)

		undo := s.Run(0, `^ringkv undo -change \S+ -all\n$`, "ringkv restore -q -replace -delete -yes -m incident-7 "+place)
		s.ExpectKeys("", saved)
		s.Run(0, `delete\t0\tapp/flags/kill-switch.*incident-7`, "ringkv log app/")
		s.Run(0, "3 of 3 keys changed", strings.TrimSpace(undo)+" -yes")
		s.ExpectKeys("", broken)

		s.GatewayKeys().Lock("app/lock", "v", api.SessionBehaviorRelease)
		s.Run(0, `(?s)app/lock\tleave alone.*"deleted":1,.*"undo":"ringkv undo`, restore+" -delete -yes -json")
		s.ExpectValue("app/lock", "v")
	})
}

func TestAYesToARestoreOverwritesOnlyTheListedValues(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, _, _ := afterAnAccident(s)
		fixes := 0
		clitest.AnswerWith(t, func(question string) error {
			if want := "Overwrite 1 key, delete 1 key, create 1 key? [y/N] "; question != want {
				t.Errorf("restore asks %q, want %q", question, want)
			}
			fixes++
			s.Put("app/pool", fmt.Sprint("hotfix-", fixes))
			return nil
		})
		s.Run(1, "nothing was changed", "ringkv restore -replace -delete "+place)
		s.ExpectValue("app/flags/kill-switch", "on")
		s.Run(1, "app/pool stays", "ringkv restore -replace -delete -key-by-key "+place)
		s.ExpectValue("app/pool", "hotfix-2")
	})
}

// A token may write a folder, but not read all of it.
func TestARestoreWithoutAPlanAsksAndSaysThatItHasNoUndo(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, _, broken := afterAnAccident(s)
		blind := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/export" || strings.HasPrefix(r.URL.Path, "/log/") {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			s.Proxy().ServeHTTP(w, r)
		})))
		clitest.AnswerWith(t, func(question string) error { return errors.New("no to: " + question) })
		blind.Run(1, "no to: Overwrite up to . keys without a plan", "ringkv restore -replace "+place)
		s.ExpectKeys("", broken)
		blind.Run(0, "there is no undo command", "ringkv restore -replace -yes "+place)
		s.ExpectValue("app/pool", "20")
	})
}

func TestAnUnattendedRestoreOutlastsABusyKey(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, saved, _ := afterAnAccident(s)
		var beat sync.Once
		busy := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run") {
				beat.Do(func() { s.Put("app/pool", "heartbeat") })
			}
			s.Proxy().ServeHTTP(w, r)
		})))
		said := busy.Run(0, "(?s)starting over.*2 keys stored, .* 1 deleted", "ringkv restore -replace -delete -yes "+place)
		s.ExpectKeys("", saved)
		s.Run(0, "3 of 3 keys changed", undoInOutput.FindString(said)+" -yes")
		s.ExpectValue("app/pool", "heartbeat")
	})
}

// A heartbeat outruns any plan, so only an unconditional write restores its key.
func TestAnUnattendedRestoreOverwritesAKeyThatChangesAfterEachPlan(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place, saved, _ := afterAnAccident(s)
		var beats atomic.Int64
		busy := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run") && bytes.Contains(body, []byte("app/pool")) {
				s.Put("app/pool", fmt.Sprint("heartbeat-", beats.Add(1)))
			}
			s.Proxy().ServeHTTP(w, r)
		})))
		busy.Run(0, "2 keys stored, 2 left alone .* 1 deleted", "ringkv restore -replace -delete -yes "+place)
		s.ExpectKeys("", saved)
	})
}

func TestThePlanOfARestoreStoresKeysThatOnlyAnImportTakes(t *testing.T) {
	const maxValue = 8 << 10
	o := clitest.SmallCluster
	o.GatewayArgs = []string{"-max-value", fmt.Sprint(maxValue)}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		for _, key := range []string{"/slash", "app/../dots", "app/plain"} {
			s.Put(key, "saved")
		}
		s.Put("app/large", strings.Repeat("v", maxValue))
		s.Run(0, "", "ringkv backup "+place)
		saved := s.Keys("")
		s.SendToGateway("POST", "/apply/", deletionOf(s, "/slash", "app/../dots", "app/plain"))
		s.Put("app/large", "small")
		s.Put("app/extra", "new")
		broken := s.Keys("")

		restore := "ringkv restore -replace -delete -yes " + place
		s.Run(0, "4 keys would be stored, 0 left alone .* 1 would be deleted", restore+" -dry-run")
		s.ExpectKeys("", broken)
		said := s.Run(0, "(?s)key by key.*can't store 3 keys.*4 keys stored, 0 left alone .* 1 deleted", restore)
		s.ExpectKeys("", saved)
		s.Run(0, "5 of 5 keys changed", undoInOutput.FindString(said)+" -yes")
		s.ExpectKeys("", broken)
	})
}

// deletionOf returns the body of a request to /apply/ that deletes keys.
func deletionOf(s clitest.Shell, keys ...string) string {
	var changes []changeset.Change
	for line := range strings.Lines(s.SendToGateway("GET", "/export", "")) {
		if now, _ := keyfile.ParseLine([]byte(line)); slices.Contains(keys, now.Key) {
			changes = append(changes, changeset.Change{Key: now.Key, Version: now.Version, Delete: true})
		}
	}
	return string(changeset.Encode(changes))
}

func TestThePlanOfARestoreSkipsConsulsKeys(t *testing.T) {
	target := clitest.OneNode
	target.GatewayArgs = []string{"-from-consul", "old/"}
	clitest.WithRegionsOf(t, clitest.OneNode, target, func(t *testing.T, r *clitest.Regions) {
		c, place := r.Target, r.BackUp(inprocess.Keys{"app/a": "saved", "old/a": "saved"})
		for _, hidesTable := range []bool{false, true} {
			c.SetInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
				if hidesTable && req.URL.Path == "/kv/"+record.FoldersKey {
					clitest.Refuse(w, http.StatusForbidden, "the token is for some folders")
					return
				}
				gateway.ServeHTTP(w, req)
			})
			c.Store(inprocess.Keys{"app/a": "changed"})
			status, out, said := c.Ringkv("restore", "-replace", place)
			if status != 1 || !strings.HasPrefix(out, "1 keys stored") || !strings.Contains(said, "doesn't own them: old/a") {
				t.Errorf("restore ends with %d, prints %q, and says:\n%s", status, out, said)
			}
			c.ExpectKeys("app/", inprocess.Keys{"app/a": "saved"})
		}
	})
}

// An export may still show a key whose session has ended, and only a write finds that out.
func TestARestoreWritesAKeyWhoseSessionHasEnded(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/leader", "saved")
		s.Run(0, "", "ringkv backup "+place)
		for _, flags := range []string{"", " -delete -yes"} {
			s.Run(0, "", "ringkv rm app/leader")
			s.Put("app/extra", "new")
			session := s.GatewayKeys().Lock("app/leader", "held", api.SessionBehaviorDelete)
			s.Run(0, "(?s)1 key has another value.*0 keys would be stored, 1 left alone", "ringkv restore -dry-run "+place+flags)
			held := s.SendToGateway("GET", "/export?locks", "")
			if _, err := s.ConsulClient(t, s.Address(t, "g1")).Session().Destroy(session, nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			stale := s.With("RINGKV_GATEWAY=" + s.Listen(9000+len(flags), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/export" && !r.URL.Query().Has("key") {
					w.Header().Set("Content-Type", "application/x-ndjson")
					_, _ = io.WriteString(w, held)
					return
				}
				s.Proxy().ServeHTTP(w, r)
			})))
			stale.Run(0, "1 keys stored", "ringkv restore "+place+flags)
			s.ExpectValue("app/leader", "saved")
		}
	})
}

func TestALargeRestoreUsesOneEngine(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		const many = changeset.MaxKeys + 1
		place, _ := backUpAndDelete(s, many)
		var exports, imported, applied atomic.Int64
		counted := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			keys := int64(bytes.Count(body, []byte(`"key":`)))
			switch {
			case r.URL.Path == "/export" && !r.URL.Query().Has("key"):
				exports.Add(1)
			case strings.HasPrefix(r.URL.Path, "/import"):
				imported.Add(keys)
			case r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run"):
				applied.Add(keys)
			}
			s.Proxy().ServeHTTP(w, r)
		})))
		for _, tt := range []struct {
			pool              string // the value of app/pool before the restore, if any
			imported, applied int64
		}{{"", many + 1, 0}, {"20", many, 0}, {"0", 0, many + 1}} {
			if tt.pool != "" {
				s.Run(0, "", "ringkv rm -r -q -yes app/")
				s.Put("app/pool", tt.pool)
			}
			counted.Run(0, fmt.Sprint(tt.imported+tt.applied, " keys stored"), "ringkv restore -replace "+place)
			got := []int64{exports.Swap(0), imported.Swap(0), applied.Swap(0)}
			if want := []int64{1, tt.imported, tt.applied}; !slices.Equal(got, want) {
				t.Errorf("with app/pool=%q, the exports, imported keys and applied keys are %d, want %d", tt.pool, got, want)
			}
		}
	})
}

func TestARestoreThroughANodeCountsAsThroughAGateway(t *testing.T) {
	clitest.WithShell(t, clitest.OneNode, func(t *testing.T, s clitest.Shell) {
		place, _, _ := afterAnAccident(s)
		s.Run(0, `(?s)app/pool\tchange.*app/port\tcreate.*2 keys stored, 2 left alone`,
			"ringkv restore -replace -gateway "+s.Address(t, "n1")+" "+place)
		s.ExpectValue("app/pool", "20")
		s.ExpectValue("app/port", "20")
	})
}

// backUpAndDelete backs up app/pool and so many other keys in app/, and then deletes them all.
func backUpAndDelete(s clitest.Shell, others int) (place, saved string) {
	var lines strings.Builder
	for i := range others {
		fmt.Fprintf(&lines, `{"key":"app/%04d","value":"v"}`+"\n", i)
	}
	s.SendToGateway("POST", "/import", lines.String())
	s.Put("app/pool", "20")
	place = s.T.TempDir()
	s.Run(0, "", "ringkv backup "+place)
	saved = s.Keys("")
	s.Run(0, "", "ringkv rm -r -q -yes app/")
	return place, saved
}

func TestTheUndoOfALargeRestore(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		const many = changeset.MaxKeys + 1
		place, saved := backUpAndDelete(s, many)
		said := s.Run(0, fmt.Sprint(many+1, " keys stored"), "ringkv restore "+place)
		s.ExpectKeys("", saved)
		s.Put("app/theirs", "stays")
		s.Run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.Put("app/pool", "0")
		broken := s.Keys("")
		if strings.Count(broken, "\n") != 2 {
			t.Fatalf("after the undo, the keys are:\n%.500s", broken)
		}

		time.Sleep(time.Second)
		said = s.Run(0, fmt.Sprintf(`(?s)app/pool\tchange.*also creates %d missing keys.*key by key`, many),
			"ringkv restore -replace "+place)
		s.Run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.ExpectKeys("", broken)

		withoutMarks := s.With("RINGKV_GATEWAY=" + s.Listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del(record.RunHeader)
			s.Proxy().ServeHTTP(w, r)
		})))
		said = withoutMarks.Run(0, "ringkv undo -change ", "ringkv restore -replace "+place)
		s.Run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.ExpectKeys("", broken)

		// The importer learns no versions.
		said = withoutMarks.Run(0, "ringkv undo -to ", "ringkv restore -exit-if-no 0 "+place)
		s.Run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.ExpectKeys("", broken)
	})
}

func TestARestoreOfOneFolderIgnoresOthersInConsul(t *testing.T) {
	for name, want := range map[string]bool{"a/": true, "a/b/c/": true, "*/.lock": true, "...": true, "m/": false} {
		if got := (&restoreRun{only: "a/b/"}).mayOverlap(name); got != want {
			t.Errorf("mayOverlap(%q) = %t", name, got)
		}
	}
}
