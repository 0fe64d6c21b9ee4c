package seeded

import "testing"

// streamBugs each break a rule of streams in gateway/watch/README.md.
var streamBugs = []testedBug{
	{bug{"stream without further passes", "gateway/internal/folders/order.go",
		"return !u.format.Values ||", "return u.format.Stream || !u.format.Values ||"},
		"./gateway/stream -run TestABatchHasAllOfATransaction"},
	{bug{"snapshot despite a new value", "gateway/internal/folders/update.go",
		"u.quiet = len(changes) == 0 && ", "u.quiet = "},
		"./gateway/stream -run TestASnapshotNeedsAQuietPass"},
	{bug{"snapshot despite a new tombstone", "gateway/internal/folders/update.go",
		"len(u.tombstones) == tombstones", "tombstones >= 0"},
		"./gateway/stream -run TestASnapshotNeedsAQuietPass"},
	{bug{"first batch from an earlier read", "gateway/stream/stream.go",
		"Refresh(ctx, 0)", "Refresh(ctx, time.Hour)"},
		"./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -seeds 30"},
	{bug{"digest without the expiry time", "gateway/internal/folders/diff.go", "uint64(expires)", "0"},
		"./gateway/stream -run TestARenewedTTL"},
	{bug{"history trusted without the digest", "gateway/stream/resume.go", "return nil, noMatch, nil", "break"},
		"./gateway/stream -run TestACursorThatHistory"},
	{bug{"changed rights not noticed", "gateway/stream/batch.go", "readable.digest != b.copied.digest", "false"},
		"./gateway/stream -run TestRights"},
	{bug{"move of a streamed folder not noticed", "gateway/stream/stream.go", "turn != s.turn", "turn < 0"},
		"./gateway/stream -run TestErrorsEndAStream"},
	{bug{"stalled streams fill the cache", "gateway/internal/folders/follower.go",
		"(stalled || l.folder.spec == spec)", "stalled"},
		"./gateway/stream -run TestClientsThatStopReading"},
}

func TestEachBugOfStreamsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, streamBugs)
}
