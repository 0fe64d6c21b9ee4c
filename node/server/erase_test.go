package server

import (
	"testing"

	"ringkv/hashring/placement"
	"ringkv/hashring/protocol/erasure"
)

func TestAnErasureReportsACopyThatEndsDuringItsSearch(t *testing.T) {
	for name, test := range map[string]struct {
		progress          placement.Progress
		backfills, copies bool
	}{
		"none":                   {},
		"a handoff":              {progress: placement.Progress{Unsettled: 1}, copies: true},
		"a backfill that waits":  {progress: placement.Progress{CopiesPast: true}, copies: true},
		"one that the store has": {backfills: true, copies: true},
	} {
		now := test.progress
		now.Generation = 3
		report, err := eraseBesideRebalance(func() (placement.Progress, bool) { return now, true }, func() (erasure.Report, error) {
			now = placement.Progress{Generation: 4}
			return erasure.Report{Copying: test.backfills}, nil
		})
		if err != nil || report.Copying != test.copies || report.Generation != 3 {
			t.Errorf("%s: the report is %+v, %v", name, report, err)
		}
	}
}
