//go:build !smallring

package main

import (
	"fmt"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/inprocess"
)

// Two clusters of release 0.10 ran in WithRegionsOf, each with one node. The source had segments of 128 KiB:
//
//	sorted/000 to sorted/119 are written out of order, between 120 values of jobs/state ─► compaction sorts the
//	segments, and retains extracts ─► the source mirrors origin/ into its own global/, and the target mirrors that into
//	default/ ─► the mirror of app/ stops at the deletion of all 20 keys ─► the target adopts old/00 to old/69, and old/69
//	changes ─► its gateway is killed between the two transactions of ringkv finish ─► SIGTERM
//
// The archive has the same layout as regionsOf09. Never replace it.
const regionsOf010 = "testdata/regions-67988f56.zip"

func TestSortedSegmentsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf010, func(t *testing.T, r *clitest.Regions, _ releasedAnswers) {
		want := inprocess.Keys{}
		for i := range 120 {
			want[fmt.Sprintf("sorted/%03d", i)] = fmt.Sprintf("value %03d", i)
		}
		r.Source.ExpectKeys("sorted/", want)
	})
}

func TestHistoryExtractsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf010, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		if len(want.History) == 0 {
			t.Fatal("the archive has no old values")
		}
		for path, value := range want.History {
			if got := string(r.Source.Fetch(path)); got != value {
				t.Errorf("GET %s = %.40q, want %.40q", path, got, value)
			}
		}
		// A node rebuilds a version index that it can't read, so the responses alone wouldn't show that.
		if log := r.Source.Log(t, "n1"); strings.Contains(log, "version index") {
			t.Errorf("the node doesn't use the released version indexes:\n%s", log)
		}
	})
}

func TestChainedAndStoppedMirrorsOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf010, func(t *testing.T, r *clitest.Regions, want releasedAnswers) {
		expectCheckpoints(r.Target, want)

		r.Source.Store(inprocess.Keys{"origin/a": "3", "origin/b": ""})
		r.Mirror(0, "up to date", "-once", "-gateway", r.Source.URL, "origin/", "global/")
		r.Mirror(0, "up to date", "-once", "global/", "default/")
		r.Target.ExpectKeys("default/", inprocess.Keys{"default/a": "3"})

		r.Mirror(1, "-max-delete", "-once", "app/")
		r.Target.ExpectKeys("app/", inprocess.NumberedKeys("app/", 20, "v"))
		r.Mirror(0, "up to date", "-once", "-max-delete", "100", "app/")
		r.Target.ExpectKeys("app/", inprocess.Keys{})
	})
}

func TestInterruptedFinishOfARelease(t *testing.T) {
	withReleasedRegions(t, regionsOf010, func(t *testing.T, r *clitest.Regions, _ releasedAnswers) {
		r.Target.Expect(0, "7 keys deleted in Consul", "finish", "-yes", "old/")
		left, _, err := r.Target.ConsulClient(t, inprocess.ConsulAddress).KV().Keys("old/", "", nil)
		if err != nil || len(left) > 0 {
			t.Errorf("Consul still has %q (%v)", left, err)
		}
		want := inprocess.Keys{"old/69": "2"}
		for i := range 69 {
			want[fmt.Sprintf("old/%02d", i)] = "1"
		}
		r.Target.ExpectKeys("old/", want)
	})
}

func TestADirectDeletionIsReportedOnceAFolderOfAReleaseIsAdoptedAgain(t *testing.T) {
	withReleasedRegions(t, regionsOf010, func(t *testing.T, r *clitest.Regions, _ releasedAnswers) {
		r.Target.Restart(t, "g1", "-from-consul", "old/")
		r.Target.WaitWhole(t)
		r.Target.Expect(0, "", "release", "-yes", "old/")
		r.Target.Expect(0, "", "adopt", "-yes", "old/")
		if _, err := r.Target.ConsulClient(t, inprocess.ConsulAddress).KV().Delete("old/05", nil); err != nil {
			t.Fatal(err)
		}
		r.Target.Expect(1, "old/05", "finish", "-yes", "old/")
	})
}
