package seeded

import "testing"

// streamBugs each break a rule of streams in gateway/core/watch/README.md.
var streamBugs = []testedBug{
	{bug{"stream without further passes", "gateway/core/foldercache/update.go",
		"return p.IsQuiet(), nil", "return u.format.Stream || p.IsQuiet(), nil"},
		"./gateway/handlers/stream -run TestABatchHasAllOfATransaction"},
	{bug{"snapshot despite a new value", "gateway/core/foldercache/update.go",
		"isChange || isNewTombstone {", "isNewTombstone {"},
		"./gateway/handlers/stream -run TestASnapshotNeedsAQuietPass"},
	{bug{"snapshot despite a new tombstone", "gateway/core/foldercache/update.go",
		"isChange || isNewTombstone {", "isChange || isNewTombstone && false {"},
		"./gateway/handlers/stream -run TestASnapshotNeedsAQuietPass"},
	{bug{"first batch from an earlier read", "gateway/handlers/stream/stream.go",
		"Refresh(ctx, 0)", "Refresh(ctx, time.Hour)"},
		"./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 30"},
	{bug{"digest without the expiry time", "gateway/core/foldercache/diff.go", "uint64(expires)", "0"},
		"./gateway/handlers/stream -run TestARenewedTTL"},
	{bug{"history trusted without the digest", "gateway/handlers/stream/resume.go", "return nil, noMatch, nil", "break"},
		"./gateway/handlers/stream -run TestACursorThatHistory"},
	{bug{"changed rights not noticed", "gateway/handlers/stream/batch.go", "readable.digest != b.copied.digest", "false"},
		"./gateway/handlers/stream -run TestRights"},
	{bug{"move of a streamed folder not noticed", "gateway/handlers/stream/stream.go", "turn != s.turn", "turn < 0"},
		"./gateway/handlers/stream -run TestErrorsEndAStream"},
	{bug{"stalled streams fill the cache", "gateway/core/foldercache/follower.go",
		"(stalled || l.folder.spec == spec)", "stalled"},
		"./gateway/handlers/stream -run TestClientsThatStopReading"},
}

func TestEachBugOfStreamsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, streamBugs)
}
