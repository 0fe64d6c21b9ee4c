package seeded

import "testing"

// importSeeds runs the seeds of the simulation that import keys, until one fails.
const importSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -imports -seeds 100"

// importBugs are in the batched ballots of an import.
var importBugs = []testedBug{
	{bug{"batch promised for a key with a value", "node/replica/ballots.go",
		"return !own.Exists()", "return true"},
		"./node/replica -run TestABatchSeesTheWritesOfItsOwnCommit"},
	{bug{"rejected accept of a batch granted", "node/replica/ballots.go",
		"wire.Vote{Granted: answer.Status == wire.OK}", "wire.Vote{Granted: answer.Status != wire.Failed}"}, importSeeds},
	{bug{"accept of a batch in doubt left to a new ballot", "gateway/core/coordinator/batch.go",
		"k.result(c.finishAccept(ctx, k))", "k.result(ErrNotBatched)"}, importSeeds},
	{bug{"one promise of a batch taken for a majority", "gateway/core/coordinator/batch.go",
		"need: majority(len(o.replicas))", "need: 1"},
		"./gateway/core/coordinator -run TestOnePromiseDoesNotShowThatAKeyIsNew"},
	{bug{"lost votes of a batch taken for no effect", "gateway/core/coordinator/batch.go",
		"k.inDoubt || k.pending > 0", "false"},
		"./gateway/core/coordinator -run TestABatchWhoseVotesAreLost"},
	{bug{"batch promised in a stopped folder", "node/replica/ballots.go",
		"b.r.DiskFull() || creates && b.isStopped(key)", "b.r.DiskFull()"},
		"./node/replica -run TestABatchGetsNoPromiseWithoutFreeSpace"},
}

func TestEachBugOfImportsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, importBugs)
}
