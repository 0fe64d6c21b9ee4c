//go:build unix

package main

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

	"ringkv/gateway/formats/changeset"
	"ringkv/gateway/formats/keyfile"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/inprocess"
)

var undoInOutput = regexp.MustCompile(`ringkv undo -.*`)

// afterAnAccident backs up a folder of three keys, and then changes one, deletes one and adds one.
func (s clusterShell) afterAnAccident() (place, saved, broken string) {
	place = s.t.TempDir()
	for _, key := range []string{"app/host", "app/pool", "app/port", "other"} {
		s.put(key, "20")
	}
	s.run(0, "", "ringkv backup "+place)
	saved = s.keys("")
	s.put("app/pool", "0")
	s.put("app/flags/kill-switch", "on")
	s.run(0, "", "ringkv rm app/port")
	return place, saved, s.keys("")
}

func TestARestoreHasAPlanAndAnUndo(t *testing.T) {
	withShell(t, oneNode, func(t *testing.T, s clusterShell) {
		place, saved, broken := s.afterAnAccident()
		restore := "ringkv restore -only app/ -replace " + place
		s.run(0, `(?s)app/flags/kill-switch\tleave alone\tisn't in the backup.*\napp/pool\tchange\twritten .*\tby .*\n`+
			`app/port\tcreate.*see -delete.*2 keys would be stored`, restore+" -dry-run")
		s.run(0, `kill-switch\tdelete(?s).*, 1 would be deleted`, restore+" -delete -dry-run")
		s.run(1, "Add -yes", restore+" -delete")
		s.expectKeys("", broken)

		// A script has no terminal, and reads only the counts.
		status, out, said := s.ringkv(strings.Fields(restore)[1:]...)
		if status != 0 || out != "2 keys stored, 1 left alone since they were there, 0 expired\n" || !strings.Contains(said, "atomically") {
			t.Errorf("restore ends with %d, prints %q, and says:\n%s", status, out, said)
		}
		s.expectValue("app/flags/kill-switch", "on")
		s.run(0, "2 of 2 keys changed", undoInOutput.FindString(said)+" -yes")
		s.expectKeys("", broken)

		undo := s.run(0, `^ringkv undo -change \S+ -all\n$`, "ringkv restore -q -replace -delete -yes -m incident-7 "+place)
		s.expectKeys("", saved)
		s.run(0, `delete\t0\tapp/flags/kill-switch.*incident-7`, "ringkv log app/")
		s.run(0, "3 of 3 keys changed", strings.TrimSpace(undo)+" -yes")
		s.expectKeys("", broken)

		s.gatewayKeys().acquire("app/lock", "v", api.SessionBehaviorRelease)
		s.run(0, `(?s)app/lock\tleave alone.*"deleted":1,.*"undo":"ringkv undo`, restore+" -delete -yes -json")
		s.expectValue("app/lock", "v")
	})
}

func TestAYesToARestoreOverwritesOnlyTheListedValues(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		place, _, _ := s.afterAnAccident()
		fixes := 0
		answerWith(t, func(question string) error {
			if want := "Overwrite 1 key, delete 1 key, create 1 key? [y/N] "; question != want {
				t.Errorf("restore asks %q, want %q", question, want)
			}
			fixes++
			s.put("app/pool", fmt.Sprint("hotfix-", fixes))
			return nil
		})
		s.run(1, "nothing was changed", "ringkv restore -replace -delete "+place)
		s.expectValue("app/flags/kill-switch", "on")
		s.run(1, "app/pool stays", "ringkv restore -replace -delete -key-by-key "+place)
		s.expectValue("app/pool", "hotfix-2")
	})
}

// A token may write a folder, but not read all of it.
func TestARestoreWithoutAPlanAsksAndSaysThatItHasNoUndo(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		place, _, broken := s.afterAnAccident()
		blind := s.with("RINGKV_GATEWAY=" + s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/export" || strings.HasPrefix(r.URL.Path, "/log/") {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			s.proxy().ServeHTTP(w, r)
		})))
		before := stdinIsTerminal
		t.Cleanup(func() { stdinIsTerminal = before })
		stdinIsTerminal = func() bool { return true }
		answerWith(t, func(question string) error { return errors.New("no to: " + question) })
		blind.run(1, "no to: Overwrite up to . keys without a plan", "ringkv restore -replace "+place)
		s.expectKeys("", broken)
		blind.run(0, "there is no undo command", "ringkv restore -replace -yes "+place)
		s.expectValue("app/pool", "20")
	})
}

func TestAnUnattendedRestoreOutlastsABusyKey(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		place, saved, _ := s.afterAnAccident()
		var beat sync.Once
		busy := s.with("RINGKV_GATEWAY=" + s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run") {
				beat.Do(func() { s.put("app/pool", "heartbeat") })
			}
			s.proxy().ServeHTTP(w, r)
		})))
		said := busy.run(0, "(?s)starting over.*2 keys stored, .* 1 deleted", "ringkv restore -replace -delete -yes "+place)
		s.expectKeys("", saved)
		s.run(0, "3 of 3 keys changed", undoInOutput.FindString(said)+" -yes")
		s.expectValue("app/pool", "heartbeat")
	})
}

// A heartbeat outruns any plan, so only an unconditional write restores its key.
func TestAnUnattendedRestoreOverwritesAKeyThatChangesAfterEachPlan(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		place, saved, _ := s.afterAnAccident()
		var beats atomic.Int64
		busy := s.with("RINGKV_GATEWAY=" + s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if r.URL.Path == "/apply/" && !r.URL.Query().Has("dry-run") && bytes.Contains(body, []byte("app/pool")) {
				s.put("app/pool", fmt.Sprint("heartbeat-", beats.Add(1)))
			}
			s.proxy().ServeHTTP(w, r)
		})))
		busy.run(0, "2 keys stored, 2 left alone .* 1 deleted", "ringkv restore -replace -delete -yes "+place)
		s.expectKeys("", saved)
	})
}

func TestThePlanOfARestoreStoresKeysThatOnlyAnImportTakes(t *testing.T) {
	const maxValue = 8 << 10
	o := smallCluster
	o.GatewayArgs = []string{"-max-value", fmt.Sprint(maxValue)}
	withShell(t, o, func(t *testing.T, s clusterShell) {
		place := t.TempDir()
		for _, key := range []string{"/slash", "app/../dots", "app/plain"} {
			s.put(key, "saved")
		}
		s.put("app/large", strings.Repeat("v", maxValue))
		s.run(0, "", "ringkv backup "+place)
		saved := s.keys("")
		s.sendToGateway("POST", "/apply/", s.deletionOf("/slash", "app/../dots", "app/plain"))
		s.put("app/large", "small")
		s.put("app/extra", "new")
		broken := s.keys("")

		restore := "ringkv restore -replace -delete -yes " + place
		s.run(0, "4 keys would be stored, 0 left alone .* 1 would be deleted", restore+" -dry-run")
		s.expectKeys("", broken)
		said := s.run(0, "(?s)key by key.*can't store 3 keys.*4 keys stored, 0 left alone .* 1 deleted", restore)
		s.expectKeys("", saved)
		s.run(0, "5 of 5 keys changed", undoInOutput.FindString(said)+" -yes")
		s.expectKeys("", broken)
	})
}

// deletionOf returns the body of a request to /apply/ that deletes keys.
func (s clusterShell) deletionOf(keys ...string) string {
	var changes []changeset.Change
	for line := range strings.Lines(s.sendToGateway("GET", "/export", "")) {
		if now, _ := keyfile.ParseLine([]byte(line)); slices.Contains(keys, now.Key) {
			changes = append(changes, changeset.Change{Key: now.Key, Version: now.Version, Delete: true})
		}
	}
	return string(changeset.Encode(changes))
}

func TestThePlanOfARestoreSkipsConsulsKeys(t *testing.T) {
	target := oneNode
	target.GatewayArgs = []string{"-from-consul", "old/"}
	withRegionsOf(t, oneNode, target, func(t *testing.T, r *regions) {
		c, place := r.target, r.backUp(inprocess.Keys{"app/a": "saved", "old/a": "saved"})
		for _, hidesTable := range []bool{false, true} {
			c.setInterceptor(func(w http.ResponseWriter, req *http.Request, gateway http.Handler) {
				if hidesTable && req.URL.Path == "/kv/"+record.FoldersKey {
					refuse(w, http.StatusForbidden, "the token is for some folders")
					return
				}
				gateway.ServeHTTP(w, req)
			})
			c.store(inprocess.Keys{"app/a": "changed"})
			status, out, said := c.ringkv("restore", "-replace", place)
			if status != 1 || !strings.HasPrefix(out, "1 keys stored") || !strings.Contains(said, "doesn't own them: old/a") {
				t.Errorf("restore ends with %d, prints %q, and says:\n%s", status, out, said)
			}
			c.expectKeys("app/", inprocess.Keys{"app/a": "saved"})
		}
	})
}

// An export may still show a key whose session has ended, and only a write finds that out.
func TestARestoreWritesAKeyWhoseSessionHasEnded(t *testing.T) {
	withShell(t, oneNode, func(t *testing.T, s clusterShell) {
		place := t.TempDir()
		s.put("app/leader", "saved")
		s.run(0, "", "ringkv backup "+place)
		for _, flags := range []string{"", " -delete -yes"} {
			s.run(0, "", "ringkv rm app/leader")
			s.put("app/extra", "new")
			session := s.gatewayKeys().acquire("app/leader", "held", api.SessionBehaviorDelete)
			s.run(0, "(?s)1 key has another value.*0 keys would be stored, 1 left alone", "ringkv restore -dry-run "+place+flags)
			held := s.sendToGateway("GET", "/export?locks", "")
			if _, err := s.ConsulClient(t, s.Address(t, "g1")).Session().Destroy(session, nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			stale := s.with("RINGKV_GATEWAY=" + s.listen(9000+len(flags), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/export" && !r.URL.Query().Has("key") {
					w.Header().Set("Content-Type", "application/x-ndjson")
					_, _ = io.WriteString(w, held)
					return
				}
				s.proxy().ServeHTTP(w, r)
			})))
			stale.run(0, "1 keys stored", "ringkv restore "+place+flags)
			s.expectValue("app/leader", "saved")
		}
	})
}

func TestALargeRestoreUsesOneEngine(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		const many = changeset.MaxKeys + 1
		place, _ := s.backUpAndDelete(many)
		var exports, imported, applied atomic.Int64
		counted := s.with("RINGKV_GATEWAY=" + s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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
			s.proxy().ServeHTTP(w, r)
		})))
		for _, tt := range []struct {
			pool              string // the value of app/pool before the restore, if any
			imported, applied int64
		}{{"", many + 1, 0}, {"20", many, 0}, {"0", 0, many + 1}} {
			if tt.pool != "" {
				s.run(0, "", "ringkv rm -r -q -yes app/")
				s.put("app/pool", tt.pool)
			}
			counted.run(0, fmt.Sprint(tt.imported+tt.applied, " keys stored"), "ringkv restore -replace "+place)
			got := []int64{exports.Swap(0), imported.Swap(0), applied.Swap(0)}
			if want := []int64{1, tt.imported, tt.applied}; !slices.Equal(got, want) {
				t.Errorf("with app/pool=%q, the exports, imported keys and applied keys are %d, want %d", tt.pool, got, want)
			}
		}
	})
}

func TestARestoreThroughANodeCountsAsThroughAGateway(t *testing.T) {
	withShell(t, oneNode, func(t *testing.T, s clusterShell) {
		place, _, _ := s.afterAnAccident()
		s.run(0, `(?s)app/pool\tchange.*app/port\tcreate.*2 keys stored, 2 left alone`,
			"ringkv restore -replace -gateway "+s.Address(t, "n1")+" "+place)
		s.expectValue("app/pool", "20")
		s.expectValue("app/port", "20")
	})
}

// backUpAndDelete backs up app/pool and so many other keys in app/, and then deletes them all.
func (s clusterShell) backUpAndDelete(others int) (place, saved string) {
	var lines strings.Builder
	for i := range others {
		fmt.Fprintf(&lines, `{"key":"app/%04d","value":"v"}`+"\n", i)
	}
	s.sendToGateway("POST", "/import", lines.String())
	s.put("app/pool", "20")
	place = s.t.TempDir()
	s.run(0, "", "ringkv backup "+place)
	saved = s.keys("")
	s.run(0, "", "ringkv rm -r -q -yes app/")
	return place, saved
}

func TestTheUndoOfALargeRestore(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		const many = changeset.MaxKeys + 1
		place, saved := s.backUpAndDelete(many)
		said := s.run(0, fmt.Sprint(many+1, " keys stored"), "ringkv restore "+place)
		s.expectKeys("", saved)
		s.put("app/theirs", "stays")
		s.run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.put("app/pool", "0")
		broken := s.keys("")
		if strings.Count(broken, "\n") != 2 {
			t.Fatalf("after the undo, the keys are:\n%.500s", broken)
		}

		time.Sleep(time.Second)
		said = s.run(0, fmt.Sprintf(`(?s)app/pool\tchange.*also creates %d missing keys.*key by key`, many), "ringkv restore -replace "+place)
		s.run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.expectKeys("", broken)

		withoutMarks := s.with("RINGKV_GATEWAY=" + s.listen(9000, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del(record.RunHeader)
			s.proxy().ServeHTTP(w, r)
		})))
		said = withoutMarks.run(0, "ringkv undo -change ", "ringkv restore -replace "+place)
		s.run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.expectKeys("", broken)

		// The importer learns no versions.
		said = withoutMarks.run(0, "ringkv undo -to ", "ringkv restore -exit-if-no 0 "+place)
		s.run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.expectKeys("", broken)
	})
}
