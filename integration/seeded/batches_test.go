package seeded

import "testing"

// lockBatchSeeds runs the seeds of the simulation whose batches meet locks, until one fails.
const lockBatchSeeds = "./integration/simulation -run ^TestSimulation$ -tags=smallring,nomsgpack -locks -slips=false -seeds 100"

// batchBugs are in the batched ballots that replace and delete values.
var batchBugs = []testedBug{
	{bug{"expected version of a batch not checked", "gateway/handlers/apply/batch.go",
		"if !hasVersion(held, c.Version) {", "if false {"}, "./gateway/handlers/apply -run TestBatch"},
	{bug{"batch accepted over a held lock", "gateway/core/coordinator/batch.go",
		"held.Holder() != \"\" || ", ""}, lockBatchSeeds},
	{bug{"batch accepted over a pending record", "gateway/core/coordinator/batch.go",
		" || !held.Pending().IsZero()", ""},
		"./gateway/core/coordinator -run TestWhichRecordsABatchReplaces"},
	{bug{"batch accepted over a collided value", "gateway/core/coordinator/batch.go",
		" || p.found.collided ||", " ||"},
		"./gateway/core/coordinator -run TestWhichRecordsABatchReplaces"},
	{bug{"record of a minority reported by a batch", "gateway/core/coordinator/batch.go",
		"if p.found.isChosen(p.need) {", "if true {"},
		"./gateway/core/coordinator -run TestABatchReportsNoRecord"},
	{bug{"volatile promises of a majority taken for enough", "gateway/core/coordinator/batch.go",
		"if len(p.granted) < len(p.replicas) {", "if false {"},
		"./gateway/core/coordinator -run TestABatchPromisesOnDisk"},
	{bug{"record of a batch's second prepare ignored", "gateway/core/coordinator/batch.go",
		"!p.isPromised() || !isSame", "!p.isPromised() || !isSame && false"},
		"./gateway/core/coordinator -run TestABatchStoresNothingOver"},
	{bug{"volatile promise ignored", "node/replica/promises.go",
		"len(p.young)+len(p.old) == 0", "true"},
		"./node/replica -run TestAVolatilePromiseStoresNoRecord"},
	{bug{"evicted promise forgotten", "node/replica/promises.go",
		"p.floor = record.Later(p.floor, evicted)", "_ = evicted"},
		"./node/replica -run TestAVolatilePromiseOutlastsItsEviction"},
	{bug{"volatile promise forgotten by a restart", "node/replica/promises.go",
		"p.floor = p.horizon", ""},
		"./integration/simulation -run TestAWriteAfterARestartIsNotLost"},
	{bug{"horizon dropped with its slot", "node/replica/state.go",
		", Horizon: s.Horizon, Deletions", ", Deletions"},
		"./node/replica -run TestAVolatilePromiseOutlastsARestart"},
	{bug{"volatile promise not handed over", "node/replica/batch.go",
		"next = next.fenced(b.r.promises.highest)", ""},
		"./node/replica -run TestAVolatilePromiseIsHandedOver"},
	{bug{"volatile promise during a handoff", "node/replica/read.go",
		"req.Volatile && !b.state(slot).Ready():", "false:"},
		"./node/replica -run TestAVolatilePromiseAndAHandoff"},
	{bug{"key of a handoff taken after its end", "node/replica/commands.go",
		"{ return !s.Ready() }", "{ return true }"},
		"./node/replica -run TestAVolatilePromiseAndAHandoff"},
	{bug{"stray counted after the handoff of its slot", "node/handoff/handoff.go",
		"pages.StrayBallot(key, h.r.Self())", "record.Version{}"},
		"./node/replica -run TestAStrayStaysBelowABallot"},
	{bug{"stray counted after the handoff of its key", "node/handoff/keys.go",
		"c.pages.StrayBallot(key, h.r.Self())", "record.Version{}"},
		"./node/replica -run TestAStrayStaysBelowABallot"},
	{bug{"stray counted after a repair", "node/replica/strays.go",
		"if !ballot.After(rec.Version) {", "if true {"},
		"./node/replica -run TestARepairKeepsAStray"},
	{bug{"volatile promise after a failed write", "node/replica/batch.go",
		"b.r.promises.storeFailed()", ""},
		"./node/replica -run TestNoVolatilePromiseFollowsAFailedWrite"},
	{bug{"volatile promise by an unchecked clock", "node/replica/read.go",
		"req.Volatile && !b.r.opt.IsClockChecked():", "false:"},
		"./node/replica -run TestNoVolatilePromiseByAnUncheckedClock"},
	{bug{"horizon taken for a new placement", "node/replica/standing.go",
		"withBallotsOfB.Horizon = b.Horizon", ""},
		"./node/replica -run TestOnlyAFenceOrAHorizon"},
	{bug{"intents of a batch left by a failed transaction", "gateway/core/coordinator/transactionsteps.go",
		"r.forEach(begun, everyMember, prepare)", "r.forEach(begun, firstBatchAhead, prepare)"},
		"./gateway/core/coordinator -run TestAFailedTransactionEndsTheIntents"},
	{bug{"uncached keys of a batch left to single writes", "node/replica/ballots.go",
		"len(uncached) > 0 && !prefetched", "false"},
		"./node/replica -run TestABatchReadsTheDisk"},
}

func TestEachBugOfBatchesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, batchBugs)
}
