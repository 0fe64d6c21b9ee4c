package seeded

import "testing"

// lockBatchSeeds runs the seeds of the simulation whose batches meet locks, until one fails.
const lockBatchSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -locks -slips=false -seeds 100"

// batchBugs are in the batched ballots that replace and delete values.
var batchBugs = []testedBug{
	{bug{"expected version of a batch not checked", "node/replica/ballots.go",
		" && own.Known() == cond.Expected", ""}, importSeeds},
	{bug{"replica that is behind taken for a promise", "gateway/core/coordinator/batchvotes.go",
		"case resp.Votes[i].Behind:", "case resp.Votes[i].Behind:\nk.granted = append(k.granted, reply.Node)"},
		"./gateway/core/coordinator -run TestABatchCountsNoReplicaThatIsBehind"},
	{bug{"batch promised over a held lock", "node/replica/ballots.go",
		"own.Holder() != \"\" || ", ""}, lockBatchSeeds},
	{bug{"batch promised over a pending record", "node/replica/ballots.go",
		" || !own.Pending().IsZero()", ""},
		"./node/replica -run TestABatchIsPromisedOnlyOverTheExpectedValue"},
	{bug{"batch promised over a collided value", "node/replica/ballots.go",
		" && !own.Collided()", ""},
		"./node/replica -run TestABatchIsPromisedOnlyOverTheExpectedValue"},
	{bug{"unchanged value stored again by a batch", "node/replica/ballots.go",
		" && cond.Digest(own) != cond.Unless", ""},
		"./gateway/core/coordinator -run TestABatchReplacesAndDeletes"},
	{bug{"uncached keys of a batch left to single writes", "node/replica/ballots.go",
		"len(uncached) > 0 && !prefetched", "false"},
		"./node/replica -run TestABatchReadsTheDisk"},
}

func TestEachBugOfBatchesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, batchBugs)
}
