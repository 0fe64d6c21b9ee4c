//go:build unix

package main

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/changeset"
	"ringkv/hashring/protocol/record"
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

func TestTheUndoOfALargeRestore(t *testing.T) {
	withShell(t, smallCluster, func(t *testing.T, s clusterShell) {
		const many = changeset.MaxKeys + 1
		var lines strings.Builder
		for i := range many {
			fmt.Fprintf(&lines, `{"key":"app/%04d","value":"v"}`+"\n", i)
		}
		s.sendToGateway("POST", "/import", lines.String())
		s.put("app/pool", "20")
		place := t.TempDir()
		s.run(0, "", "ringkv backup "+place)
		saved := s.keys("")
		s.run(0, "", "ringkv rm -r -q -yes app/")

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
		said = withoutMarks.run(0, "ringkv undo -to ", "ringkv restore -replace "+place)
		s.run(0, "", undoInOutput.FindString(said)+" -q -yes")
		s.expectKeys("", broken)
	})
}
