package seeded

import "testing"

const (
	mirrorGuards     = "deploy/ringkv/internal/mirror/deletions.go"
	mirrorSteps      = "deploy/ringkv/internal/mirror/step.go"
	mirrorTarget     = "deploy/ringkv/internal/mirror/target.go"
	mirrorComparison = "deploy/ringkv/internal/mirror/comparison.go"
	tailCatchUp      = "gateway/core/cdc/catchup.go"
	mirrorTests      = "./deploy/ringkv/mirrorcmd -run "
)

// mirrorBugs lose keys of a copy, or leave it with a state that the source never had.
var mirrorBugs = []testedBug{
	{bug{"reset misses deletions", "deploy/ringkv/internal/mirror/batch.go", "c = &change{key: now.key}", "continue"},
		mirrorTests + "TestAMirrorCatchesUp"},
	{bug{"mirror splits transactions", mirrorSteps, "maxStepKeys = changeset.MaxKeys - 1", "maxStepKeys = 3"},
		mirrorTests + "TestAMirrorUnderRandomFaults"},
	{bug{"merged batches are split anywhere", mirrorSteps, "r.apply(ctx, b, p, n == 1)", "r.apply(ctx, b, p, true)"},
		mirrorTests + "TestAMirrorSplitsNoTransaction"},
	{bug{"filtered batch is copied", "deploy/ringkv/internal/mirror/source.go", "case line.Filtered:", "case false:"},
		mirrorTests + "TestAMirrorErasesNothing"},
	{bug{"empty answer erases a small copy", mirrorGuards, "isEmptyAnswer && l.hasLastingOld",
		"isEmptyAnswer && r.at.Keys > 9"},
		mirrorTests + "TestAMirrorErasesNothing"},
	{bug{"restart gets past a mass deletion", mirrorGuards, "sizes.add(r.at.RecentKeys,", "sizes.add(r.at.Keys,"},
		mirrorTests + "TestAMirrorStopsAtAMassDeletion"},
	{bug{"another writer goes unnoticed", mirrorTarget, "!found.matches(last)", "found.Keys != c.Keys"},
		mirrorTests + "TestAMirrorStopsAtAnotherWriter"},
	{bug{"catch-up allows for no clock skew", "gateway/server/routes/routes.go", "Margin: margin}", "Margin: 0 * margin}"},
		mirrorTests + "TestAMirrorFindsAWriteFromALateClock"},
	{bug{"no second pass after a transaction", "gateway/core/cdc/cdc.go", "return p.IsQuiet(), nil", "return true, nil"},
		"./gateway/core/cdc -run TestAReadEndsWithAPassThatFindsNoChange"},
	{bug{"comparison misses a difference", mirrorComparison, "case sum != digest.Sum:", "case sum.Bytes < 0:"},
		mirrorTests + "TestAMirrorFindsWritesThatArriveLate"},
	{bug{"repair overwrites another writer", mirrorComparison, "r.writers.needsScan = true", "r.writers.needsScan = false"},
		mirrorTests + "TestARepairOverwritesNoWriteOfSomebodyElse"},
	{bug{"resumed catch-up has no second round", tailCatchUp, "if isResumed { //", "if isResumed && false { //"},
		mirrorTests + "TestAResumedCatchUpFindsChangesOfEarlierPages"},
}

func TestEachBugOfMirrorsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, mirrorBugs)
}
