//go:build !smallring

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ringkv/integration/inprocess"
)

// Two clusters of release 0.12 ran in withRegionsOf, each with one node:
//
//	jobs/state gets 8 values, and is deleted ─► the source's disk is replaced, and backfills ─► small/ is mirrored twice
//	─► the first copy of app/ is interrupted after 28 of its 34 large values ─► the target begins to adopt old/, while a
//	client changes old/a, deletes old/dir/ and creates old/new ─► the target's gateway is killed ─► SIGTERM
//
// The archive has the same layout as regionsOf09. Never replace it.
const regionsOf012 = "testdata/regions-d3cb8ad0.zip"

func TestPagedMirrorsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *regions, want releasedAnswers) {
		r.target.expectCheckpoints(want)
		for _, folder := range []string{"app/", "small/"} {
			for key, rec := range r.target.records(folder) {
				if !rec.Version.IsMirrored() {
					t.Errorf("the version %v of %s isn't taken for that of a mirror's step", rec.Version, key)
				}
			}
		}

		r.source.store(inprocess.Keys{"app/000": "", "app/001": "changed", "app/0000": "new"})
		r.source.bytes.Store(0)
		r.mirror(0, "up to date", "-once", "app/")
		const copied = 28
		if got, most := r.source.bytes.Load(), int64(bulkKeys-copied+1)*bulkValueBytes; got > most {
			t.Errorf("the rest of the first copy takes %d bytes, want at most %d", got, most)
		}
		r.expectEqual()

		r.source.store(inprocess.Keys{"small/a": "3", "small/b": ""})
		r.mirror(0, "up to date", "-once", "small/")
		r.target.expectKeys("small/", inprocess.Keys{"small/a": "3", "small/c": "1"})
	})
}

func TestInterruptedAdoptionOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *regions, _ releasedAnswers) {
		r.target.Restart(t, "g1", "-from-consul", "old/")
		r.target.WaitWhole(t)
		if folders := r.target.fetch("/folders"); !strings.Contains(string(folders), "-journal-") {
			t.Fatalf("the move is missing in %s", folders)
		}
		time.Sleep(2 * time.Minute) // a gateway waits so long for a heartbeat
		r.await("the end of the move, whose mover has died", func() bool {
			return !strings.Contains(string(r.target.fetch("/folders")), "-journal-")
		})
		r.target.expect(0, "", "adopt", "-yes", "old/")
		r.target.expectKeys("old/", inprocess.Keys{"old/a": "2", "old/b": "1", "old/new": "1"})
	})
}

func TestBackfilledHistoryOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf012, func(t *testing.T, r *regions, want releasedAnswers) {
		if len(want.History) == 0 {
			t.Fatal("the archive has no old values")
		}
		for path, value := range want.History {
			if got := string(r.source.fetch(path)); got != value {
				t.Errorf("GET %s = %.40q, want %.40q", path, got, value)
			}
		}
		r.source.Stop(t, "n1") // which writes history.json again
		var manifest struct {
			Allowance int64 `json:"backfill_allowance_bytes"`
		}
		text, err := os.ReadFile(filepath.Join(r.source.NodeData("n1"), "history.json"))
		if err == nil {
			err = json.Unmarshal(text, &manifest)
		}
		if err != nil || manifest.Allowance != 4266 {
			t.Errorf("history.json is %s (%v), want the allowance of 4266 bytes that the release stored", text, err)
		}
	})
}
