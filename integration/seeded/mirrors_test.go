package seeded

import "testing"

const (
	mirrorGuards = "deploy/internal/mirror/deletions.go"
	mirrorSteps  = "deploy/internal/mirror/step.go"
	mirrorTarget = "deploy/internal/mirror/target.go"
	mirrorTests  = "./deploy/ringkv -run "
)

// mirrorBugs lose keys of a copy, or leave it with a state that the source never had.
var mirrorBugs = []testedBug{
	{bug{"reset misses deletions", mirrorSteps, "if b.changes[key] == nil {", `if key == "" {`},
		mirrorTests + "TestAMirrorCatchesUp"},
	{bug{"mirror splits transactions", mirrorSteps, "maxStepKeys = changeset.MaxKeys - 1", "maxStepKeys = 3"},
		mirrorTests + "TestAMirrorUnderRandomFaults"},
	{bug{"merged batches are split anywhere", mirrorSteps, "r.apply(ctx, b, n == 1)", "r.apply(ctx, b, true)"},
		mirrorTests + "TestAMirrorSplitsNoTransaction"},
	{bug{"partial copy keeps its cursor", mirrorSteps, `next.Partial, next.Cursor = true, ""`, "next.Partial = true"},
		mirrorTests + "TestPromoteBetweenTheSteps"},
	{bug{"filtered batch is copied", "deploy/internal/mirror/source.go", "case line.Filtered:", "case false:"},
		mirrorTests + "TestAMirrorErasesNothing"},
	{bug{"empty answer erases a small copy", mirrorGuards, "isEmptyAnswer && r.hasLastingKeys()",
		"isEmptyAnswer && r.at.Keys > 9"},
		mirrorTests + "TestAMirrorErasesNothing"},
	{bug{"restart gets past a mass deletion", mirrorGuards, "sizes.add(r.at.RecentKeys,", "sizes.add(r.at.Keys,"},
		mirrorTests + "TestAMirrorStopsAtAMassDeletion"},
	{bug{"another writer goes unnoticed", mirrorTarget, "found.Digest != own.Digest", "found.Keys != own.Keys"},
		mirrorTests + "TestAMirrorStopsAtAnotherWriter"},
}

func TestEachBugOfMirrorsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, mirrorBugs)
}
