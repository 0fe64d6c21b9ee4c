package seeded

import "testing"

const (
	// bankSeeds runs the seeds of the simulation that have a bank, until one fails.
	bankSeeds = "./integration/simulation -run ^TestSimulation$ -bank -seeds 300"
	// deaths kills the gateway of a transaction at each of its steps.
	deaths = "./integration/simulation -run TestAGatewayDiesAtEachStep/two"
)

// transactionBugs are in transactions that write several keys.
var transactionBugs = []testedBug{
	// Part of a transaction is lost, or shows without the rest.
	{bug{"pending record passed by reads", "gateway/core/coordinator/read.go",
		"!f.blockedByBallot)) && f.record.Pending().IsZero()", "!f.blockedByBallot))"},
		deaths},
	{bug{"pending record passed by lists", "gateway/core/internal/listmerge/listmerge.go",
		"} else if !newest.Pending().IsZero() {", "} else if false {"},
		deaths},
	{bug{"decision deleted by a node before its keys are settled", "gateway/core/coordinator/finish.go",
		"return c.Settle(ctx, key, id) })", "_ = key; return nil })"},
		"./gateway/core/coordinator -run TestFinishStores"},
	{bug{"decision read by each of its keys", "gateway/core/coordinator/seentransactions.go",
		"read = t.reading[query]; read != nil", "false"},
		"./gateway/core/coordinator -run TestTheReadersOfAStalledTransaction"},
	{bug{"keys of a committed transaction settled one by one", "node/repair/transactions.go",
		"if check.awaitsFinish {", "if false {"},
		"./node/repair -run TestAStalledTransactionIsFinished"},
	{bug{"decision of a minority fetched with each poll", "gateway/core/coordinator/decision.go",
		"if len(last) > 0 {", "if false {"},
		"./node/repair -run TestAStalledTransactionIsFinished"},
	{bug{"step of a transaction taken for done without a quorum", "gateway/core/coordinator/transactionsteps.go",
		"case m.batched.hasQuorum():", "case true:"},
		"./gateway/core/coordinator -run TestATransactionRepeatsEachLostStep"},
	{bug{"decision deleted though a new value is missing", "gateway/core/coordinator/transaction.go",
		"err == nil {\n\t\t\tdecision.deleteDecision(id)", "err == nil || true {\n\t\t\tdecision.deleteDecision(id)"},
		bankSeeds},
	{bug{"transaction taken for aborted without a ballot", "gateway/core/coordinator/decision.go",
		"verdict, value, err = o.settleDecision(id)", "verdict = record.Aborted"},
		bankSeeds},
	{bug{"pending line of the past not resolved", "gateway/handlers/history/transactions.go",
		"if err != nil || !slices.ContainsFunc(lines, isPending) {",
		"if err != nil || len(lines) >= 0 || !slices.ContainsFunc(lines, isPending) {"},
		bankSeeds},

	// A folder shows keys of different moments.
	{bug{"tree read only once", "gateway/core/kv/snapshot.go",
		"err != nil || set.Reads() == 1 {", "err != nil || set.Reads() >= 1 {"},
		bankSeeds},
	{bug{"new key spared by delete-tree", "gateway/handlers/consulkv/txn_tree.go",
		"if t.has(consul.KVDeleteTree) {\n", "if false {\n\t\t_ = consul.KVDeleteTree\n"},
		bankSeeds},
	{bug{"list not repeated for a key that came and went", "gateway/core/foldercache/update.go",
		"if !e.Deleted() || u.tombstones[t] {", "if true {"},
		"./gateway/core/foldercache -run TestAListIsRepeated"},

	// Clients wait too long for a gateway that has died, or its records stay.
	{bug{"list pauses for each key of a dead gateway", "gateway/core/coordinator/contention.go",
		"case most == 0, seen.txn.waited >= txnAbortAfter:", "case most == 0:"},
		"./integration/simulation -run TestAGatewayDiesAtEachStep/most"},
	{bug{"pending record left by the nodes", "node/repair/transactions.go",
		"err = f.c.Settle(ctx, u.Key, record.Later(u.Transaction, u.Version))", "return nil"},
		deaths},
}

func TestEachBugOfTransactionsIsNoticed(t *testing.T) {
	skipUnlessPlanted(t)
	mustNotice(t, transactionBugs)
}
