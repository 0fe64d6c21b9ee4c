package seeded

import "testing"

// importSeeds runs the seeds of the simulation that import keys, until one fails.
const importSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -imports -seeds 100"

// importBugs are in the batched ballots of an import.
var importBugs = []testedBug{
	{bug{"value replaced by an import that may only create", "gateway/handlers/backup/import.go",
		"case !b.overwrite && !held.Exists():", "case !b.overwrite:"},
		"./gateway/handlers/backup -run TestAnImportBatchesItsKeys"},
	{bug{"rejected accept of a batch granted", "gateway/core/coordinator/batchround.go",
		"case resp.Parts[i].Status != wire.OK:", "case resp.Parts[i].Status != wire.OK && p.req.Op == wire.OpPrepare:"}, importSeeds},
	{bug{"accept of a batch in doubt left to a new ballot", "gateway/core/coordinator/batch.go",
		"*result = r.finishAccept(p)", "_ = result"}, importSeeds},
	{bug{"one promise of a batch taken for a majority", "gateway/core/coordinator/batch.go",
		"o.newPart(req, o.quorumSize)", "o.newPart(req, 1)"},
		"./gateway/core/coordinator -run TestOnePromiseDoesNotShowThatAKeyIsNew"},
	{bug{"lost responses to a batch taken for no effect", "gateway/core/coordinator/batchround.go",
		"p.inDoubt || p.pending > 0", "false"},
		"./gateway/core/coordinator -run TestABatchWhoseResponsesAreLost"},
	{bug{"key created by a batch in a stopped folder", "gateway/core/coordinator/batch.go",
		"case !held.Exists() && r.isStopped(p):", ""},
		"./gateway/core/coordinator -run TestABatchCreatesNoKeyInAStoppedFolder"},
}

func TestEachBugOfImportsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, importBugs)
}
