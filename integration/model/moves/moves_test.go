package moves

import (
	"fmt"
	"sync/atomic"
	"testing"

	"ringkv/integration/harness/tier"
	"ringkv/integration/model/runner"
)

var seeds = runner.New(10_000, len(scenes))

// TestHistories plays the protocol as it is.
func TestHistories(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	var amongFaults atomic.Int64
	counted := func(seed int, log runner.Log) error {
		switches, err := play(seed, options{log: log})
		if err == nil && switches == 0 {
			return fmt.Errorf("seed %d: all faults are over, and a move doesn't succeed", seed)
		}
		amongFaults.Add(int64(switches - 1))
		return err
	}
	if !seeds.Histories(t, func() runner.Play { return counted }) {
		return
	}
	total := int(amongFaults.Load())
	t.Logf("%d histories, %d switches among faults", seeds.Runs, total)
	if total < seeds.Runs/2 {
		t.Errorf("only %d switches in %d histories: the faults stop too many moves", total, seeds.Runs)
	}
}

// A rule of the protocol can be left out.
type rule string

const (
	confirmWrite      rule = "a gateway reads the table again after a write"
	confirmRead       rule = "and after a read"
	compareTurn       rule = "it compares the turn, not the owner"
	closedHoldsWrites rule = "it answers no write while the folder is closed"
	closedHoldsReads  rule = "nor a read"

	claimChecksOwner    rule = "a claim fails if the target already owns the folder"
	stepsAreConditional rule = "only the mover that the table names drains and closes"
	copyAgain           rule = "it copies again when the folder is closed"
	switchIsConditional rule = "only the mover that the table names switches"

	checkAfterMoverKey rule = "a mover checks the table after it has read the mover key, not before"
	settleDoubt        rule = "it settles the keys in doubt by a ballot"
	fenceIsConditional rule = "it takes the fence by compare-and-set"
	moverKeyHasID      rule = "the mover key has the mover's id, so that its index changes"
	fenceFromAnswer    rule = "the fence comes from the answer to that write, not from a later read"
	keepMoverKey       rule = "the mover key is never deleted"

	noteIsConditional rule = "keys in doubt are noted by compare-and-set on the fence"
	noteAfterSuccess  rule = "a note is replaced only if all its writes have succeeded"
	writeByBallot     rule = "a mover writes to ringkv by ballots, not at versions stamped before the note"
	checkAfterPrepare rule = "it checks the table after the prepare, not before"
	checkEachBallot   rule = "and again for each new ballot"

	fencedTransactions rule = "a mover's transactions in Consul check the fence"
	unknownEndsMove    rule = "a transaction with an unknown outcome is not retried"
	placeholderFirst   rule = "a large value replaces a placeholder, not the key as it was listed"
	largeIsConditional rule = "it does so by compare-and-set"
)

// TestRules leaves out one rule at a time. Some history must show the damage. Each row has the seed of
// one. If a change of the model has made that harmless, further seeds of its scene are searched.
func TestRules(t *testing.T) {
	for _, row := range []struct {
		rule rule
		seed int
	}{
		{confirmWrite, 45},
		{confirmRead, 2931},
		{compareTurn, 242},
		{closedHoldsWrites, 1097},
		{closedHoldsReads, 13418},
		{claimChecksOwner, 8},
		{stepsAreConditional, 912},
		{copyAgain, 6},
		{switchIsConditional, 70},
		{checkAfterMoverKey, 118},
		{settleDoubt, 1436},
		{fenceIsConditional, 296},
		{moverKeyHasID, 52},
		{fenceFromAnswer, 504},
		{keepMoverKey, 296},
		{noteIsConditional, 178423},
		{noteAfterSuccess, 141},
		{writeByBallot, 3055},
		{checkAfterPrepare, 89},
		{checkEachBallot, 227},
		{fencedTransactions, 44},
		{unknownEndsMove, 10},
		{placeholderFirst, 6297},
		{largeIsConditional, 113},
	} {
		t.Run(string(row.rule), func(t *testing.T) {
			t.Parallel()
			seeds.Needed(t, row.seed,
				func(seed int) error { _, err := play(seed, options{without: row.rule}); return err },
				func(seed int) error { _, err := play(seed, options{}); return err })
		})
	}
}

// TestStampedVersionsWithEqualClocks shows that clock skew is what makes writeByBallot necessary. A version
// that a mover has only stamped is unknown to ringkv, so the next mover's ballot is above it only if their
// clocks agree.
func TestStampedVersionsWithEqualClocks(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	for seed := range min(seeds.Runs, 5_000) {
		if _, err := play(seed, options{without: writeByBallot, equalClocks: true}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
