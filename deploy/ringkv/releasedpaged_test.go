//go:build !smallring

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// Two clusters of release 0.12 ran in WithRegionsOf, each with one node:
//
//	jobs/state gets 8 values, and is deleted ─► the source's disk is replaced, and backfills ─► small/ is mirrored twice
//	─► the first copy of app/ is interrupted after 28 of its 34 large values ─► the target begins to adopt old/, while a
//	client changes old/a, deletes old/dir/ and creates old/new ─► the target's gateway is killed ─► SIGTERM
//
// The archive has the same layout as regionsOf09. Never replace it.
const regionsOf012 = "testdata/regions-d3cb8ad0.zip"

func TestPagedMirrorsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		expectCheckpoints(r.Target, want)
		for _, folder := range []string{"app/", "small/"} {
			for key, rec := range r.Target.Records(folder) {
				if !rec.Version.IsMirrored() {
					t.Errorf("the version %v of %s isn't taken for that of a mirror's step", rec.Version, key)
				}
			}
		}

		r.Source.Store(inprocess.Keys{"app/000": "", "app/001": "changed", "app/0000": "new"})
		r.Source.Bytes.Store(0)
		r.Mirror(0, "up to date", "-once", "app/")
		const copied = 28
		if got, most := r.Source.Bytes.Load(), int64(clitest.BulkKeys-copied+1)*clitest.BulkValueBytes; got > most {
			t.Errorf("the rest of the first copy takes %d bytes, want at most %d", got, most)
		}
		r.ExpectEqual()

		r.Source.Store(inprocess.Keys{"small/a": "3", "small/b": ""})
		r.Mirror(0, "up to date", "-once", "small/")
		r.Target.ExpectKeys("small/", inprocess.Keys{"small/a": "3", "small/c": "1"})
	})
}

func TestInterruptedAdoptionOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *clitest.Regions, _ releasedAnswers) {
		r.Target.Restart(t, "g1", "-from-consul", "old/")
		r.Target.WaitWhole(t)
		if folders := r.Target.Fetch("/folders"); !strings.Contains(string(folders), "-journal-") {
			t.Fatalf("the move is missing in %s", folders)
		}
		time.Sleep(2 * time.Minute) // a gateway waits so long for a heartbeat
		r.Await("the end of the move, whose mover has died", func() bool {
			return !strings.Contains(string(r.Target.Fetch("/folders")), "-journal-")
		})
		r.Target.Expect(0, "", "adopt", "-yes", "old/")
		r.Target.ExpectKeys("old/", inprocess.Keys{"old/a": "2", "old/b": "1", "old/new": "1"})
	})
}

func TestBackfilledHistoryOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		if len(want.History) == 0 {
			t.Fatal("the archive has no old values")
		}
		for path, value := range want.History {
			if got := string(r.Source.Fetch(path)); got != value {
				t.Errorf("GET %s = %.40q, want %.40q", path, got, value)
			}
		}
		r.Source.Stop(t, "n1") // which writes history.json again
		var manifest struct {
			Allowance int64 `json:"backfill_allowance_bytes"`
		}
		text, err := os.ReadFile(filepath.Join(r.Source.NodeData("n1"), "history.json"))
		if err == nil {
			err = json.Unmarshal(text, &manifest)
		}
		if err != nil || manifest.Allowance != 4266 {
			t.Errorf("history.json is %s (%v), want the allowance of 4266 bytes that the release stored", text, err)
		}
	})
}
