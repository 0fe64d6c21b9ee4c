package seeded

import "testing"

const (
	retentionDir   = "node/store/jsonstore/internal/retention/"
	retentionTests = "./node/store/jsonstore/internal/retention"
)

// retentionBugs lose history early, or hide that some is missing.
var retentionBugs = []testedBug{
	{bug{"backfill doesn't raise the limit", retentionDir + "backfill.go",
		"a.raiseAllowanceLocked(b)", ""}, retentionTests},
	{bug{"restart forgets the allowance of backfills", retentionDir + "manifest.go",
		"Allowance: a.allowance", "Allowance: 0"}, retentionTests},
	{bug{"each new disk raises the limit", retentionDir + "allowance.go",
		"s.unfinished-b.unusedLimit", "s.unfinished"}, retentionTests},
	{bug{"read errors hours apart lose history", retentionDir + "loss.go",
		"!isFailing || now-o.last > maxFailureGap", "!isFailing"}, retentionTests},
	{bug{"brief error of compaction loses history", retentionDir + "loss.go",
		"now-*a.retainFailsSince < lastingAfter", "now < *a.retainFailsSince"}, retentionTests},
	{bug{"manifest on a full disk claims evicted history", retentionDir + "manifest.go",
		"&& a.listed[f.Name] == 0", "&& a.listed[f.Name] < 0"}, retentionTests},
	{bug{"small history is evicted beside free space", "node/store/jsonstore/shortage.go",
		"return max(room, share-used)", "return min(room, share-used)"},
		"./node/store/jsonstore -run TestHistoryKeepsAShareOfTheFreeSpace"},
	{bug{"deleted values don't count against history's share", "gateway/handlers/preflight/history.go",
		"c.RetainedBytes+entering-shareAfterwards", "c.RetainedBytes-shareAfterwards"},
		"./gateway/handlers/preflight -run TestHistoryShortfall"},
	{bug{"log beside a slow node silently begins later", "gateway/core/historyquery/partial.go",
		"Partial: r.isPartial()", "Partial: false"},
		"./gateway/core/historyquery -run TestHistoryIsPartialIfAMissingNodeMayHaveMore"},
}

func TestEachBugOfRetentionIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, retentionBugs)
}
