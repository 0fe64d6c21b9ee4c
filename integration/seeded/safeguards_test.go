package seeded

import "testing"

// slownessBugs make the status name a component that isn't slow.
var slownessBugs = []testedBug{
	{bug{"node named by the vitals from before it went down", "gateway/monitor/slowness/judge.go",
		`cause != "" && p.responds {`, `cause != "" {`},
		"./gateway/monitor/slowness -run TestWhatOneProgramConcludes"},
	{bug{"late node named among saturated ones", "gateway/monitor/slowness/judge.go",
		"isLate = isLate && isCalm", "_ = isCalm"},
		"./gateway/monitor/slowness -run TestWhatOneProgramConcludes"},
	{bug{"outages far apart taken for flapping", "gateway/monitor/slowness/history.go",
		"now.Sub(at) > flapMemory", "false"},
		"./gateway/monitor/slowness -run TestWhatALinkRemembers"},
	{bug{"large commit taken for a slow disk", "node/replica/committime.go",
		"t.due = now.Add(time.Duration(size) * time.Second / plainDiskRate)", "t.due = now"},
		"./node/replica -run TestCommitTime"},
}

// rareBatchBugs need a state that an import into a healthy cluster doesn't reach.
var rareBatchBugs = []testedBug{
	{bug{"first of two values of a key batched", "gateway/handlers/backup/batches.go", "if l.superseded || ", "if "},
		"./gateway/handlers/backup -run TestTheLastValueOfAKeyWins"},
	{bug{"batch written without authorization", "gateway/auth/authz/store.go",
		"return k.checkWrite() != nil })", "return false })"},
		"./gateway/auth/authz -run TestABatchWritesNoKeyThatWasNotAuthorized"},
	{bug{"batch accepted without a majority of promises", "gateway/core/coordinator/batchround.go",
		"return p.hasQuorum() && !p.denied", "return !p.denied"},
		"./gateway/core/coordinator -run TestABatchSendsNoAcceptUnlessTheKeyIsKnownToBeNew"},
	{bug{"batch acknowledged below the write quorum of a small cluster", "gateway/core/coordinator/batch.go",
		"need: r.c.acceptsForValue(len(p.replicas))", "need: r.c.quorum(len(p.replicas))"},
		"./gateway/core/coordinator -run TestABatchNeedsTheWriteQuorum"},
	{bug{"accept of a batch repeated in a later epoch", "gateway/core/coordinator/batch.go",
		"a.set, a.parent = p.req.ReplicaSet,", "a.set, a.parent = o.set,"},
		"./gateway/core/coordinator -run TestTheOutcomeOfABatchWithoutAQuorum"},
	{bug{"batch promised over a write of the same commit", "node/replica/ballots.go",
		"if len(b.records) == 0 {", "if true {"},
		"./node/replica -run TestABatchSeesTheWritesOfItsOwnCommit"},
}

// rareRecoveryBugs lose or revive records while a node catches up.
var rareRecoveryBugs = []testedBug{
	{bug{"key that a prefill has missed taken for deleted", "node/handoff/handoff.go", "if anySame {", "if true {"},
		"./node/replica -run TestSlotsAreCopiedIfScansKeepFailing"},
	{bug{"prefill stored in a slot that has moved on", "node/replica/prefill.go", " || s.Promised.Epoch != set.Epoch", ""},
		"./node/replica -run TestWhatAPrefillStores"},
	{bug{"prefill from a replica of an earlier set", "node/handoff/prefill.go",
		"p.InSync != nil && p.InSync.Equal(latest)", "p.InSync != nil"},
		"./node/handoff -run TestOnlyTheLatestReplicasAreScanned"},
	{bug{"silent replica taken to vouch", "node/repair/vouch.go", "s.uncompared()+len(due[i]) >", "len(due[i]) >"},
		"./node/repair -run TestTwoOfFourOtherReplicasEndADoubt"},
}

func TestEachBugOfSlownessIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, slownessBugs)
}

func TestEachRareBugOfBatchesIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, rareBatchBugs)
}

func TestEachRareBugOfRecoveryIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, rareRecoveryBugs)
}
